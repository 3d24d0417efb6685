package peers

import (
	"slices"
	"time"

	"github.com/p2pcache/p2pcache/hashring"
)

// Disturb makes the node see a ring of the named members, whatever the others see, until its view
// changes. Members that are gone are left out. For tests.
func (s *Set) Disturb(names ...string) {
	s.mu.Lock()
	defer s.unlock()
	old := s.View()
	v := old.withRing(names)
	v.keepPrevious(old)
	s.publishLocked(v)
}

// Force is Disturb, and gossip no longer changes the view afterwards. For tests.
func (s *Set) Force(names ...string) {
	s.Disturb(names...)
	s.ForgetPrevious()
	s.mu.Lock()
	defer s.unlock()
	s.static = true
}

// withRing returns a copy of a view with a ring of the named members.
func (v *View) withRing(names []string) *View {
	w := *v
	w.Ring = hashring.New()
	for _, name := range names {
		if name == v.Me.Name || v.Find(name) != nil {
			w.Ring = w.Ring.With(hashring.Member{Name: name})
		}
	}
	w.findOwners(v.Me.Name)
	return &w
}

// ForgetPrevious makes the node forget the previous rings, so that it does not ask previous owners.
// For tests.
func (s *Set) ForgetPrevious() {
	s.mu.Lock()
	defer s.unlock()
	v := *s.View()
	v.previousRings, v.warmUntil = nil, time.Time{}
	s.view.Store(&v)
}

// Forget makes the node forget a member until its view changes. If failed is true, it takes the
// member for failed. For tests.
func (s *Set) Forget(name string, failed bool) {
	s.mu.Lock()
	defer s.unlock()
	old := s.View()
	names, members := []string{}, map[string]*Peer{}
	for _, m := range old.Members {
		if m.Name != name {
			names, members[m.Name] = append(names, m.Name), old.Find(m.Name)
		}
	}
	v := old.withRing(names)
	v.Others = slices.DeleteFunc(slices.Clone(old.Others), func(p *Peer) bool { return p.Name == name })
	v.previousRings, v.warmUntil = nil, time.Time{}
	if failed {
		v.previousRings = []*hashring.Ring{old.Ring} // tells which keys it has held
		v.failed = s.failedLocked(old, members)
		s.noteFailuresLocked(old, members)
	}
	s.publishLocked(v)
}

// Overlook makes the node tell a member of nothing until its view changes. Its ring stays. For
// tests.
func (s *Set) Overlook(name string) {
	s.mu.Lock()
	defer s.unlock()
	v := *s.View()
	v.Others = slices.DeleteFunc(slices.Clone(v.Others), func(p *Peer) bool { return p.Name == name })
	s.publishLocked(&v)
}

// Restore undoes Disturb, Forget and Overlook. For tests.
func (s *Set) Restore() {
	s.mu.Lock()
	defer s.unlock()
	s.setViewLocked(s.View().Me.Name, s.members)
}

// Asks reports whether requests are sent to a peer, and whether it may be paused. For tests.
func (p *Peer) Asks() (asks, suspects bool) { return !p.breaker.open.Load(), p.checking[isSlow].Load() }
