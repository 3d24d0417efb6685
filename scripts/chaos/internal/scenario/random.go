//go:build linux

package scenario

import (
	"errors"
	"math/rand/v2"
	"net/http"
	"slices"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/p2pcache/p2pcache/scripts/chaos/internal/cluster"
	"github.com/p2pcache/p2pcache/scripts/chaos/internal/timeline"
)

const (
	// Limits of the time between two faults, and of the length of a fault.
	minPause, maxPause = time.Second, 4 * time.Second
	minFault, maxFault = 200 * time.Millisecond, 6 * time.Second

	// minHealthy is the number of nodes that have no fault at any time.
	minHealthy = 2
	// randomTTL is the TTL of written values, which also limits staleness after a rejected write.
	randomTTL = 10 * time.Second
	// idleTime is how long there are no faults before the growth of a node is measured.
	idleTime = 10 * time.Second
)

func randomFaults() []Scenario {
	return []Scenario{
		{Name: "random", About: "random kills, stops, joins, drains, cuts and faults of the origin, which overlap, for --duration: no failed Gets while the origin is up; no wrong value; all keys served in the end; no member leaks memory, goroutines or file descriptors",
			machines: true, writes: 40, share: 25, ttl: randomTTL, maxStop: maxFault, after: time.Minute, run: random},
	}
}

// plannedFault is a fault that only depends on the seed.
type plannedFault struct {
	at, length time.Duration
	kind       string
	node, peer int // random numbers, which choose among the nodes that are up at that time
}

var faultKinds = [...]string{"kill -9", "SIGSTOP", "SIGTERM", "join", "cut", "one-way cut", "slow", "failing"}

// planFaults returns the faults of a run.
func planFaults(random *rand.Rand, length time.Duration) (plan []plannedFault) {
	for at := time.Duration(0); at < length; at += randomDuration(random, minPause, maxPause) {
		plan = append(plan, plannedFault{
			at: at, length: randomDuration(random, minFault, maxFault), kind: faultKinds[random.IntN(len(faultKinds))],
			node: random.IntN(1 << 16), peer: random.IntN(1 << 16),
		})
	}
	return plan
}

func random(r *Run) error {
	m := &mixture{Run: r, extra: r.cluster.Add(), faulty: map[string]bool{}}
	r.fault("random faults")
	for _, f := range planFaults(r.random, r.Duration) {
		if r.sleep(r.faultAt + f.at - r.timeline.Now()); r.ctx.Err() != nil {
			break
		}
		m.begin(f)
	}
	if err := m.faults.Wait(); err != nil {
		return err
	}
	if err := r.agree(15 * time.Second); err != nil {
		return err
	}
	r.sleep(idleTime)
	r.checkGrowth()
	r.allServed()
	r.note("faults", float64(m.count))
	return r.ctx.Err()
}

// mixture runs faults that overlap. The first node is never restarted, so that leaks show in it.
type mixture struct {
	*Run
	extra  *cluster.Node // joins and leaves
	faults errgroup.Group
	count  int // of faults so far

	mu     sync.Mutex      // guards faulty
	faulty map[string]bool // names of nodes, or "origin"
}

// begin starts a fault in the background, unless it is not possible now.
func (m *mixture) begin(f plannedFault) {
	target, run := "origin", m.originFault
	if f.kind != "slow" && f.kind != "failing" {
		n := m.choose(f)
		if n == nil {
			return
		}
		target, run = n.Name, func(f plannedFault) error { return m.nodeFault(n, f) }
	}
	if m.setFaulty(target, true) {
		return
	}
	m.count++
	m.fault("%s %s for %v", f.kind, target, f.length.Round(100*time.Millisecond))
	m.faults.Go(func() error {
		defer m.setFaulty(target, false)
		return run(f)
	})
}

// setFaulty records whether a node or the origin has a fault, and returns whether it had one.
func (m *mixture) setFaulty(target string, faulty bool) (before bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	before, m.faulty[target] = m.faulty[target], faulty
	return before
}

// choose returns the node for a fault, or nil if too few nodes are healthy.
func (m *mixture) choose(f plannedFault) *cluster.Node {
	if f.kind == "join" {
		return m.extra
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	restarts := f.kind == "kill -9" || f.kind == "SIGTERM"
	healthy := slices.DeleteFunc(m.cluster.Up(), func(n *cluster.Node) bool {
		return m.faulty[n.Name] || restarts && n == m.cluster.Nodes()[0]
	})
	if len(healthy) <= minHealthy {
		return nil
	}
	return healthy[f.node%len(healthy)]
}

// nodeFault starts a fault of a node, and ends it.
func (m *mixture) nodeFault(n *cluster.Node, f plannedFault) error {
	switch f.kind {
	case "SIGSTOP":
		n.Stop()
		m.sleep(f.length)
		n.Continue()
		return nil
	case "join":
		if err := m.start(n); err != nil {
			return err
		}
		m.sleep(f.length)
		return n.Terminate()
	case "cut", "one-way cut":
		others := slices.DeleteFunc(m.cluster.Up(), func(other *cluster.Node) bool { return other == n })
		return m.cut(f.length, func(do func(from, to int) error) error {
			if f.kind == "cut" {
				return eachLink([]*cluster.Node{n}, others, do)
			}
			return do(n.Machine(), others[f.peer%len(others)].Machine())
		})
	case "kill -9":
		n.Kill()
	case "SIGTERM":
		if err := n.Terminate(); err != nil {
			return err
		}
	}
	m.sleep(f.length)
	return m.start(n)
}

// cut cuts some links for a while.
func (m *mixture) cut(length time.Duration, links func(do func(from, to int) error) error) error {
	err := links(m.net.Cut)
	m.sleep(length)
	return errors.Join(err, links(m.net.Mend))
}

// originFault starts a fault of the origin, and ends it.
func (m *mixture) originFault(f plannedFault) error {
	if f.kind == "slow" {
		m.origin.SetDelay(2 * slowOrigin)
		m.sleep(f.length)
		m.origin.SetDelay(0)
		return nil
	}
	m.load.SetOriginUp(false)
	m.origin.SetStatus(http.StatusInternalServerError)
	m.sleep(f.length)
	m.origin.SetStatus(0)
	m.load.SetOriginUp(true)
	return nil
}

// checkGrowth compares what the first node uses now with what it used in the steady state. It takes
// the smallest values, because garbage comes and goes. A few more connections are allowed.
func (r *Run) checkGrowth() {
	samples := slices.DeleteFunc(r.timeline.Samples(r.faultAt-r.Steady), func(s timeline.Sample) bool {
		return s.Node != r.cluster.Nodes()[0].Name
	})
	if len(samples) == 0 {
		r.none("members without metrics", 1)
		return
	}
	idleAt := r.timeline.Now() - idleTime
	for _, figure := range []struct {
		name  string
		of    func(timeline.Sample) int64
		limit int64
	}{
		{"goroutines", func(s timeline.Sample) int64 { return int64(s.Goroutines) }, 100},
		{"file descriptors", func(s timeline.Sample) int64 { return int64(s.Files) }, 100},
		{"heap (MiB)", func(s timeline.Sample) int64 { return s.Heap >> 20 }, 32},
		{"resident memory (MiB)", func(s timeline.Sample) int64 { return s.Resident >> 20 }, 64},
	} {
		before, now := figure.of(samples[0]), figure.of(samples[len(samples)-1])
		for _, s := range samples {
			if s.At < r.faultAt {
				before = min(before, figure.of(s))
			} else if s.At > idleAt {
				now = min(now, figure.of(s))
			}
		}
		r.atMost("growth in "+figure.name, float64(max(0, now-before)), float64(figure.limit))
	}
}
