package metrics

import (
	"maps"
	"slices"

	"github.com/p2pcache/p2pcache/internal/hook"
	"github.com/p2pcache/p2pcache/node"
)

// sources are all sources of a Get, and failureCauses all causes of a failed one. Each has its
// series from the start, so that a rate begins at zero.
var (
	sources = [...]node.Source{
		node.SourceLocal, node.SourceHot, node.SourcePeer, node.SourceOrigin, node.SourceStale,
	}
	failureCauses = [...]node.FailureCause{
		node.FailureOrigin, node.FailureOverloaded, node.FailureUnavailable, node.FailureBehind,
		node.FailureTooLarge, node.FailureCanceled, node.FailureOther,
	}
)

// manyGroups is the number of groups above which empty histograms are left out. They would be six
// of seven series of an unused group.
const manyGroups = 100

func (m *reporter) groups(all []node.GroupStats) {
	m.distinctInput, m.omitsEmpty = true, len(all) > manyGroups
	for _, report := range groupMetrics {
		for i := range all {
			report(m, &all[i])
		}
	}
	m.distinctInput = false
}

// groupMetrics each report one metric of a group.
var groupMetrics = [...]func(*reporter, *node.GroupStats){
	func(m *reporter, g *node.GroupStats) {
		for _, source := range sources {
			m.counter(getsTotal, g.Gets[source], g.Name, string(source))
		}
	},
	func(m *reporter, g *node.GroupStats) {
		for _, cause := range failureCauses {
			m.counter(getErrorsTotal, g.FailedGets[cause], g.Name, string(cause))
		}
	},
	func(m *reporter, g *node.GroupStats) {
		for _, source := range sources {
			m.histogram(getSeconds, g.GetSeconds[source], g.Name, string(source))
		}
	},
	func(m *reporter, g *node.GroupStats) {
		m.counter(peerGetsTotal, g.Gets[node.SourcePeer]-g.PeerLoads, g.Name, "held")
		m.counter(peerGetsTotal, g.PeerLoads, g.Name, "loaded")
	},
	func(m *reporter, g *node.GroupStats) {
		for _, cause := range slices.Sorted(maps.Keys(g.Misses)) {
			m.counter(memoMissesTotal, g.Misses[cause], g.Name, string(cause))
		}
	},
	func(m *reporter, g *node.GroupStats) {
		if d := hook.Of(g).Downloads; d != nil {
			m.counter(downloadBytesTotal, d.Bytes, g.Name)
		}
	},
	func(m *reporter, g *node.GroupStats) {
		if d := hook.Of(g).Downloads; d != nil {
			m.counter(downloadErrorsTotal, d.Failures, g.Name)
		}
	},
	func(m *reporter, g *node.GroupStats) { m.counter(unavailableGetsTotal, g.UnavailableGets, g.Name) },
	func(m *reporter, g *node.GroupStats) { m.counter(servedTotal, g.Served, g.Name) },
	func(m *reporter, g *node.GroupStats) {
		for _, r := range g.PeerRequests {
			m.counter(peerRequestsTotal, r.Count, g.Name, r.Peer, r.Code)
		}
	},

	func(m *reporter, g *node.GroupStats) { m.counter(originLoadsTotal, g.OriginLoads, g.Name) },
	func(m *reporter, g *node.GroupStats) { m.counter(originErrorsTotal, g.OriginErrors, g.Name) },
	func(m *reporter, g *node.GroupStats) { m.flag(originBroken, g.OriginBroken, g.Name) },
	func(m *reporter, g *node.GroupStats) { m.counter(delegatedLoadsTotal, g.DelegatedLoads, g.Name) },
	func(m *reporter, g *node.GroupStats) { m.histogram(originLoadSeconds, g.OriginLoadSeconds, g.Name) },

	func(m *reporter, g *node.GroupStats) {
		m.gauge(cacheBytes, float64(g.Owned.Bytes), g.Name, "owned")
		m.gauge(cacheBytes, float64(g.Hot.Bytes), g.Name, "hot")
	},
	func(m *reporter, g *node.GroupStats) {
		m.gauge(cacheEntries, float64(g.Owned.Entries), g.Name, "owned")
		m.gauge(cacheEntries, float64(g.Hot.Entries), g.Name, "hot")
	},
	func(m *reporter, g *node.GroupStats) { m.gauge(cacheMaxBytes, float64(g.MaxBytes), g.Name) },
	func(m *reporter, g *node.GroupStats) { m.counter(evictionsTotal, g.Evictions, g.Name) },
	func(m *reporter, g *node.GroupStats) {
		if g.Snapshot.State != "" {
			m.gauge(snapshotState, 1, g.Name, string(g.Snapshot.State))
		}
	},

	func(m *reporter, g *node.GroupStats) { m.counter(writesTotal, g.Writes, g.Name) },
	func(m *reporter, g *node.GroupStats) { m.counter(writeErrorsTotal, g.WriteErrors, g.Name) },
	func(m *reporter, g *node.GroupStats) { m.histogram(writeSeconds, g.WriteSeconds, g.Name) },
	func(m *reporter, g *node.GroupStats) { m.counter(revocationsTotal, g.Revocations, g.Name) },
	func(m *reporter, g *node.GroupStats) { m.counter(leaseWaitsTotal, g.LeaseWaits, g.Name) },
	func(m *reporter, g *node.GroupStats) { m.gauge(pendingRemovals, float64(g.PendingRemovals), g.Name) },
	func(m *reporter, g *node.GroupStats) { m.counter(abandonedRemovalsTotal, g.AbandonedRemovals, g.Name) },
}
