package nearcache_test

import (
	"strconv"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/p2pcache/p2pcache/node/internal/nearcache"
	"github.com/p2pcache/p2pcache/node/internal/nearcache/internal/pb"
)

func TestRevocationWaitsForAllBorrowersAtOnce(t *testing.T) {
	inCluster(t, 4, func(c *cluster, owner *member, others []*member) {
		for _, b := range others {
			b.borrow(owner, "k")
		}
		c.delay(func(r request) (there, back time.Duration) {
			return time.Duration(r.to.id) * moment, moment
		})
		if took := owner.write("k"); took != 5*moment {
			t.Errorf("the write took %v, and the slowest borrower %v", took, 5*moment)
		}
	})
}

func TestRevocationWaitsOutUnresponsiveBorrowersLease(t *testing.T) {
	inPair(t, func(c *cluster, owner, b *member) {
		b.borrow(owner, "k")
		c.cut()
		time.Sleep(lease / 4)
		if took := owner.write("k"); took != 3*lease/4 || b.serves("k") {
			t.Errorf("the write took %v; the copy is served: %v", took, b.serves("k"))
		}
		if _, waits := owner.Stats(); waits != 1 {
			t.Errorf("%d waits for a lease, want 1", waits)
		}
	})
}

func TestRevocationWaitsForTheLeaseOfTheLastHeartbeat(t *testing.T) {
	inPair(t, func(c *cluster, owner, b *member) {
		b.borrow(owner, "k")
		b.keepsServing("k", 2*lease)
		c.cut()
		if owner.write("k"); b.serves("k") {
			t.Error("the write has returned, and the copy is served")
		}
	})
}

func TestHeartbeatsDoNotProlongTheWaitOfAWrite(t *testing.T) {
	inPair(t, func(c *cluster, owner, b *member) {
		b.borrow(owner, "k", "other")
		b.serves("other")
		c.delayKind(pb.Kind_REVOKE, lost, 0)
		if took := owner.write("k"); took > lease || b.serves("k") {
			t.Errorf("the write took %v; the copy is served: %v", took, b.serves("k"))
		}
	})
}

func TestRevocationIsDeferredForIdleBorrower(t *testing.T) {
	inPair(t, func(c *cluster, owner, b *member) {
		b.borrow(owner, "k", "other")
		time.Sleep(lease)
		if took := owner.write("k"); took != 0 || c.requests(pb.Kind_REVOKE) != 0 {
			t.Errorf("the write took %v, and must send nothing", took)
		}
		if !b.servesSoon("other") || b.serves("k") {
			t.Error("a heartbeat must renew the lease, and revoke the copy")
		}
	})
}

func TestLeaseRenewalHasAllOpenRevocations(t *testing.T) {
	inPair(t, func(c *cluster, owner, b *member) {
		b.borrow(owner, "k", "other")
		time.Sleep(lease)
		owner.write("k")
		c.delay(func(request) (there, back time.Duration) { return 0, lost })
		owner.lease.isOver.Store(true) // so that no request follows the reply that is lost
		b.servesSoon("other")
		owner.lease.isOver.Store(false)
		c.delayKind(pb.Kind_REVOKE, lost, 0)
		time.Sleep(3*lease/2 + moment)
		b.serves("other") // starts a heartbeat
		time.Sleep(moment)
		if !b.serves("other") || b.serves("k") {
			t.Error("the second heartbeat must renew the lease, and revoke the copy")
		}
	})
}

func TestReplyRenewsNoLeaseWhileARevocationIsOpen(t *testing.T) {
	inPair(t, func(c *cluster, owner, b *member) {
		b.borrow(owner, "k")
		c.cut()
		time.Sleep(lease)
		owner.write("k")
		if b.borrow(owner, "other"); b.serves("k") {
			t.Error("the revoked copy is served again")
		}
	})
}

func TestReplyRenewsTheLeaseAgainOnceAHeartbeatHasRevoked(t *testing.T) {
	inPair(t, func(c *cluster, owner, b *member) {
		b.borrow(owner, "k", "other")
		time.Sleep(lease)
		owner.write("k")
		b.servesSoon("other")
		synctest.Wait()
		c.cut()
		time.Sleep(lease)
		if b.borrow(owner, "k"); !b.serves("k") {
			t.Error("the revocation is still open")
		}
	})
}

func TestRevocationsDuringRequestAreBatched(t *testing.T) {
	inPair(t, func(c *cluster, owner, b *member) {
		c.delayKind(pb.Kind_REVOKE, moment, moment)
		var writes sync.WaitGroup
		for i := range 50 {
			key := strconv.Itoa(i)
			b.borrow(owner, key)
			writes.Go(func() {
				if owner.write(key); b.serves(key) {
					t.Errorf("the write of %s has returned, and the copy is served", key)
				}
			})
			synctest.Wait()
		}
		writes.Wait()
		if got := c.requests(pb.Kind_REVOKE); got != 2 {
			t.Errorf("%d requests, want 2", got)
		}
	})
}

func TestRevocationsBeyondTheLimitRevokeAllCopies(t *testing.T) {
	inPair(t, func(_ *cluster, owner, b *member) {
		keys := make([]string, 2*nearcache.MaxMessageBytes/nearcache.MaxOpenBytes*4)
		for i := range keys {
			keys[i] = strings.Repeat("k", nearcache.MaxOpenBytes/4+i)
		}
		b.borrow(owner, append(keys, "other")...)
		time.Sleep(lease)
		for _, key := range keys {
			owner.write(key)
		}
		if b.borrows(owner, "new"); b.servesSoon("other") || b.serves(keys[len(keys)-1]) {
			t.Error("a copy from before is served")
		}
		if b.borrow(owner, "new"); !b.serves("new") {
			t.Error("a new copy is not served")
		}
	})
}

func TestSlowBorrowerDelaysWritesOnce(t *testing.T) {
	for name, delay := range map[string]time.Duration{"slow": 3 * lease / 5, "silent": lost} {
		t.Run(name, func(t *testing.T) {
			inPair(t, func(c *cluster, owner, b *member) {
				b.borrow(owner, "a", "b", "c", "in use")
				b.serves("in use")
				c.delayKind(pb.Kind_REVOKE, delay, 0)
				if took := owner.write("a") + owner.write("b") + owner.write("c"); took > 2*lease {
					t.Errorf("three writes took %v", took)
				}
				c.delay(nil)
				time.Sleep((nearcache.BarredLeases - 2) * lease)
				if b.borrows(owner, "a") || b.servesSoon("in use") {
					t.Error("the slow borrower has a copy")
				}
				time.Sleep(5 * lease)
				b.borrow(owner, "a")
			})
		})
	}
}

// The transport may notice the timeout of a revocation late, so the owner must not wait for that.
func TestLeaseIsNotRenewedWhileARevocationIsOverdue(t *testing.T) {
	inPair(t, func(c *cluster, owner, b *member) {
		b.borrow(owner, "a", "b", "in use")
		c.delayKind(pb.Kind_REVOKE, lost, 0)
		time.AfterFunc(3*lease/4, func() { b.keepsServing("in use", lease/5) }) // sends a heartbeat
		if took := owner.write("a") + owner.write("b"); took != lease {
			t.Errorf("two writes took %v, want one lease", took)
		}
	})
}

func TestLeaseIsRefusedAfterPossiblyMissedWrites(t *testing.T) {
	inPair(t, func(_ *cluster, owner, b *member) {
		b.borrow(owner, "k")
		owner.lease.isOver.Store(true)
		if b.keepsServing("k", lease); b.serves("k") || b.borrows(owner, "other") {
			t.Error("it renews the lease, or lends a key")
		}
		owner.lease.isOver.Store(false)
		if time.Sleep(lease); !b.serves("k") {
			t.Error("the copy is not served again")
		}
	})
}
