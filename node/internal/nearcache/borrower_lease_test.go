package nearcache_test

import (
	"context"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/lru"
	"github.com/p2pcache/p2pcache/node/internal/nearcache"
	"github.com/p2pcache/p2pcache/node/internal/nearcache/internal/pb"
)

func TestLeaseCountsFromRequestTime(t *testing.T) {
	inPair(t, func(c *cluster, owner, b *member) {
		c.cut()
		f := b.ask(owner, "k").answer()
		time.Sleep(lease - moment)
		if f.finish(); !b.serves("k") {
			t.Error("the copy is not served")
		}
		if time.Sleep(moment); b.serves("k") {
			t.Error("the copy is served after the lease has ended at the owner")
		}
	})
}

func TestLeaseCountsFromHeartbeatSendTime(t *testing.T) {
	inPair(t, func(c *cluster, owner, b *member) {
		b.borrow(owner, "k")
		time.Sleep(lease)
		c.delayKind(pb.Kind_RENEW, 0, lease/4)
		if !b.servesSoon("k") {
			t.Error("the copy is not served")
		}
		c.cut()
		if time.Sleep(3 * lease / 4); b.serves("k") {
			t.Error("the copy is served after the lease has ended at the owner")
		}
	})
}

func TestLeaseCoversAllCopiesOfAnOwner(t *testing.T) {
	inCluster(t, 3, func(c *cluster, owner *member, others []*member) {
		b := others[0]
		c.cut()
		b.borrow(owner, "k")
		b.borrow(others[1], "of another owner")
		time.Sleep(lease)
		if b.borrow(owner, "new"); !b.serves("k") || b.serves("of another owner") {
			t.Error("a reply must renew the lease from its sender, and no other one")
		}
	})
}

func TestHeartbeatsContinueWhileCopiesAreInUse(t *testing.T) {
	inPair(t, func(c *cluster, owner, b *member) {
		c.delayKind(pb.Kind_RENEW, lease/10, lease/10)
		if b.borrow(owner, "k"); !b.keepsServing("k", 20*lease) {
			t.Error("the lease has lapsed")
		}
		if got := c.requests(pb.Kind_RENEW); got > 2*20 {
			t.Errorf("%d heartbeats in 20 leases", got)
		}
		time.Sleep((nearcache.IdleLeases + 1) * lease)
		c.requests(pb.Kind_RENEW)
		if time.Sleep(time.Hour); c.requests(pb.Kind_RENEW) != 0 {
			t.Error("an idle borrower sends heartbeats")
		}
	})
}

func TestHeartbeatsAreAtMostOneForEachRareHit(t *testing.T) {
	for _, pause := range []time.Duration{lease * 3 / 4, 2 * lease, 5 * lease} {
		inPair(t, func(c *cluster, owner, b *member) {
			const hits = 20
			b.borrow(owner, "k")
			for range hits {
				time.Sleep(pause)
				if !b.serves("k") && !b.servesSoon("k") {
					t.Fatal("the copy is not served")
				}
			}
			if got := c.requests(pb.Kind_RENEW); got > hits {
				t.Errorf("%d heartbeats for %d hits, one in %v", got, hits, pause)
			}
		})
	}
}

func TestHeartbeatsAreSkippedIfRepliesRenewLease(t *testing.T) {
	inPair(t, func(c *cluster, owner, b *member) {
		for range 40 {
			b.borrow(owner, "k")
			b.serves("k")
			time.Sleep(lease / 4)
		}
		if got := c.requests(pb.Kind_RENEW); got != 0 {
			t.Errorf("%d heartbeats", got)
		}
	})
}

func TestHeartbeatToUnresponsiveOwnerDelaysGetOnce(t *testing.T) {
	inPair(t, func(c *cluster, owner, b *member) {
		b.borrow(owner, "k")
		c.cut()
		time.Sleep(lease)
		ctx, cancel := context.WithTimeout(c.t.Context(), moment)
		defer cancel()
		if took := timed(func() { b.AwaitLease(ctx, b.copyOf("k").tag) }); took != moment {
			t.Errorf("it waits for %v, and its context ends after %v", took, moment)
		}
		for _, want := range []time.Duration{lease / 2, 0} {
			if took := timed(func() { b.servesSoon("k") }); took != want {
				t.Errorf("it waits for %v, want %v", took, want)
			}
			time.Sleep(lease)
		}
	})
}

func TestRepeatedRevocationKeepsLaterCopy(t *testing.T) {
	inPair(t, func(c *cluster, owner, b *member) {
		b.borrow(owner, "k", "other")
		time.Sleep(lease)
		owner.write("k")
		c.delayKind(pb.Kind_REVOKE, 10*moment, 0)
		b.servesSoon("other")
		b.borrow(owner, "k")
		if time.Sleep(20 * moment); !b.serves("k") || c.requests(pb.Kind_REVOKE) != 1 {
			t.Error("the revocation must come again, and leave the new copy")
		}
	})
}

func TestReplyOlderThanRevokeAllLendsNothing(t *testing.T) {
	inPair(t, func(_ *cluster, owner, b *member) {
		late := b.ask(owner, "k").answer()
		owner.know()
		owner.know(b)
		b.borrow(owner, "other")
		if late.finish().lent || b.serves("k") {
			t.Error("the reply of an earlier generation lends")
		}
	})
}

func TestHitsReachTheOwnerEvenIfNoHeartbeatIsNeeded(t *testing.T) {
	inPair(t, func(c *cluster, owner, b *member) {
		owner.store.Set("k", lru.Entry{Kind: lru.Hot}) // only of a copy does the store tell the use
		b.borrow(owner, "k")
		b.ReportHit(b.copyOf("k").tag, "k")
		b.ReportHit(0, "no copy")
		for range 4 * (nearcache.ReportLeases + 1) {
			b.borrow(owner, "other")
			b.serves("other")
			time.Sleep(lease / 4)
		}
		if _, used := owner.store.RemoveCopy("k"); !used || !slices.Equal(c.reportedHits(), []string{"k"}) {
			t.Errorf("the owner was told of %q; counted: %v", c.reportedHits(), used)
		}
	})
}

func TestHeartbeatHasRoomForOnlySomeHits(t *testing.T) {
	inPair(t, func(c *cluster, owner, b *member) {
		key := strings.Repeat("k", 1000)
		b.borrow(owner, key)
		for range 2 * nearcache.MaxMessageBytes / len(key) {
			b.ReportHit(b.copyOf(key).tag, key)
		}
		b.keepsServing(key, 2*lease)
		if got := len(c.reportedHits()); got == 0 || got*len(key) > nearcache.MaxHitBytes {
			t.Errorf("the owner has counted %d hits", got)
		}
	})
}

func TestExpiredLeasesAreRenewedOnlyByLaterRequests(t *testing.T) {
	inPair(t, func(c *cluster, owner, b *member) {
		c.cut()
		b.borrow(owner, "k")
		earlier := b.ask(owner, "earlier").answer()
		b.ExpireLeases()
		if earlier.finish(); b.serves("k") {
			t.Error("the copy is served without a lease")
		}
		time.Sleep(moment)
		if b.borrow(owner, "later"); !b.serves("k") {
			t.Error("the lease is not renewed")
		}
	})
}
