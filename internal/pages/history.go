package pages

import (
	"encoding/json"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/p2pcache/p2pcache/internal/hook"
	"github.com/p2pcache/p2pcache/node"
)

const (
	// HistoryPath is the path of the page with the History of all members as JSON.
	HistoryPath = "/debug/history"

	// ownHistoryPath is the path of the page with the steps of a single member.
	ownHistoryPath = "/debug/history/own"

	// A node remembers historySteps steps of historyStep, which take about 70 KB.
	historyStep  = 5 * time.Second
	historySteps = 120
)

// History is the JSON document with what all members together have counted in the last ten minutes.
// It lacks what members have counted that are gone.
type History struct {
	UnixMilli   int64     `json:"unix_ms"`
	StepSeconds float64   `json:"step_seconds"`
	Steps       []Step    `json:"steps"`          // the oldest first; the last one has just ended
	Bounds      []float64 `json:"bucket_seconds"` // that of Stats
}

// Step is what was counted within one step of time, in all groups.
type Step struct {
	Local     uint64 `json:"local"`
	Hot       uint64 `json:"hot"`
	Stale     uint64 `json:"stale"`
	Peer      uint64 `json:"peer"` // with PeerLoads
	PeerLoads uint64 `json:"peer_loads"`
	Origin    uint64 `json:"origin"`

	FailedGets map[node.FailureCause]uint64 `json:"failed_gets,omitempty"`

	OriginLoads  uint64 `json:"origin_loads"`
	OriginErrors uint64 `json:"origin_errors"`

	Writes      uint64 `json:"writes"`
	WriteErrors uint64 `json:"write_errors"`
	Revocations uint64 `json:"revocations"`
	LeaseWaits  uint64 `json:"lease_waits"`

	DownloadErrors uint64 `json:"download_errors"`

	GetSeconds   []uint64 `json:"get_seconds"`   // Gets in each bucket
	WriteSeconds []uint64 `json:"write_seconds"` // writes in each bucket
}

// counters returns all counters of a step but its buckets and failed Gets.
func (s *Step) counters() [13]*uint64 {
	return [...]*uint64{
		&s.Local, &s.Hot, &s.Stale, &s.Peer, &s.PeerLoads, &s.Origin,
		&s.OriginLoads, &s.OriginErrors, &s.Writes, &s.WriteErrors, &s.Revocations, &s.LeaseWaits,
		&s.DownloadErrors,
	}
}

// add adds what another step has counted.
func (s *Step) add(other Step) {
	to, from := s.counters(), other.counters()
	for i := range to {
		*to[i] += *from[i]
	}
	s.FailedGets = plusFailures(s.FailedGets, other.FailedGets)
	s.GetSeconds = plus(s.GetSeconds, other.GetSeconds)
	s.WriteSeconds = plus(s.WriteSeconds, other.WriteSeconds)
}

// since returns what was counted since before. A counter goes down if a group was closed, and has
// then counted nothing.
func (s Step) since(before Step) Step {
	now, was := s.counters(), before.counters()
	for i := range now {
		*now[i] -= min(*now[i], *was[i])
	}
	s.FailedGets = minusFailures(s.FailedGets, before.FailedGets)
	s.GetSeconds = minus(s.GetSeconds, before.GetSeconds)
	s.WriteSeconds = minus(s.WriteSeconds, before.WriteSeconds)
	return s
}

// minusFailures returns a new map, or nil if no Get has failed since before.
func minusFailures(now, before map[node.FailureCause]uint64) map[node.FailureCause]uint64 {
	since := map[node.FailureCause]uint64{}
	for cause, n := range now {
		since[cause] = n - min(n, before[cause])
	}
	return plusFailures(since)
}

// plusDurations adds h to the buckets of a step. Most histograms of most groups are empty.
func plusDurations(buckets []uint64, h node.Histogram) []uint64 {
	if h.Count == 0 && len(buckets) > 0 {
		return buckets
	}
	return plus(buckets, histogram(h).Buckets)
}

// plus returns the sums of buckets. The result may be a itself.
func plus(a, b []uint64) []uint64 {
	if len(b) == 0 && a != nil {
		return a
	}
	return Histogram{Buckets: a}.Plus(Histogram{Buckets: b}).Buckets
}

func minus(a, b []uint64) []uint64 {
	return Histogram{Buckets: a}.Minus(Histogram{Buckets: b}).Buckets
}

// countersOf returns what the groups of a node have counted since they were made.
func countersOf(s node.Stats) (total Step) {
	for i := range s.Groups {
		g := &s.Groups[i]
		one := Step{
			Local: g.Gets[node.SourceLocal], Hot: g.Gets[node.SourceHot], Stale: g.Gets[node.SourceStale],
			Peer: g.Gets[node.SourcePeer], PeerLoads: g.PeerLoads, Origin: g.Gets[node.SourceOrigin],
			OriginLoads: g.OriginLoads, OriginErrors: g.OriginErrors, FailedGets: g.FailedGets,
			Writes: g.Writes, WriteErrors: g.WriteErrors,
			Revocations: g.Revocations, LeaseWaits: g.LeaseWaits,
		}
		if d := hook.Of(g).Downloads; d != nil {
			one.DownloadErrors = d.Failures
		}
		for _, h := range g.GetSeconds {
			total.GetSeconds = plusDurations(total.GetSeconds, h)
		}
		total.WriteSeconds = plusDurations(total.WriteSeconds, g.WriteSeconds)
		total.add(one)
	}
	return total
}

// history has the last steps of a node. The zero value has none.
type history struct {
	mu   sync.Mutex // guards following
	last Step       // the counters at the end of the last step
	all  []Step     // the oldest first; nil until the first step has begun
}

// add ends a step, and begins the next one.
func (h *history) add(stats node.Stats) {
	now := countersOf(stats)
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.all == nil {
		h.all = make([]Step, 0, historySteps)
	} else {
		if len(h.all) == historySteps {
			h.all = slices.Delete(h.all, 0, 1)
		}
		h.all = append(h.all, now.since(h.last))
	}
	h.last = now
}

// steps returns the steps so far, the oldest first.
func (h *history) steps() []Step {
	h.mu.Lock()
	defer h.mu.Unlock()
	return append([]Step{}, h.all...)
}

// serveHistory adds up the steps of all members. Steps that ended at the same time are one, give or
// take a step.
func (c *cluster) serveHistory(w http.ResponseWriter, r *http.Request) {
	n := c.shown.node
	doc := History{StepSeconds: historyStep.Seconds(), Steps: c.shown.watch.history.steps()}
	if groups := n.Stats().Groups; len(groups) > 0 {
		doc.Bounds = bounds(groups[0].OriginLoadSeconds)
	}
	var mu sync.Mutex // guards doc
	c.askMembers(r.Context(), n.Members(), ownHistoryPath, nil, func(_ int, page []byte, err error) {
		var theirs []Step
		if err != nil || json.Unmarshal(page, &theirs) != nil {
			return // this node itself, or a silent member
		}
		mu.Lock()
		defer mu.Unlock()
		doc.Steps = addSteps(doc.Steps, theirs)
	})
	doc.UnixMilli = time.Now().UnixMilli()
	writeJSON(w, doc)
}

// addSteps adds steps that ended at the same time. a and b may begin at different times.
func addSteps(a, b []Step) []Step {
	if len(b) > len(a) {
		a, b = b, a
	}
	for i := range b {
		a[len(a)-len(b)+i].add(b[i])
	}
	return a[max(0, len(a)-historySteps):]
}
