package load

import "math/rand/v2"

// CountedKeys returns a function that returns the counted keys in the order of the load's Gets.
func (l *Load) CountedKeys() func() int { return l.countedKeys(rand.New(rand.NewPCG(1, 1))) }

// Change changes a key as the writers do, and reports whether the cluster has confirmed it.
func (l *Load) Change(to Target, key int, set bool) bool { return l.change(to, key, set) }

// SendCommands sends some commands, as the load does over time.
func (l *Load) SendCommands(count int) {
	next := l.newCommander()
	for range count {
		next()
	}
}
