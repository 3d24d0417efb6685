//go:build unix

package differential_test

import (
	"fmt"
	"slices"
	"time"
)

// deskLookup is a lookup of the help desk, with what the test knows of its value.
type deskLookup struct {
	pooledLookup
	query    deskQuery
	argument deskArgument

	// settledAt is a time from which only a later write is a reason for a load. It is zero after a
	// write that may have invalidated the value, because each member may repeat that.
	settledAt time.Time
}

// loadedAt returns when the part of an answer that belongs to the lookup's tenant was last loaded.
func (l *deskLookup) loadedAt(a Answer) time.Time {
	if l.Kind != batchLookup {
		return a.LoadedAt
	}
	var own Answer
	for i, v := range a.Values {
		if tenantOf(i+1) == l.argument.tenant {
			own.add(v)
		}
	}
	return own.LoadedAt
}

// deskRun compares some lookups after each of a series of commits. Nothing else commits meanwhile,
// so no other invalidation hides a missing one.
type deskRun struct {
	*differential
	lookups []*deskLookup

	// After the last commit:
	lastHealth []memberHealth
	lastResets uint64
}

// startDeskRun loads the values of some queries, with each of their arguments.
func (d *differential) startDeskRun(queries []deskQuery) *deskRun {
	r := &deskRun{differential: d}
	for _, q := range queries {
		for i, argument := range deskArguments {
			if argument.key == q.key {
				r.lookups = append(r.lookups, &deskLookup{pooledLookup: pooledLookup{Lookup: q.lookup(i)}, query: q, argument: argument})
			}
		}
	}
	d.rounds++
	d.awaitAgreement()
	d.syncAll()
	r.compare(r.lookups)
	d.syncAll()
	r.lastHealth = d.health()
	r.lastResets, _ = d.resets()
	return r
}

func (r *deskRun) compare(lookups []*deskLookup) comparison {
	var pooled []*pooledLookup
	for _, l := range lookups {
		pooled = append(pooled, &l.pooledLookup)
	}
	c := r.ask(pooled, r.sync())
	r.findStaleReads(c)
	return c
}

// apply commits a write, and compares the lookups that read its table, or all if it risks a reset.
func (r *deskRun) apply(w deskWrite) {
	if len(r.findings) > 0 {
		return
	}
	sql := writerSettings(r.rand) + w.sql
	r.commit(sql)
	lookups := slices.DeleteFunc(slices.Clone(r.lookups), func(l *deskLookup) bool {
		return !w.risksReset && !l.query.names(w.table.name)
	})
	c := r.compare(lookups)
	r.syncAll()
	if r.staysHealthy() {
		r.findNeedlessLoads(w, lookups, c)
	}
	if len(r.findings) > 0 {
		r.t.Logf("the last commit was: %s", sql)
	}
}

// staysHealthy reports whether the machine has caused no fault since the last call.
func (r *deskRun) staysHealthy() bool {
	health := r.health()
	resets, reason := r.resets()
	isHealthy := slices.Equal(health, r.lastHealth)
	if isHealthy && resets != r.lastResets {
		r.report("needless reset", r.members[0], reason)
	}
	if !isHealthy {
		for _, l := range r.lookups {
			l.settledAt = time.Time{}
		}
	}
	r.lastHealth = health
	r.lastResets = resets
	return isHealthy
}

// resets returns the count of all members, and the reason for the latest.
func (d *differential) resets() (count uint64, reason string) {
	var latest time.Time
	for _, s := range d.statuses() {
		count += s.Following.Resets
		if s.Following.LastResetAt.After(latest) {
			latest = s.Following.LastResetAt
			reason = s.Following.LastReset
		}
	}
	return count, reason
}

func (r *deskRun) findNeedlessLoads(w deskWrite, lookups []*deskLookup, c comparison) {
	for i, l := range lookups {
		if w.mayInvalidate(l) {
			l.settledAt = time.Time{}
			continue
		}
		settledAt := l.settledAt
		l.settledAt = time.Now()
		if settledAt.IsZero() {
			continue
		}
		for j, m := range r.members {
			r.unchanged++
			if l.loadedAt(c.served[j][i]).After(settledAt) {
				r.reloaded++
				r.report("needless load", m, fmt.Sprintf("%s\nfor tenant %d, after %s", l.Lookup, l.argument.tenant, w.sql))
			}
		}
	}
}

// changeDesk commits small writes under the queries of each kind. The first cycle of faults has
// only a few of both.
func (d *differential) changeDesk() {
	kinds := [][]deskQuery{joinQueries, columnQueries(), keyQueries()}
	if !d.isFirstCycle {
		for _, queries := range kinds {
			d.startDeskRun(queries).applyRandomWrites(50)
		}
		return
	}
	var sample []deskQuery
	for _, queries := range kinds {
		for _, i := range d.rand.Perm(len(queries))[:4] {
			sample = append(sample, queries[i])
		}
	}
	d.startDeskRun(sample).applyRandomWrites(20)
}

// applyRandomWrites has a migration among each 20 writes, and a change that is pruned at once.
func (r *deskRun) applyRandomWrites(count int) {
	for i := range count {
		g := newDeskGrammar(r.rand, pickFrom(r.rand, r.lookups...))
		switch i % 20 {
		case 5:
			r.apply(pruned(g.write()))
		case 10:
			r.apply(g.migration(r.alterations))
			r.alterations++
		}
		r.apply(g.write())
	}
}

// updateInBulk updates many rows of one tenant.
func (d *differential) updateInBulk() {
	r := d.startDeskRun(bulkQueries)
	g := deskGrammar{rand: d.rand, table: deskTableNamed("visits"), tenant: 1}
	for _, size := range bulkSizes {
		r.apply(g.update("rank = rank", g.firstRows(1))) // lets the values settle
		r.apply(bulkUpdate(d.rand, size))
	}
}
