// Package summary adds up the counters of a cluster's members, either in total or as rates between
// two moments.
package summary

import (
	"time"

	"github.com/p2pcache/p2pcache/internal/pages"
	"github.com/p2pcache/p2pcache/node"
)

// Line is the summary of one member or of all members.
type Line struct {
	Member string `json:"member"`

	// State is "serving", "draining", "unreached", "silent", "no-quorum", or the reason why the
	// member is not ready.
	State string `json:"state,omitempty"`

	Share float64 `json:"share"`

	// Seconds is the time in which the numbers below were counted. If zero, they were counted since
	// the start of each member.
	Seconds float64 `json:"seconds"`

	// Totals, or rates in a second if Seconds is not 0.
	Gets      float64 `json:"gets"`
	Served    float64 `json:"served"`
	Loads     float64 `json:"loads"`
	Errors    float64 `json:"errors"`
	Evictions float64 `json:"evictions"`

	// FailedGets is the part of Gets that returned an error. Errors are failed loads.
	FailedGets float64 `json:"failed_gets"`

	// These are totals or rates, too. WriteErrors are the writes whose outcome is unknown.
	Writes      float64 `json:"writes"`
	WriteErrors float64 `json:"write_errors"`
	Revocations float64 `json:"revocations"`
	LeaseWaits  float64 `json:"lease_waits"`

	// HitRatio is the part of the Gets that succeeded without a load, from 0 to 1. It is negative
	// if there were no Gets.
	HitRatio float64 `json:"hit_ratio"`

	// Durations of Gets, or 0 if there were none.
	P50 time.Duration `json:"p50_ns"`
	P99 time.Duration `json:"p99_ns"`

	// Durations of writes, or 0 if there were none.
	WriteP50 time.Duration `json:"write_p50_ns"`
	WriteP99 time.Duration `json:"write_p99_ns"`

	Entries  int    `json:"entries"`
	Bytes    int64  `json:"bytes"`
	MaxBytes int64  `json:"max_bytes"`
	Memory   uint64 `json:"memory_bytes"`
}

// sum is the data of a Line before its quantiles are computed.
type sum struct {
	gets, hits, served, loads, errors, evictions uint64
	times                                        pages.Histogram
	entries                                      int
	bytes, maxBytes                              int64
	writes                                       writeSum
	failedGets                                   uint64
}

// writeSum is the part of a sum that is about writes.
type writeSum struct {
	count, errors, revocations, leaseWaits uint64
	times                                  pages.Histogram
}

// Of returns a line for each member and one for the whole cluster. They cover one group, or all
// groups if group is "". If before is nil, they have totals since the start of each member.
// Otherwise they have rates since before.
func Of(now, before *pages.Cluster, group string) (members []Line, all Line) {
	was := map[string]pages.Stats{}
	seconds := 0.0
	if before != nil {
		seconds = float64(now.UnixMilli-before.UnixMilli) / 1e3
		for _, m := range before.Members {
			if m.Stats != nil {
				was[m.Name] = *m.Stats
			}
		}
	}
	all = Line{Member: "all", Share: 1, Seconds: seconds}
	var total sum
	var bounds []float64
	for _, m := range now.Members {
		line := Line{Member: m.Name, State: stateOf(m), Share: m.Share, HitRatio: -1, Seconds: seconds}
		if m.Stats != nil {
			bounds = m.Stats.BucketSeconds
			s := sumOf(*m.Stats, group)
			if before, ok := was[m.Name]; ok && before.UptimeSeconds <= m.Stats.UptimeSeconds {
				s = s.minus(sumOf(before, group))
			} else if seconds > 0 {
				s = s.minus(s) // the member is new, so its rates are not known yet
			}
			line.fill(s, bounds)
			line.Memory = m.Stats.MemoryBytes
			total = total.plus(s)
		}
		all.Memory += line.Memory
		members = append(members, line)
	}
	all.fill(total, bounds)
	return members, all
}

func stateOf(m pages.MemberStats) string {
	switch {
	case m.Unreached:
		return "unreached"
	case m.Draining:
		return "draining"
	case m.Stats == nil:
		return "silent"
	case m.Stats.State != "ready":
		return m.Stats.State
	case m.Stats.NoQuorum:
		return "no-quorum"
	}
	return "serving"
}

func sumOf(s pages.Stats, group string) (total sum) {
	for _, g := range s.Groups {
		if group != "" && g.Name != group {
			continue
		}
		one := sum{
			served: g.Served, loads: g.OriginLoads, errors: g.OriginErrors, evictions: g.Evictions,
			entries: g.Owned.Entries + g.Hot.Entries, bytes: g.Owned.Bytes + g.Hot.Bytes, maxBytes: g.MaxBytes,
			writes: writeSum{g.Writes, g.WriteErrors, g.Revocations, g.LeaseWaits, g.WriteSeconds},
		}
		one.hits, one.gets = g.Hits()
		one.failedGets = g.Failures()
		for _, source := range []node.Source{node.SourceLocal, node.SourceHot, node.SourcePeer, node.SourceOrigin, node.SourceStale} {
			one.times = one.times.Plus(g.GetSeconds[source])
		}
		total = total.plus(one)
	}
	return total
}

func (s sum) plus(o sum) sum {
	return sum{
		s.gets + o.gets, s.hits + o.hits, s.served + o.served, s.loads + o.loads, s.errors + o.errors, s.evictions + o.evictions,
		s.times.Plus(o.times), s.entries + o.entries, s.bytes + o.bytes, s.maxBytes + o.maxBytes,
		s.writes.plus(o.writes), s.failedGets + o.failedGets,
	}
}

// minus subtracts the counters in o. Entries and sizes stay as they are now.
func (s sum) minus(o sum) sum {
	return sum{
		difference(s.gets, o.gets), difference(s.hits, o.hits), difference(s.served, o.served), difference(s.loads, o.loads),
		difference(s.errors, o.errors), difference(s.evictions, o.evictions),
		s.times.Minus(o.times), s.entries, s.bytes, s.maxBytes, s.writes.minus(o.writes), difference(s.failedGets, o.failedGets),
	}
}

func (w writeSum) plus(o writeSum) writeSum {
	return writeSum{
		w.count + o.count, w.errors + o.errors,
		w.revocations + o.revocations, w.leaseWaits + o.leaseWaits,
		w.times.Plus(o.times),
	}
}

func (w writeSum) minus(o writeSum) writeSum {
	return writeSum{
		difference(w.count, o.count), difference(w.errors, o.errors),
		difference(w.revocations, o.revocations), difference(w.leaseWaits, o.leaseWaits),
		w.times.Minus(o.times),
	}
}

func difference(a, b uint64) uint64 {
	return a - min(a, b)
}

func (l *Line) fill(s sum, bounds []float64) {
	per := 1.0
	if l.Seconds > 0 {
		per = l.Seconds
	}
	l.Gets, l.Served, l.Loads = float64(s.gets)/per, float64(s.served)/per, float64(s.loads)/per
	l.Errors, l.Evictions = float64(s.errors)/per, float64(s.evictions)/per
	l.FailedGets = float64(s.failedGets) / per
	l.HitRatio = -1
	if s.gets > 0 {
		l.HitRatio = float64(s.hits) / float64(s.gets)
	}
	l.P50, l.P99 = quantile(s.times, 0.5, bounds), quantile(s.times, 0.99, bounds)
	l.Entries, l.Bytes, l.MaxBytes = s.entries, s.bytes, s.maxBytes

	w := s.writes
	l.Writes, l.WriteErrors = float64(w.count)/per, float64(w.errors)/per
	l.Revocations, l.LeaseWaits = float64(w.revocations)/per, float64(w.leaseWaits)/per
	l.WriteP50, l.WriteP99 = quantile(w.times, 0.5, bounds), quantile(w.times, 0.99, bounds)
}

func quantile(h pages.Histogram, q float64, bounds []float64) time.Duration {
	return time.Duration(h.Quantile(q, bounds) * float64(time.Second))
}
