package bench

import (
	"flag"
	"fmt"
	"net/rpc"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"
)

var (
	writesFlag = flag.String("writes", "0,1,10", "percentages of writes in programs with a cache")
	keysFlag   = flag.Int("keys", 10_000, "number of keys that these programs use")
)

const (
	nearPrograms = 4
	// warmUpCalls is the number of calls for each key that all programs together make before they
	// are measured. It is no time, so that a slow system comes as close to its steady state.
	warmUpCalls = 20
)

// BenchmarkNear has four programs get and set the same keys, which all fit into each program. They
// embed a node, or use Redis through the client-side cache of rueidis.
func BenchmarkNear(b *testing.B) {
	keys := *keysFlag
	if testing.Short() {
		keys = min(keys, 1000)
	}
	for _, writes := range countsOf(b, "writes", *writesFlag, 0) {
		if writes >= 100 || keys < 1 {
			b.Fatalf("%d%% writes of %d keys leave nothing to get", writes, keys)
		}
		for _, callers := range callerCounts(b) {
			b.Run(fmt.Sprintf("writes=%d%%/callers=%d", writes, callers), func(b *testing.B) {
				compareNear(b, Workload{Keys: keys, WritePercent: writes, Callers: callers})
			})
		}
	}
}

func compareNear(b *testing.B, w Workload) {
	defer stopSystems()
	redis, _, err := startRedisServer()
	if err != nil {
		b.Fatal(err)
	}
	ours, theirs := startPrograms(b, nodeProgram, ""), startPrograms(b, rueidisProgram, redis)
	ours.warmUp(w)
	theirs.warmUp(w)
	oursBefore, theirsBefore := ours.counts(), theirs.counts()
	for range turns() {
		ours.run(w)
		theirs.run(w)
	}
	reportFor(b, p2pcache, ours.figuresSince(oursBefore))
	reportFor(b, "rueidis", theirs.figuresSince(theirsBefore))
}

// programs are the processes that use one system. Each serves a Program.
type programs struct {
	b    *testing.B
	all  []*rpc.Client
	took time.Duration // in the turns so far
}

// startPrograms starts programs of a kind. Each is given the address that the previous one prints.
func startPrograms(b *testing.B, kind, address string) *programs {
	p := &programs{b: b}
	for range nearPrograms {
		c, err := startSelf(kind, address)
		if err != nil {
			b.Fatal(err)
		}
		address, p.all = c.address, append(p.all, rpc.NewClient(c))
	}
	return p
}

// call calls a method of all programs at once, and waits.
func (p *programs) call(method string, w Workload) {
	var calls errgroup.Group
	for _, c := range p.all {
		calls.Go(func() error { return c.Call(method, w, nil) })
	}
	if err := calls.Wait(); err != nil {
		p.b.Fatal(err)
	}
}

// warmUp sets all keys, has each program get all of them, and then runs the workload.
func (p *programs) warmUp(w Workload) {
	p.call("Program.AwaitOthers", w)
	if err := p.all[0].Call("Program.SetAll", w, nil); err != nil {
		p.b.Fatal(err)
	}
	p.call("Program.GetAll", w)
	for p.counts().Calls < uint64(warmUpCalls*w.Keys) {
		p.run(w)
	}
	p.took = 0
}

// run runs the workload in all programs for one turn.
func (p *programs) run(w Workload) {
	began := time.Now()
	p.call("Program.Run", w)
	p.took += time.Since(began)
}

// counts returns the sums over all programs.
func (p *programs) counts() (sum Counts) {
	for _, program := range p.all {
		var c Counts
		if err := program.Call("Program.Count", struct{}{}, &c); err != nil {
			p.b.Fatal(err)
		}
		sum.Calls, sum.Gets = sum.Calls+c.Calls, sum.Gets+c.Gets
		sum.Hits, sum.Messages = sum.Hits+c.Hits, sum.Messages+c.Messages
	}
	return sum
}

// figuresSince returns the figures of the turns since the warm-up, which ended with some counts.
func (p *programs) figuresSince(before Counts) map[string]float64 {
	now := p.counts()
	calls := float64(now.Calls - before.Calls)
	return map[string]float64{
		"in-process-%": 100 * float64(now.Hits-before.Hits) / float64(now.Gets-before.Gets),
		"messages/op":  float64(now.Messages-before.Messages) / calls,
		"ops/s":        calls / p.took.Seconds(),
	}
}
