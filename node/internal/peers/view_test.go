package peers_test

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/p2pcache/p2pcache/membership"
	"github.com/p2pcache/p2pcache/node/internal/peers"
)

// Each key has one sender when the ring changes, and its new owner gets it.
func TestOneMemberHandsOffToNewOwner(t *testing.T) {
	c := newCluster(t, "a", "b", "c")
	from := c.View()
	c.members = append(c.members, membership.Member{Name: "d", HTTPAddr: "127.0.0.1:9", Weight: 1, Boot: 1})
	c.see("a", "b", "c", "d")
	d := peers.RingDiff{From: from, To: c.View()}
	if !d.MovesKeys() || (peers.RingDiff{From: from, To: from}).MovesKeys() {
		t.Fatal("a new member must move keys, and no change must not")
	}
	for i := range uint64(1000) {
		hash := i * (^uint64(0) / 1000)
		owners := d.NewHolders(hash, 1, true)
		moved := from.Owns(hash) && !d.To.Owns(hash)
		if moved != (len(owners) == 1 && owners[0].Name == "d") && from.Owns(hash) {
			t.Errorf("hash %x moves from this node: %v; it is sent to %d members", hash, moved, len(owners))
		}
	}
}

// The first holder may have been out of reach when the entry was sent to it.
func TestWithoutAnOriginEachHolderSendsItsEntryToANewOne(t *testing.T) {
	c := newCluster(t, "a", "b")
	from := c.View()
	c.members = append(c.members, membership.Member{Name: "d", HTTPAddr: "127.0.0.1:9", Weight: 1, Boot: 1})
	c.see("a", "b", "d")
	d := peers.RingDiff{From: from, To: c.View()}
	for i := range uint64(1000) {
		hash := i * (^uint64(0) / 1000)
		isNew := slices.Contains(d.To.Holders(hash, 2), d.To.Find("d"))
		if sends := len(d.NewHolders(hash, 2, false)) == 1; sends != isNew {
			t.Fatalf("hash %x has a new holder: %v; it is sent: %v", hash, isNew, sends)
		}
	}
}

func TestADisplacedReplicaSendsItsEntryToTheOwnerIfReplicaCountsDiffer(t *testing.T) {
	for count, want := range map[int]bool{1: true, 2: false} {
		c := newCluster(t, "a", "b", "c")
		ring := c.NewGroupRing(t.Context(), "g", 2, func() {})
		ring.NoteReplicas(c.View().Find("c").ID, count)
		from := ring.View()
		c.members = append(c.members, membership.Member{Name: "d", HTTPAddr: "127.0.0.1:9", Weight: 1, Boot: 1})
		c.see("a", "b", "c", "d")
		d := peers.RingDiff{From: from, To: ring.View()}
		owner := d.To.Find("b")
		var hash uint64
		for !from.Holds(hash, 2) || d.To.Holds(hash, 2) || d.To.Owner(hash) != owner {
			hash += ^uint64(0) / 1000
		}
		if got := slices.Contains(d.NewHolders(hash, 2, true), owner); got != want {
			t.Errorf("with a count of %d beside 2, the owner is sent the entry: %v", count, got)
		}
	}
}

// b may have seen c before it got the entry. Then nothing has changed for b, and it sends nothing.
// That also holds if another member has joined between the two.
func TestAHolderThatHasJustJoinedIsNotTheOnlySender(t *testing.T) {
	for pause, want := range map[time.Duration]int{time.Millisecond: 1, time.Minute: 0} {
		synctest.Test(t, func(t *testing.T) {
			c := newCluster(t, "a", "b")
			c.members = append(c.members,
				membership.Member{Name: "between", HTTPAddr: "127.0.0.1:8", Weight: 1, Boot: 1},
				membership.Member{Name: "c", HTTPAddr: "127.0.0.1:9", Weight: 1, Boot: 1})
			c.see("a", "b", "between")
			from := c.View()
			time.Sleep(pause)
			c.see("a", "b", "between", "c")
			d := peers.RingDiff{From: from, To: c.View()}
			holders := []*peers.Peer{from.Find("b"), peers.Self}
			var hash uint64
			for !slices.Equal(from.Holders(hash, 2), holders) || d.To.Owner(hash) != d.To.Find("c") {
				hash += ^uint64(0) / 1000
			}
			if got := len(d.NewHolders(hash, 2, true)); got != want {
				t.Errorf("with %v between the joins, the entry is sent to %d members, want %d", pause, got, want)
			}
		})
	}
}
