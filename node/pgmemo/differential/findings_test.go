//go:build unix

package differential_test

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/p2pcache/p2pcache/node/pgmemo/internal/dbtest"
)

// comparison has the answers to some lookups after a Sync. Nothing commits while it is made.
type comparison struct {
	lookups  []*pooledLookup
	syncedAt time.Time  // when Sync was called
	served   [][]Answer // by member and lookup
	truth    [][]Answer // likewise; it differs between members only for a batchLookup
}

// ask asks the members first, because any delay after Sync would let a later poll catch up.
func (d *differential) ask(lookups []*pooledLookup, syncedAt time.Time) comparison {
	c := comparison{lookups: lookups, syncedAt: syncedAt, served: make([][]Answer, len(d.members))}
	errs := make([]error, len(d.members))
	var asking sync.WaitGroup
	for i, m := range d.members {
		asking.Go(func() { c.served[i], errs[i] = d.answerAll(lookups, m.get) })
	}
	asking.Wait()
	dbtest.Check(d.t, errors.Join(errs...))

	source := sqlSource(d.direct.Query).uncached()
	askDatabase := func(l Lookup) (Answer, error) {
		if l.Kind == batchLookup { // see below
			return Answer{}, nil
		}
		return source.answer(d.t.Context(), l)
	}
	truth := dbtest.Must(d.answerAll(lookups, askDatabase))(d.t)
	batches := make(map[string]map[batchKey]BatchValue)
	for _, served := range c.served {
		own := slices.Clone(truth)
		for i, l := range lookups {
			if l.Kind == batchLookup {
				own[i] = d.repeatBatches(l.Seeds, served[i], batches)
			}
		}
		c.truth = append(c.truth, own)
	}
	return c
}

// answerAll returns the answers in the order of the lookups.
func (d *differential) answerAll(lookups []*pooledLookup, ask func(Lookup) (Answer, error)) ([]Answer, error) {
	answers := make([]Answer, len(lookups))
	for i, l := range lookups {
		err := d.retry(func() (err error) {
			answers[i], err = ask(l.Lookup)
			return err
		})
		if err != nil {
			return nil, fmt.Errorf("%s: %w", l.Lookup, err)
		}
	}
	return answers, nil
}

func (d *differential) findStaleReads(c comparison) {
	for i, l := range c.lookups {
		for j, m := range d.members {
			got, want := c.served[j][i], c.truth[j][i]
			d.comparisons++
			if !got.LoadedAt.IsZero() && got.LoadedAt.Before(c.syncedAt) {
				d.cached++
			}
			if l.last != nil && l.last.Text != want.Text {
				d.changed++
			}
			if got.Text != want.Text {
				d.stale++
				d.report("stale read", m, fmt.Sprintf("%s\ngot  %.1000s\nwant %.1000s\nloaded %v before Sync",
					l.Lookup, got.Text, want.Text, c.syncedAt.Sub(got.LoadedAt)))
			}
		}
		l.last = &c.truth[0][i]
	}
}

func (d *differential) report(kind string, m *memberProcess, details string) {
	const maxFindings = 5 // one cause mostly has many
	if len(d.findings) < maxFindings {
		d.findings = append(d.findings, fmt.Sprintf("%s in round %d: %s\nthe member has %+v", kind, d.rounds, details, m.status(d.t)))
	}
}

// reloadRule says which values must not be loaded again.
//
// Each member may invalidate a commit, however late. So a round ends with a Sync on all members,
// after which none repeats the round's invalidations. A value that was served in one round must
// then stay cached in the next, unless one of the two has changed its tables or has had a fault.
type reloadRule struct {
	untracked tableSet // the tables that lack triggers

	// Of the last round:
	wasQuiet bool // it had no fault
	changed  tableSet
	endedAt  time.Time
	health   []memberHealth
}

// memberHealth changes with the faults that a busy machine causes.
type memberHealth struct{ ring, timeouts uint64 }

// noteFault is for the faults that happen between two rounds. It makes the next one not quiet.
func (r *reloadRule) noteFault() { r.health = nil }

// findReloads ends a round. Its readers and writers must have stopped.
func (d *differential) findReloads(c comparison, hadFault bool) {
	last := d.reloads
	d.syncAll()
	d.reloads.endedAt = time.Now()
	d.reloads.changed = d.takeChanged(hadFault)
	d.reloads.health = d.health()
	d.reloads.wasQuiet = !hadFault && slices.Equal(d.reloads.health, last.health)
	if !last.wasQuiet || !d.reloads.wasQuiet {
		return
	}
	for i, l := range c.lookups {
		tables := l.tables()
		isNew := l.firstRound == d.rounds
		if isNew || tables.overlaps(last.changed) || tables.overlaps(d.reloads.changed) {
			continue
		}
		for j, m := range d.members {
			d.unchanged++
			if c.served[j][i].LoadedAt.After(last.endedAt) {
				d.reloaded++
				d.report("needless load", m, fmt.Sprintf("%s\nthe last two rounds have changed only %v and %v",
					l.Lookup, last.changed, d.reloads.changed))
			}
		}
	}
}

// findResets checks that a write causes no reset in a cluster that has just formed. The reload rule
// would reveal resets too, but so many can slow the Gets of a round for minutes.
func (d *differential) findResets() {
	d.awaitAgreement()
	d.syncAll()
	before := d.statuses()
	d.changeScores(usersTable)
	d.syncAll()
	for i, after := range d.statuses() {
		if after.Following.Resets != before[i].Following.Resets {
			d.report("needless reset", d.members[i], after.Following.LastReset)
		}
	}
}

// syncAll takes the members in turn, so that they need not repeat each other's invalidations.
func (d *differential) syncAll() {
	for _, i := range d.rand.Perm(len(d.members)) {
		dbtest.Check(d.t, d.members[i].sync())
	}
}

// takeChanged returns the tables that may have changed since the last call.
func (d *differential) takeChanged(hadFault bool) tableSet {
	changed := tableSet{}
	maps.Copy(changed, d.reloads.untracked)
	for _, w := range d.writers {
		maps.Copy(changed, w.takeChanged())
		if hadFault {
			w.noteRestart()
		}
	}
	return changed
}

func (d *differential) health() (all []memberHealth) {
	for _, s := range d.statuses() {
		all = append(all, memberHealth{ring: s.RingHash, timeouts: s.Timeouts})
	}
	return all
}
