//go:build !linux

package sysmem

// processLimits returns none, because only Linux tells how much of them is in use.
func processLimits() []Limit { return nil }
