package bench

import (
	"crypto/rand"
	"flag"
	"fmt"
	"net/rpc"
	"os"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"
)

var (
	eventsFlag  = flag.String("events", "leave", "what happens in the benchmark of handoffs: some of leave,join,crash,pause")
	entriesFlag = flag.Int("entries", 1_000_000, "of each member in the benchmark of handoffs")
)

const (
	handoffMembers = 3
	handoffRTT     = time.Millisecond
	pausedFor      = 10 * time.Second // the others take the member for dead
	completeWithin = 10 * time.Minute
)

// handoffEvent is a change of a cluster. It may return before the cluster has dealt with it.
type handoffEvent struct {
	replicas int
	happen   func(*handoffCluster)
}

var handoffEvents = map[string]handoffEvent{
	"leave": {1, (*handoffCluster).leave},
	"join":  {1, (*handoffCluster).join},
	"crash": {2, (*handoffCluster).crash},
	"pause": {2, (*handoffCluster).pause},
}

// BenchmarkHandoff changes a cluster whose members have a million small entries each, under
// traffic. It measures the time until all entries are in place, and then reads them all.
func BenchmarkHandoff(b *testing.B) {
	builds := append([]baseline{{p2pcache, os.Args[0]}}, baselines()...)
	for name := range strings.SplitSeq(*eventsFlag, ",") {
		event, ok := handoffEvents[name]
		if !ok {
			b.Fatalf("-events: there is no event %q", name)
		}
		for _, build := range builds {
			b.Run(fmt.Sprintf("event=%s/peer=%s", name, build.name), func(b *testing.B) {
				defer stopSystems()
				newHandoffCluster(b, build.program, event.replicas).measure(event)
			})
		}
	}
}

type handoffCluster struct {
	b       *testing.B
	program string
	hosts   *network
	setup   HandoffSetup
	live    []*handoffProcess
	left    []*handoffProcess // they still run, and have figures
}

type handoffProcess struct {
	*rpc.Client
	pid int
}

func newHandoffCluster(b *testing.B, program string, replicas int) *handoffCluster {
	hosts, err := newNetwork(b, handoffRTT)
	if err != nil {
		b.Skip("the delay between hosts needs root and ip: ", err)
	}
	entries := *entriesFlag
	if testing.Short() {
		entries = 10_000
	}
	c := &handoffCluster{b: b, program: program, hosts: hosts}
	c.setup = HandoffSetup{Secret: []byte(rand.Text()), Keys: entries * handoffMembers / replicas, Replicas: replicas}
	for range handoffMembers {
		c.add()
	}
	c.awaitComplete()
	c.sumLoads(c.live, "GetOwned")
	c.awaitComplete()
	return c
}

func (c *handoffCluster) add() *handoffProcess {
	p := new(handoffProcess)
	c.hosts.onNewHost(c.b, func(ip string) {
		started, err := startBuild(c.program, handoffProgram, "")
		must(c.b, err)
		p.Client, p.pid = rpc.NewClient(started), started.pid
		c.setup.Name, c.setup.IP = memberName(len(c.live)), ip
	})
	must(c.b, p.Call("HandoffMember.Open", c.setup, &c.setup.Seed))
	c.live = append(c.live, p)
	return p
}

func (c *handoffCluster) leave() {
	c.left, c.live = c.live[:1], c.live[1:]
	must(c.b, c.left[0].Call("HandoffMember.Leave", struct{}{}, nil))
}

func (c *handoffCluster) join() { must(c.b, c.add().Call("HandoffMember.Begin", struct{}{}, nil)) }

func (c *handoffCluster) crash() {
	must(c.b, syscall.Kill(c.live[0].pid, syscall.SIGKILL))
	c.live = c.live[1:]
}

// pause stops a member without traffic of its own, whose latencies would be those of the pause.
func (c *handoffCluster) pause() {
	p := c.live[len(c.live)-1]
	must(c.b, p.Call("HandoffMember.End", struct{}{}, new(HandoffFigures)))
	must(c.b, syscall.Kill(p.pid, syscall.SIGSTOP))
	time.Sleep(pausedFor)
	must(c.b, syscall.Kill(p.pid, syscall.SIGCONT))
}

func (c *handoffCluster) awaitComplete() {
	isIncomplete := func(p *handoffProcess) bool {
		var isComplete bool
		must(c.b, p.Call("HandoffMember.IsComplete", len(c.live), &isComplete))
		return !isComplete
	}
	end := time.Now().Add(completeWithin)
	for slices.ContainsFunc(c.live, isIncomplete) {
		if time.Now().After(end) {
			c.b.Fatalf("the members are not complete after %v", completeWithin)
		}
		time.Sleep(50 * time.Millisecond)
	}
}

// sumLoads calls a method of some members at once, and adds the loads that they return.
func (c *handoffCluster) sumLoads(members []*handoffProcess, method string) int64 {
	var sum atomic.Int64
	var calls errgroup.Group
	for _, p := range members {
		calls.Go(func() error {
			var loads int64
			err := p.Call("HandoffMember."+method, struct{}{}, &loads)
			sum.Add(loads)
			return err
		})
	}
	must(c.b, calls.Wait())
	return sum.Load()
}

func (c *handoffCluster) measure(event handoffEvent) {
	for _, p := range c.live {
		must(c.b, p.Call("HandoffMember.Begin", struct{}{}, nil))
	}
	began := time.Now()
	event.happen(c)
	c.awaitComplete()
	took := time.Since(began)

	var all []HandoffFigures
	var latencies []time.Duration
	failed := 0
	for _, p := range slices.Concat(c.left, c.live) {
		var f HandoffFigures
		must(c.b, p.Call("HandoffMember.End", struct{}{}, &f))
		all = append(all, f)
		latencies = append(latencies, f.Latencies...)
		failed += f.Errors
	}
	slices.Sort(latencies)
	reloads := c.sumLoads(c.left, "Loads") + c.sumLoads(c.live, "GetOwned")

	c.b.ReportMetric(float64(took), "ns/op")
	c.b.ReportMetric(float64(reloads), "reloads")
	c.b.ReportMetric(float64(all[0].ExtraBytes), "extra-B") // of the member that leaves, or one that sends
	c.b.ReportMetric(float64(failed), "errors")
	c.b.ReportMetric(float64(latencies[len(latencies)*99/100]), "p99-ns")
	c.b.ReportMetric(float64(latencies[len(latencies)-1]), "max-ns")
}
