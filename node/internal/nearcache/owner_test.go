package nearcache_test

import (
	"context"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"github.com/p2pcache/p2pcache/node/internal/keystate"
	"github.com/p2pcache/p2pcache/node/internal/nearcache"
	"github.com/p2pcache/p2pcache/node/internal/nearcache/internal/pb"
)

func TestRevocationCostsOneRequestForEachCopy(t *testing.T) {
	inCluster(t, 5, func(c *cluster, owner *member, others []*member) {
		others[0].borrow(owner, "k", "other")
		others[1].borrow(owner, "k")
		others[2].borrow(owner, "other")
		for i, want := range []int{2, 0} {
			owner.write("k")
			if got := c.requests(pb.Kind_REVOKE); got != want {
				t.Errorf("write %d costs %d requests, want %d", i+1, got, want)
			}
		}
		if others[0].serves("k") || others[1].serves("k") || !others[0].serves("other") {
			t.Error("the copies of the key must go, and no other one")
		}
		if revocations, waits := owner.Stats(); revocations != 2 || waits != 0 {
			t.Errorf("%d revocations and %d waits for a lease, want 2 and 0", revocations, waits)
		}
	})
}

func TestRevocationSkipsAWriterThatHasReturnedItsCopy(t *testing.T) {
	inCluster(t, 3, func(c *cluster, owner *member, others []*member) {
		writer, reader := others[0], others[1]
		writer.borrow(owner, "k", "other")
		reader.borrow(owner, "k")
		owner.writeFor(writer.beginWrite("k"), "k")
		if n := c.requests(pb.Kind_REVOKE); n != 1 || reader.serves("k") || !writer.serves("other") {
			t.Errorf("%d revocations, want only that of the reader's copy", n)
		}
	})
}

func TestRevocationReachesWriterAfterRacingFetch(t *testing.T) {
	inPair(t, func(_ *cluster, owner, b *member) {
		earlier := b.ask(owner, "other")
		write := b.beginWrite("k")
		b.borrow(owner, "k")
		earlier.answer().finish()
		if owner.writeFor(write, "k"); b.serves("k") {
			t.Error("the writer serves the old value")
		}
	})
}

func TestLendRefusesValueReplacedSinceRead(t *testing.T) {
	inPair(t, func(_ *cluster, owner, b *member) {
		read := owner.value("k")
		owner.write("k")
		if owner.Lend(b.request(), "k", func() bool { return owner.value("k") == read }) != 0 {
			t.Error("the old value is lent")
		}
	})
}

func TestLendRecordsTheBorrowerBeforeItChecksTheValue(t *testing.T) {
	inPair(t, func(c *cluster, owner, b *member) {
		owner.Lend(b.request(), "k", func() bool { defer owner.write("k"); return true })
		if c.requests(pb.Kind_REVOKE) != 1 {
			t.Error("a write right after the check revokes nothing")
		}
	})
}

func TestLendRefusesAKeyWhileAWriteWaits(t *testing.T) {
	inCluster(t, 3, func(c *cluster, owner *member, others []*member) {
		others[0].borrow(owner, "k")
		c.delayKind(pb.Kind_REVOKE, 10*moment, 0)
		go owner.write("k")
		synctest.Wait()
		if others[1].borrows(owner, "k") || !others[1].borrows(owner, "other") {
			t.Error("the key must not be lent, and others must")
		}
		time.Sleep(11 * moment)
		others[1].borrow(owner, "k")
	})
}

func TestRevocationIsAwaitedByAllConcurrentWrites(t *testing.T) {
	inPair(t, func(c *cluster, owner, b *member) {
		b.borrow(owner, "k")
		c.delayKind(pb.Kind_REVOKE, 10*moment, 0)
		go owner.write("k")
		synctest.Wait()
		if owner.write("k"); b.serves("k") {
			t.Error("the second write has returned, and the copy is served")
		}
	})
}

func TestCancelledRevocationKeepsDirectoryEntry(t *testing.T) {
	inPair(t, func(c *cluster, owner, b *member) {
		b.borrow(owner, "k")
		c.cut()
		ctx, cancel := context.WithTimeout(c.t.Context(), lease/4)
		defer cancel()
		if owner.revokeAnd(ctx, nearcache.Request{}, "k", func() { t.Error("the key is changed") }) || !owner.IsLent("k") {
			t.Error("the key counts as revoked")
		}
		if owner.write("k"); b.serves("k") || owner.IsLent("k") {
			t.Error("the next write does not wait for the copy")
		}
	})
}

func TestRevokeIfLentRevokesOnlyWhatIsLent(t *testing.T) {
	inPair(t, func(c *cluster, owner, b *member) {
		b.borrow(owner, "k")
		if !owner.RevokeIfLent(c.t.Context(), "other") || c.requests(pb.Kind_REVOKE) != 0 {
			t.Error("a key without copies costs a request")
		}
		if !owner.RevokeIfLent(c.t.Context(), "k") || b.serves("k") {
			t.Error("the copy is served")
		}
	})
}

func TestRevokeAllDropsOnlyTheCopiesOfItsGroupAndOwner(t *testing.T) {
	inCluster(t, 3, func(_ *cluster, owner *member, others []*member) {
		b, first := others[0], owner.Coordinator
		b.borrow(owner, "k")
		b.borrow(others[1], "of another owner")
		firstAtB, firstStore := b.Coordinator, b.store
		owner.Coordinator = owner.open("second", directoryBytes)
		b.Coordinator = b.open("second", directoryBytes)
		b.borrow(owner, "of another group")
		if first.RevokeAll()(); !b.serves("of another group") {
			t.Error("the copy of another group is gone")
		}
		if b.Coordinator, b.store = firstAtB, firstStore; b.serves("k") || !b.serves("of another owner") {
			t.Error("the owner's copies must go, and no other one")
		}
	})
}

func TestRevokeAllStillLetsAWriteWaitForTheBorrower(t *testing.T) {
	inPair(t, func(c *cluster, owner, b *member) {
		b.borrow(owner, "k")
		c.delayKind(pb.Kind_REVOKE, 10*moment, 0)
		defer owner.RevokeAll()()
		if owner.write("k"); b.serves("k") {
			t.Error("the write has returned, and the copy is served")
		}
	})
}

func TestRevokeAllKeepsConcurrentlyLentKey(t *testing.T) {
	inPair(t, func(c *cluster, owner, b *member) {
		b.borrow(owner, "k")
		c.delayKind(pb.Kind_REVOKE, 0, 10*moment)
		wait := owner.RevokeAll()
		time.Sleep(moment)
		b.borrow(owner, "k")
		if wait(); !owner.IsLent("k") || !b.serves("k") {
			t.Errorf("it is lent: %v; it is served: %v", owner.IsLent("k"), b.serves("k"))
		}
	})
}

func TestFullDirectoryRevokesAllAndLendsAgain(t *testing.T) {
	inPair(t, func(_ *cluster, owner, b *member) {
		const room = 10
		owner.Coordinator = owner.open("group", room*keystate.DirectoryEntryBytes)
		for i := range room {
			b.borrow(owner, strconv.Itoa(i))
		}
		if got := owner.keys.Directory.Bytes(); got != room*keystate.DirectoryEntryBytes || b.borrows(owner, "k") {
			t.Errorf("the directory has %d bytes, and must take no further key", got)
		}
		time.Sleep(moment)
		if got := owner.keys.Directory.Bytes(); got != 0 || b.serves("0") {
			t.Errorf("the directory has %d bytes, and all copies must be gone", got)
		}
		b.borrow(owner, "k")
	})
}

func TestDirectoryReusesTheRoomOfRevokedKeys(t *testing.T) {
	inPair(t, func(_ *cluster, owner, b *member) {
		for range 100 {
			b.borrow(owner, "k")
			owner.write("k")
		}
		if got := owner.keys.Directory.Bytes(); got != keystate.DirectoryEntryBytes {
			t.Errorf("%d bytes are reserved, want %d", got, keystate.DirectoryEntryBytes)
		}
	})
}

func TestRevokeAllOverlapReleasesBytesOnce(t *testing.T) {
	inPair(t, func(c *cluster, owner, b *member) {
		c.delayKind(pb.Kind_REVOKE, moment, moment)
		var waits []func()
		for i := range 100 {
			if b.borrow(owner, strconv.Itoa(i)); i%25 == 24 {
				waits = append(waits, owner.RevokeAll())
			}
		}
		for _, i := range []int{2, 0, 3, 1} {
			waits[i]()
		}
		if got := owner.keys.Directory.Bytes(); got != 0 {
			t.Errorf("%d bytes are reserved", got)
		}
	})
}

func TestRevocationReachesOnlyTheBorrowersInALargeCluster(t *testing.T) {
	inCluster(t, 150, func(c *cluster, owner *member, others []*member) {
		for i, b := range others {
			b.borrow(owner, "k", strconv.Itoa(i))
		}
		owner.write("k")
		for i, b := range others {
			if b.serves("k") || !b.serves(strconv.Itoa(i)) {
				t.Errorf("borrower %d must lose one of its two copies", i)
			}
		}
		c.requests(pb.Kind_REVOKE)
		for i := range others {
			owner.write(strconv.Itoa(i))
		}
		if got, want := c.requests(pb.Kind_REVOKE), len(others); got != want {
			t.Errorf("%d requests, want %d: one for each copy", got, want)
		}
	})
}
