//go:build noinspect

package simulation_test

// watchInside checks nothing, because the nodes of this release cannot be inspected.
func (s *simulation) watchInside() (stop func()) { return func() {} }
