// Package timeline records a run: the outcome of each Get, and what the nodes report about
// themselves. It also prints what happens.
package timeline

import (
	"fmt"
	"io"
	"slices"
	"sync"
	"time"
)

// Outcome is how a Get ended.
type Outcome uint8

// Outcomes of a Get.
const (
	Served Outcome = iota
	Wrong          // the value cannot be true
	Failed
	Lost // excused: the node was killed or stopped meanwhile, or the origin was down

	// These are no errors if the origin is overloaded on purpose.
	Refused  // the node has replied that it is overloaded
	TimedOut // the caller has stopped waiting
)

// get is one Get. Its start is relative to the timeline's.
type get struct {
	start, took time.Duration
	outcome     Outcome
}

// Sample is what a node reported at one time, and what the kernel reports about its process.
type Sample struct {
	At         time.Duration // since the start of the timeline
	Node       string
	Members    int
	Goroutines int
	Files      int   // open file descriptors
	Heap       int64 // bytes in use
	Resident   int64 // bytes
}

// maxComplaints limits the printed failures of each kind. The others are only counted.
const maxComplaints = 50

// Timeline is safe for concurrent use.
type Timeline struct {
	start time.Time

	mu         sync.Mutex // guards the fields below, and writes to out
	out        io.Writer
	gets       []get
	lookups    []lookup
	samples    []Sample
	complaints map[string]int // by format
}

// Start returns a timeline that begins now, and prints to out.
func Start(out io.Writer) *Timeline { return &Timeline{start: time.Now(), out: out} }

// Now returns the time since the start.
func (t *Timeline) Now() time.Duration { return time.Since(t.start) }

// Event prints what happens now, and returns the time.
func (t *Timeline) Event(format string, args ...any) time.Duration {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.printLocked(format, args...)
}

// Complain prints a failure, unless there were too many with the same format. Expected failures,
// such as rejected writes, must not hide a stale read.
func (t *Timeline) Complain(format string, args ...any) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.complaints == nil {
		t.complaints = make(map[string]int)
	}
	t.complaints[format]++
	if t.complaints[format] <= maxComplaints {
		t.printLocked(format, args...)
	}
}

func (t *Timeline) printLocked(format string, args ...any) time.Duration {
	now := t.Now()
	fmt.Fprintf(t.out, "  %6.1fs %s\n", now.Seconds(), fmt.Sprintf(format, args...))
	return now
}

// AddGet records a Get that has ended now.
func (t *Timeline) AddGet(began time.Time, o Outcome) {
	g := get{start: began.Sub(t.start), took: time.Since(began), outcome: o}
	t.mu.Lock()
	defer t.mu.Unlock()
	t.gets = append(t.gets, g)
}

// AddSample records what a node reports now.
func (t *Timeline) AddSample(s Sample) {
	s.At = t.Now()
	t.mu.Lock()
	defer t.mu.Unlock()
	t.samples = append(t.samples, s)
}

// Samples returns what the nodes have reported since a time.
func (t *Timeline) Samples(since time.Duration) []Sample {
	t.mu.Lock()
	defer t.mu.Unlock()
	i := slices.IndexFunc(t.samples, func(s Sample) bool { return s.At >= since })
	if i < 0 {
		return nil
	}
	return slices.Clone(t.samples[i:])
}

// Summary counts Gets by outcome. P50, P99 and Longest are of the Gets that were served.
type Summary struct {
	Gets    int           `json:"gets"`
	Errors  int           `json:"errors"`
	Wrong   int           `json:"wrong"`
	Lost    int           `json:"lost"`
	P50     time.Duration `json:"p50"`
	P99     time.Duration `json:"p99"`
	Longest time.Duration `json:"longest"`

	TimedOut   int           `json:"timedOut,omitempty"`
	Refused    int           `json:"refused,omitempty"`
	RefusedP50 time.Duration `json:"refusedP50,omitempty"`
	RefusedP99 time.Duration `json:"refusedP99,omitempty"`
}

// Summary returns the summary of the Gets that began at from or later, and before to.
func (t *Timeline) Summary(from, to time.Duration) Summary {
	t.mu.Lock()
	defer t.mu.Unlock()
	var s Summary
	var served, refused []time.Duration
	for _, g := range t.gets {
		if g.start < from || g.start >= to {
			continue
		}
		s.Gets++
		switch g.outcome {
		case Served:
			served = append(served, g.took)
		case Wrong:
			s.Wrong++
		case Failed:
			s.Errors++
		case Lost:
			s.Lost++
		case Refused:
			refused = append(refused, g.took)
		case TimedOut:
			s.TimedOut++
		}
	}
	slices.Sort(served)
	s.P50, s.P99, s.Longest = quantile(served, 0.5), quantile(served, 0.99), quantile(served, 1)
	slices.Sort(refused)
	s.Refused, s.RefusedP50, s.RefusedP99 = len(refused), quantile(refused, 0.5), quantile(refused, 0.99)
	return s
}

// quantile returns the q-quantile of sorted durations, or 0 if there are none.
func quantile(sorted []time.Duration, q float64) time.Duration {
	if len(sorted) == 0 {
		return 0
	}
	return sorted[min(int(q*float64(len(sorted))), len(sorted)-1)]
}
