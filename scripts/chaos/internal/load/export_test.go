package load

import (
	"math"
	"math/rand/v2"
	"slices"
)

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

// ExcusesConflict reports whether the model lets a cas be refused after some commands for one key.
// The cas has a number that no value has. The steps "upgrade" and "end" call ExcuseNewCASOnTouch.
func (l *Load) ExcusesConflict(to Target, key string, steps ...string) bool {
	m := model{key: key}
	for _, step := range steps {
		if i := slices.IndexFunc(memcachedCommands, func(c command) bool { return c.name == step }); i >= 0 {
			l.sendCommand(memcachedCommands[i], &m, to)
		} else {
			l.ExcuseNewCASOnTouch(step == "upgrade")
		}
	}
	m.casID, m.changed = math.MaxUint64, false
	return m.cas(l, to) == nil && m.gets(l, to) == nil
}
