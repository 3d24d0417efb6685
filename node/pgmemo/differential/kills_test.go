//go:build unix

package differential_test

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/p2pcache/p2pcache/node/pgmemo/internal/dbtest"
)

// unreachableFor is how long docs/trust.md lets a member serve an older value of a key whose owner
// it cannot reach.
const unreachableFor = 5 * time.Second

// killMember kills a member while it and another one are in Sync. It then writes, calls Sync and
// compares, until the survivors have agreed on a ring without the victim.
func (d *differential) killMember() {
	d.reloads.noteFault()
	d.kills++
	i := d.rand.IntN(len(d.members))
	victim := d.members[i]
	d.members = slices.Delete(d.members, i, i+1)
	delay := time.Duration(d.rand.IntN(10_000)) * time.Microsecond

	var dying sync.WaitGroup
	defer dying.Wait()
	d.runRoundWhileDying(func() {
		dying.Go(func() { _ = victim.sync() })
		dying.Go(func() {
			time.Sleep(delay)
			victim.kill()
		})
	})
	dying.Wait()
	for began := time.Now(); !d.isAgreed() && len(d.findings) == 0; {
		if time.Since(began) > dbtest.Patience {
			d.t.Fatalf("the survivors never agreed on the ring: %+v", d.statuses())
		}
		d.runRoundWhileDying(func() {})
	}
}

// runRoundWhileDying is a round that does not wait for the ring.
func (d *differential) runRoundWhileDying(beforeSync func()) {
	d.rounds++

	// The readers leave out the pages. A load of one may read an older value through the exception
	// below, and pass it to later Gets.
	flat := slices.DeleteFunc(slices.Clone(d.pool), func(l *pooledLookup) bool { return l.Kind == pageLookup })
	reading, stopReading := context.WithCancel(d.t.Context())
	readers := d.startReaders(reading, flat)
	defer readers.Wait()
	defer stopReading()
	d.writeDuring(nil)
	d.changeScores(pickFrom(d.rand, randomTables...))

	beforeSync()
	syncedAt := d.sync()
	returnedAt := time.Now()
	stopReading()

	// An invalidation goes past a dead owner only on a member that has taken it off its ring. So
	// the exception applies only while another member still has it there.
	isDivided := d.isDivided()
	c := d.ask(d.pool, syncedAt)
	if stale := c.countStale(); isDivided && stale > 0 {
		d.excused += stale
		time.Sleep(time.Until(returnedAt.Add(unreachableFor)))
		c = d.ask(d.pool, syncedAt)
	}
	d.dying += len(d.pool) * len(d.members)
	d.findStaleReads(c)
}

func (d *differential) isDivided() bool {
	all := d.statuses()
	return slices.ContainsFunc(all, func(s MemberStatus) bool { return s.RingHash != all[0].RingHash })
}
