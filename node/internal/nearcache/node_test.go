package nearcache_test

import (
	"context"
	"flag"
	"math/rand/v2"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/cespare/xxhash/v2"
	"google.golang.org/protobuf/proto"

	"github.com/p2pcache/p2pcache/node/internal/keystate"
	"github.com/p2pcache/p2pcache/node/internal/nearcache"
	"github.com/p2pcache/p2pcache/node/internal/nearcache/internal/pb"
)

func TestUnknownMemberNeitherLendsNorBorrows(t *testing.T) {
	inPair(t, func(c *cluster, owner, _ *member) {
		stranger := c.start()
		if stranger.know(owner); stranger.borrows(owner, "k") || owner.From(stranger.id) != nil {
			t.Error("there is a loan")
		}
	})
}

func TestReturningMemberDoesNotReviveLentCopies(t *testing.T) {
	inPair(t, func(_ *cluster, owner, b *member) {
		b.borrow(owner, "k")
		if b.know(); b.serves("k") || owner.write("k") != 0 {
			t.Error("the copy is served, or the write waits")
		}
		b.know(owner)
		if b.borrow(owner, "new"); b.serves("k") || !b.serves("new") {
			t.Error("only the new copy must be served")
		}
	})
}

func TestRevocationWaitsForDepartedBorrower(t *testing.T) {
	for name, test := range map[string]struct{ delay, want time.Duration }{
		"it answers":   {moment, moment},
		"it is silent": {lost, lease},
	} {
		t.Run(name, func(t *testing.T) {
			inPair(t, func(c *cluster, owner, b *member) {
				b.borrow(owner, "k")
				b.serves("k")
				c.delayKind(pb.Kind_REVOKE, test.delay, 0)
				owner.know()
				owner.know()
				if took := owner.write("k"); took != test.want || b.serves("k") {
					t.Errorf("the write took %v; the copy is served: %v", took, b.serves("k"))
				}
			})
		})
	}
}

func TestReturningBorrowerLosesCopies(t *testing.T) {
	inPair(t, func(_ *cluster, owner, b *member) {
		b.borrow(owner, "k")
		time.Sleep(lease)
		owner.know()
		owner.write("k")
		if owner.know(b); b.servesSoon("k") {
			t.Error("it serves a copy that was never revoked")
		}
	})
}

// The owner has two records of the borrower for a while. The earlier one must not get a generation
// that outranks the later one.
func TestBorrowerReturningWithinLeaseCanBorrowAgain(t *testing.T) {
	inPair(t, func(c *cluster, owner, b *member) {
		b.borrow(owner, "k")
		owner.know()
		owner.know(b)
		c.delayKind(pb.Kind_REVOKE, 3*lease/5, 0)
		owner.write("k")
		time.Sleep(2 * nearcache.BarredLeases * lease)
		b.borrows(owner, "k") // the first reply of a generation ends the loan that it was asked with
		if !b.borrows(owner, "k") || !b.serves("k") {
			t.Error("it never gets a copy again")
		}
	})
}

func TestLeaveLetsNoLaterWriteWait(t *testing.T) {
	inCluster(t, 3, func(c *cluster, owner *member, others []*member) {
		b := others[0]
		b.borrow(owner, "k")
		if b.Leave(c.t.Context()); b.serves("k") || b.borrows(owner, "other") {
			t.Error("it serves a copy, or gets one")
		}
		c.cut()
		if took, sent := owner.write("k"), c.requests(pb.Kind_RETURN); took != 0 || sent != 1 {
			t.Errorf("the write took %v; %d members were told, and one has lent", took, sent)
		}
	})
}

func TestLeaveEndsTheWaitOfAWrite(t *testing.T) {
	inPair(t, func(c *cluster, owner, b *member) {
		b.borrow(owner, "k")
		c.delayKind(pb.Kind_REVOKE, lost, 0)
		time.AfterFunc(moment, func() { b.Leave(c.t.Context()) })
		if took := owner.write("k"); took != moment {
			t.Errorf("the write took %v", took)
		}
	})
}

func TestLeaveWaitsOneLeaseForUnresponsiveOwner(t *testing.T) {
	inPair(t, func(c *cluster, owner, b *member) {
		b.borrow(owner, "k")
		c.cut()
		if took := timed(func() { b.Leave(c.t.Context()) }); took != lease {
			t.Errorf("Leave took %v", took)
		}
	})
}

// A request comes from the network. Whatever it says, a write still ends within a lease, and
// revokes the copies of the members that have not sent it.
func FuzzServe(f *testing.F) {
	key := &pb.Key{Group: xxhash.Sum64String("group"), Key: []byte("k")}
	all := &pb.Key{Group: key.Group, All: true}
	for _, m := range []*pb.Message{
		{From: 2, Kind: pb.Kind_REVOKE, Generation: 1, Last: 1, Revoked: []*pb.Key{key}},
		{From: 2, Kind: pb.Kind_REVOKE, Generation: 1<<64 - 1, Revoked: []*pb.Key{all, {}}},
		{From: 2, Kind: pb.Kind_RENEW, Hits: []*pb.Key{key}},
		{From: 2, Kind: pb.Kind_RETURN},
		{From: 9, Kind: pb.Kind_RENEW},
		{From: 2, Kind: 9},
	} {
		b, _ := proto.Marshal(m)
		f.Add(b)
	}
	f.Add([]byte("\xff"))
	f.Fuzz(func(t *testing.T, request []byte) {
		inCluster(t, 3, func(_ *cluster, m *member, others []*member) {
			m.borrow(others[0], "k")
			others[0].borrow(m, "mine")
			others[1].borrow(m, "mine")
			var r pb.Message
			valid := proto.Unmarshal(request, &r) == nil &&
				r.Kind >= pb.Kind_REVOKE && r.Kind <= pb.Kind_RETURN
			reply, err := m.Serve(request)
			if (err == nil) != valid || proto.Unmarshal(reply, new(pb.Message)) != nil {
				t.Errorf("the reply is %q, %v", reply, err)
			}
			if took := m.write("mine"); took > lease {
				t.Errorf("the write took %v", took)
			}
			for _, b := range others {
				if nearcache.ID(r.From) != b.id && b.serves("mine") {
					t.Errorf("member %d has sent nothing, and keeps its copy", b.id)
				}
			}
		})
	})
}

var histories = flag.Int64("histories", 6, "how many histories TestReadNeverReturnsAStaleValue runs")

// history has, for each key, the newest value that a call has returned.
type history [6]atomic.Int64

func (h *history) returned(key, value int) {
	for old := h[key].Load(); old < int64(value) && !h[key].CompareAndSwap(old, int64(value)); {
		old = h[key].Load()
	}
}

// anyDelay returns the delay of a message. Most are quick, some are slow, and some are lost.
func anyDelay() time.Duration {
	switch n := rand.N(200); {
	case n < 1:
		return lost
	case n < 4:
		return rand.N(2 * lease)
	case n < 60:
		return 0 // so that goroutines race
	}
	return rand.N[time.Duration](20) * moment
}

// get is a Get as package node makes it: a hit, a fetch that it shares, or one of its own.
func (m *member) get(owner *member, key string) (value int, hit bool) {
	arrived := time.Now()
	m.AwaitLease(m.cluster.t.Context(), m.copyOf(key).tag)
	if rand.N(20) > 0 { // else it was evicted
		if value, hit = m.hit(key); hit {
			return value, true
		}
	}
	f, joined := m.askOrJoin(owner, key, true)
	if joined {
		if <-f.finished; arrived.Before(f.covered) {
			return f.value, false
		}
		f = m.ask(owner, key)
	}
	for _, step := range []func() *fetch{f.answer, f.take, f.store} {
		time.Sleep(min(anyDelay(), 2*lease))
		step()
	}
	return f.value, false
}

// disturb does something rare to a member.
func (m *member) disturb() {
	switch rand.N(3) {
	case 0:
		m.RevokeAll()()
	default:
		m.know(m.cluster.members[rand.N(len(m.cluster.members))])
		time.Sleep(rand.N(lease))
		m.know(m.cluster.members...)
	}
}

func TestReadNeverReturnsAStaleValue(t *testing.T) {
	var hits atomic.Int64
	for range *histories {
		inCluster(t, 4, func(c *cluster, owner *member, others []*member) {
			var h history
			owner.Coordinator = owner.open("group", int64(3+rand.N(20))*keystate.DirectoryEntryBytes)
			c.delay(func(request) (there, back time.Duration) { return anyDelay(), anyDelay() })
			ctx, cancel := context.WithTimeout(c.t.Context(), 60*lease)
			defer cancel()
			var callers sync.WaitGroup
			repeat := func(pauses int, call func(key int)) {
				callers.Go(func() {
					for ; ctx.Err() == nil; time.Sleep(time.Duration(rand.N(pauses)) * moment) {
						call(rand.N(len(h)))
					}
				})
			}
			write := func(r nearcache.Request, key int) {
				var value int
				name := strconv.Itoa(key)
				change := func() { value = owner.change(name) }
				took := timed(func() { owner.revokeAnd(c.t.Context(), r, name, change) })
				if took > lease {
					t.Errorf("a write took %v", took)
				}
				h.returned(key, value)
			}
			for _, b := range slices.Repeat(others, 3) {
				repeat(40, func(key int) {
					least := h[key].Load()
					value, hit := b.get(owner, strconv.Itoa(key))
					if h.returned(key, value); int64(value) < least {
						t.Errorf("it reads %d after a call has returned %d", value, least)
					}
					if hit {
						hits.Add(1)
					}
				})
			}
			repeat(200, func(key int) { write(nearcache.Request{}, key) })
			repeat(200, func(key int) {
				r := others[rand.N(len(others))].beginWrite(strconv.Itoa(key))
				time.Sleep(min(anyDelay(), 2*lease))
				write(r, key)
			})
			repeat(2000, func(int) { c.members[rand.N(len(c.members))].disturb() })
			callers.Wait()
		})
	}
	if t.Logf("%d hits", hits.Load()); hits.Load() < 100**histories {
		t.Error("too few copies were served to show anything")
	}
}
