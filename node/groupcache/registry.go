package groupcache

import (
	"maps"
	"slices"
	"sync"
	"sync/atomic"
)

// Like golang/groupcache, this package has one set of groups and one pool in a process.
var (
	newPicker   atomic.Pointer[func(group string) PeerPicker]
	groupHook   atomic.Pointer[func(*Group)]
	startHook   atomic.Pointer[func()]
	startServer sync.Once // calls startHook

	mu     sync.RWMutex // guards following
	groups = map[string]*Group{}
	pool   *HTTPPool // nil if there is none
)

// GetGroup returns the group with the given name, or nil if there is none.
func GetGroup(name string) *Group {
	mu.RLock()
	defer mu.RUnlock()
	return groups[name]
}

// RegisterNewGroupHook registers a function that is called with each new group. A second
// registration panics.
func RegisterNewGroupHook(fn func(*Group)) {
	if !groupHook.CompareAndSwap(nil, &fn) {
		panic("groupcache: RegisterNewGroupHook called more than once")
	}
}

// RegisterServerStart registers a function that is called before the first group is created. A
// second registration panics.
func RegisterServerStart(fn func()) {
	if !startHook.CompareAndSwap(nil, &fn) {
		panic("groupcache: RegisterServerStart called more than once")
	}
}

// register adds a group, and has it use the pool if there is one. It panics if the name is taken.
func register(g *Group) {
	mu.Lock()
	defer mu.Unlock()
	if groups[g.name] != nil {
		panic("groupcache: duplicate registration of group " + g.name)
	}
	groups[g.name] = g
	if pool != nil {
		g.joinPool(pool)
	}
}

// registerPool has all groups use a pool.
func registerPool(p *HTTPPool) {
	mu.Lock()
	defer mu.Unlock()
	pool = p
	for _, g := range groups {
		g.joinPool(p)
	}
}

func allGroups() []*Group {
	mu.RLock()
	defer mu.RUnlock()
	return slices.Collect(maps.Values(groups))
}
