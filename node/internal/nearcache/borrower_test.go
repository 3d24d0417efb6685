package nearcache_test

import (
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/internal/uptime"
	"github.com/p2pcache/p2pcache/node/internal/nearcache"
)

func TestReplyOvertakenByRevocationLeavesNoCopy(t *testing.T) {
	for name, revoke := range map[string]func(owner *member){
		"of the key":  func(owner *member) { owner.write("k") },
		"of all keys": func(owner *member) { owner.RevokeAll()() },
	} {
		t.Run(name, func(t *testing.T) {
			inPair(t, func(_ *cluster, owner, b *member) {
				f := b.ask(owner, "k").answer()
				revoke(owner)
				if f.finish(); b.serves("k") {
					t.Error("the copy is served")
				}
			})
		})
	}
}

func TestReplyThatLendsIsSharedByALateCaller(t *testing.T) {
	inPair(t, func(_ *cluster, owner, b *member) {
		f := b.ask(owner, "k").answer()
		time.Sleep(moment)
		arrived := time.Now()
		if time.Sleep(moment); !arrived.Before(f.finish().covered) {
			t.Error("the caller must fetch the key again")
		}
	})
}

// In each case, the fetch can still be joined after a write has returned.
func TestReplyFromBeforeAWriteIsNotSharedByALaterCaller(t *testing.T) {
	for name, meanwhile := range map[string]func(c *cluster, owner, b *member){
		"the lease has ended":       func(c *cluster, _, _ *member) { c.cut() },
		"all keys were revoked":     func(_ *cluster, owner, _ *member) { owner.RevokeAll()() },
		"the owner was forgotten":   func(_ *cluster, _, b *member) { b.know() },
		"the borrower has left":     func(c *cluster, _, b *member) { b.Leave(c.t.Context()) },
		"the group has been closed": func(_ *cluster, _, b *member) { b.Close() },
	} {
		for when, taken := range map[string]bool{" before Take": false, " after Take": true} {
			t.Run(name+when, func(t *testing.T) {
				inPair(t, func(c *cluster, owner, b *member) {
					f := b.ask(owner, "k").answer()
					if taken {
						f.take()
					}
					meanwhile(c, owner, b)
					owner.write("k")
					arrived := time.Now()
					if time.Sleep(moment); !taken {
						f.take()
					}
					if arrived.Before(f.covered) {
						t.Error("the caller gets the old value")
					}
				})
			})
		}
	}
}

func TestReplyThatRenewsNoLeaseCoversNoLateCaller(t *testing.T) {
	inPair(t, func(_ *cluster, owner, b *member) {
		b.borrow(owner, "other")
		time.Sleep(lease)
		owner.write("other")
		open := b.ask(owner, "k").answer()
		owner.lease.isOver.Store(true)
		refused := b.ask(owner, "other").answer()
		time.Sleep(moment)
		for _, f := range []*fetch{open.finish(), refused.finish()} {
			if f.covered.After(f.asked) {
				t.Errorf("the reply for %q covers %v", f.key, f.covered.Sub(f.asked))
			}
		}
	})
}

func TestCopyReadWithoutLeaseIsNotServedOnNextLease(t *testing.T) {
	inPair(t, func(_ *cluster, owner, b *member) {
		b.borrow(owner, "k", "other")
		time.Sleep(lease)
		owner.write("k")
		before := b.recheck.Revealed()
		read := b.copyOf("k")
		b.servesSoon("other")
		if b.mayServe("k", read, before) {
			t.Error("the heartbeat that has revoked the copy lets it be served")
		}
	})
}

func TestCopyIsNotServedIfLoanEndsDuringRead(t *testing.T) {
	inPair(t, func(_ *cluster, owner, b *member) {
		b.borrow(owner, "k")
		tag := b.copyOf("k").tag
		owner.RevokeAll()()
		if b.LoanOf(new(uptime.Instant), "k", tag) != nil {
			t.Error("the copy is served")
		}
	})
}

func TestLoansNeverHaveTheSameNumber(t *testing.T) {
	inCluster(t, 3, func(c *cluster, owner *member, others []*member) {
		b := others[0]
		c.cut()
		b.borrow(owner, "k")
		time.Sleep(lease)
		b.UseUpLoans()
		if b.borrow(others[1], "other"); b.serves("k") || !b.serves("other") {
			t.Error("a copy is served under the lease from another owner")
		}
	})
}

func TestTagHasTheTTLOfTheValue(t *testing.T) {
	const year = 365 * 24 * time.Hour
	inPair(t, func(_ *cluster, owner, b *member) {
		b.borrow(owner, "k")
		for _, test := range []struct{ ttl, life, left, want time.Duration }{
			{0, 0, 0, 0},
			{time.Minute, 0, time.Second, 0},
			{time.Minute, time.Minute, time.Second, time.Second},
			{time.Minute, time.Hour, time.Second, 59*time.Minute + time.Second},
			{time.Minute, time.Minute + moment/2, time.Second, time.Second},
			{time.Minute, time.Second, time.Second, time.Second},
			{time.Second, 70 * year, time.Second, time.Second + (1<<40-2)*time.Millisecond},
		} {
			tag := b.From(owner.id).Tag(test.ttl, test.life)
			if got, ok := tag.ValueTTL(test.left), b.LoanOf(new(uptime.Instant), "k", tag) != nil; got != test.want || !ok {
				t.Errorf("%+v: the life is %v; the tag has its loan: %v", test, got, ok)
			}
		}
	})
}

func TestHitAllocatesNothing(t *testing.T) {
	inPair(t, func(_ *cluster, owner, b *member) {
		b.borrow(owner, "k")
		if got := testing.AllocsPerRun(100, func() { b.serves("k") }); got != 0 {
			t.Errorf("%v allocations", got)
		}
	})
}

// This needs real threads.
func TestRevokedCopyIsNotServedDuringRenewal(t *testing.T) {
	inPair(t, func(_ *cluster, owner, b *member) {
		for range 300 {
			b.borrow(owner, "k", "other")
			time.Sleep(2 * nearcache.IdleLeases * lease)
			owner.write("k")
			before := b.recheck.Revealed()
			read := b.copyOf("k")
			for b.recheck.Revealed() == before { // the first call has sent a heartbeat
				if b.mayServe("k", read, before) {
					t.Fatal("the heartbeat that has revoked the copy lets it be served")
				}
			}
		}
	})
}
