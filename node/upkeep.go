package node

import (
	"context"
	"time"

	"github.com/p2pcache/p2pcache/internal/hook"
	"github.com/p2pcache/p2pcache/node/internal/meter"
	"github.com/p2pcache/p2pcache/node/internal/task"
)

const (
	// sweepEvery is how often the memory of expired entries is freed.
	sweepEvery = 10 * time.Second

	// The problems are checked every second. A check that is expensive, as with thousands of groups,
	// takes at most 1/checkShare of the time, but happens at least once for each sweep.
	checkShare = 1000
)

// upkeep does the periodic work of a node until ctx ends. One goroutine does it all, because waking
// up is most of what an idle member costs.
func (n *Node) upkeep(ctx context.Context) {
	nextSweep := time.Now().Add(sweepEvery)
	var nextCheck time.Time
	var drain []Problem // it reads the size of each group, which is too much for each check
	for task.Sleep(ctx, meter.RelaxEvery) {
		groups := n.groups.allWithLocal()
		for _, g := range groups {
			g.relaxSampling()
		}
		if !time.Now().Before(nextSweep) {
			for _, g := range groups {
				g.sweep()
			}
			n.peers.CloseIdle()
			drain = n.drainProblems()
			nextSweep = time.Now().Add(sweepEvery)
			nextCheck = time.Time{}
		}
		began := time.Now()
		if began.Before(nextCheck) || n.isLeaving.Load() { // it then stops listing some that it still has
			continue
		}
		n.problemLog.note(n.checkProblems(groups, drain), began)
		nextCheck = began.Add(checkShare * time.Since(began))
	}
}

// relaxSampling raises the sampling rate of a group with few Gets.
func (g *Group) relaxSampling() {
	g.meter.Relax()
	if g.downloads != nil {
		g.downloads.Gets.Relax()
	}
}

// sweep frees the memory of the group's expired entries.
func (g *Group) sweep() {
	g.store.RemoveExpired()
	g.leases.RemoveExpired()
	if g.options.Own != nil {
		g.options.Own.RemoveExpired()
	}
}

// checkProblems returns all problems, without the statistics that they do not need.
func (n *Node) checkProblems(groups []*Group, drain []Problem) []Problem {
	s := n.memberStats(n.peers.View())
	s.Problems = append(s.Problems, drain...)
	hook.Edit(&s).CutLinks = n.cutLinks()
	n.statsSources.addTo(&s)
	for _, g := range groups {
		if zones := g.smallZones(); zones != nil {
			stats := GroupStats{Name: g.name}
			hook.Edit(&stats).SmallZones = zones
			s.Groups = append(s.Groups, stats)
		}
	}
	return n.allProblems(&s, groups)
}
