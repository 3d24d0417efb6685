package simulation_test

import (
	"fmt"
	"math"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/p2pcache/p2pcache/lru"
	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/internal/inspect"
	"github.com/p2pcache/p2pcache/node/internal/keystate"
	"github.com/p2pcache/p2pcache/node/internal/nearcache"
)

// These tests damage healthy members, to show that each check of their inside can fail.

// lent is a cluster of three members in which one has borrowed a key.
type lent struct {
	*inspector
	all                    []inside
	owner, borrower, third inside // in the order of the ring
}

const lentKey = "key"

// lendKey starts such a cluster. The numbers of its members begin with first.
func lendKey(t *testing.T, first int) *lent {
	t.Helper()
	s := &script{simulation: newSimulation(t, 1)}
	s.groups = nil
	for i := first; i < first+3; i++ {
		s.add(launch{name: fmt.Sprint("n", i), ip: ipOf(i)}, node.GroupConfig{})
		m := s.members[i-first]
		t.Cleanup(func() { s.stop(m) })
	}
	s.agree(30 * time.Second)
	time.Sleep(settling)
	l := &lent{inspector: &inspector{simulation: s.simulation, processes: make(map[uint64]*member)}}
	l.all = l.insides(func(m *member) *node.Group { g, _ := m.Group("kept"); return g })
	order := s.members[0].Owners("kept", lentKey, 3)
	for i, m := range []*inside{&l.owner, &l.borrower, &l.third} {
		*m = l.all[slices.IndexFunc(l.all, func(m inside) bool { return m.name == order[i].Name })]
	}
	borrower := slices.Index(s.members, l.borrower.member)
	s.must(s.group(borrower, "kept").Set(t.Context(), lentKey, node.Value{Data: []byte("0")}))
	s.want(borrower, "kept", []string{lentKey}, "0")
	wantError(t, l.checkKey(), "")
	return l
}

func (l *lent) checkKey() error {
	synctest.Wait()
	l.missingBefore, l.missing = l.missing, make(map[holding]time.Duration)
	return l.check(l.all, "kept", lentKey)
}

func TestACopyMustBeInTheDirectoryOfItsLender(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := lendKey(t, 0)
		returned := nearcache.Request{From: nearcache.ID(l.borrower.Process), Sent: math.MaxUint64}
		keys := l.owner.Store.KeyState
		w := &nearcache.Write{Write: keystate.Write{Hash: keys.Hash(lentKey), Key: lentKey, Action: keystate.Revoke}, Writer: returned}
		l.owner.Store.Near.Await(t.Context(), w)
		keys.Writes.End(&w.Write)
		wantError(t, l.checkKey(), "directory does not name it")
		time.Sleep(notice) // the lease ends
		wantError(t, l.checkKey(), "")
	})
}

func TestAReplicaMustBeKnownToItsOwner(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := lendKey(t, 0)
		l.third.Store.Replicas = 3
		l.third.Store.Raw.Set(lentKey, lru.Entry{Value: []byte("0"), Kind: lru.Owned, Version: 1})
		wantError(t, l.checkKey(), "as a replica")
	})
}

func TestAStrayMustBecomeKnownToItsOwner(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l := lendKey(t, 0)
		l.third.Store.Raw.Set(lentKey, lru.Entry{Value: []byte("0"), Kind: lru.Owned, Version: 1})
		wantError(t, l.checkKey(), "")
		time.Sleep(notice + time.Second)
		wantError(t, l.checkKey(), "would not tell it of a write")
	})
}

// The checks take two clusters for one.
func TestAKeyMustHaveOneOwnerWhoKnowsAllCopies(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		other := lendKey(t, 3)
		l := lendKey(t, 0)
		kind, lender := l.borrower.Entry(lentKey)
		if kind != inspect.Leased {
			t.Fatalf("the borrower has an entry of the kind %d, want a copy on lease", kind)
		}
		wantError(t, l.checkCopy(l.all, []inside{other.owner}, l.borrower, lender, lentKey), "orders the writes")
		l.all = append(l.all, other.all...)
		wantError(t, l.checkKey(), "both order its writes")
	})
}

// The owner has not asked the second member yet, so it does not know that this one lacks the group.
// A write finds that out, and goes to the third member.
func TestAWriteReachesAReplicaBehindAMemberWithoutTheGroup(t *testing.T) {
	play(t, 3, node.GroupConfig{}, func(s *script) {
		const name = "partial"
		key := s.keyOf(name, "n0", "n1", "n2")
		for _, m := range []*member{s.members[0], s.members[2]} {
			_, err := m.NewGroup(name, node.GroupConfig{Replicas: 2})
			s.must(err)
		}
		time.Sleep(settling)
		in := &inspector{simulation: s.simulation, processes: make(map[uint64]*member)}
		all := in.insides(func(m *member) *node.Group { g, _ := m.Group(name); return g })
		owner, replica := all[0], all[1]
		if slices.Contains(owner.Tells(key, func(string) bool { return true }), "n2") {
			s.t.Fatal("the owner knows already that n1 lacks the group")
		}
		if !reaches(all, owner, replica, key) {
			s.t.Error("the check says that a write would not reach n2")
		}
		s.must(s.group(0, name).Set(s.t.Context(), key, node.Value{Data: []byte("1")}))
		if e, _ := replica.Store.Raw.Peek(key); string(e.Value) != "1" {
			s.t.Errorf("n2 has %q, want the value of the Set", e.Value)
		}
	})
}
