package integration_test

import (
	"flag"
	"fmt"
	"maps"
	"math/rand/v2"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/hashring"
	"github.com/p2pcache/p2pcache/internal/testenv"
	"github.com/p2pcache/p2pcache/node"
)

var clusterSizes = flag.String("sizes", testenv.Size("4", "10,10x30"), "clusters for TestClusterSizes: MEMBERS or MEMBERSxGROUPS, with commas")

// These are the targets for each size.
const (
	maxOrderlyStall  = 250 * time.Millisecond
	maxLeaseMessages = 200 // a second, for a member with 100 Gets a second
)

// TestClusterSizes measures whole nodes in simulated time, with 1 ms for each packet. The page
// docs/simulated/sizes.md has the results, and explains them.
func TestClusterSizes(t *testing.T) {
	fmt.Println("| members | groups | messages/s | lease messages/s | connections | MiB | join | leave | crash |")
	fmt.Println("|" + strings.Repeat("---:|", 9))
	for size := range strings.SplitSeq(*clusterSizes, ",") {
		members, groups := parseClusterSize(t, size)
		simulate(t, func(t *testing.T, s simulation) { measureCluster(t, s, members, groups) })
	}
}

func parseClusterSize(t *testing.T, size string) (members, groups int) {
	left, right, hasGroups := strings.Cut(size, "x")
	if !hasGroups {
		right = "1"
	}
	members, _ = strconv.Atoi(left)
	groups, _ = strconv.Atoi(right)
	if members < 3 || groups < 1 {
		t.Fatalf("-sizes: %q is not a size such as 100 or 100x30", size)
	}
	return members, groups
}

func measureCluster(t *testing.T, s simulation, members, groups int) {
	configs := make(map[string]node.GroupConfig)
	for i := range groups {
		configs["group-"+strconv.Itoa(i)] = node.GroupConfig{Load: echo().load}
	}
	before := memoryInUse()
	c := measuredCluster{fleet: newFleet(s, members, time.Millisecond, configs), keys: testKeys(10 * members)}
	c.names = slices.Sorted(maps.Keys(configs))
	time.Sleep(5 * time.Second) // gossip still repeats the joins

	leases := c.leaseMessages()
	messages := c.messages()
	connections := 2 * float64(c.dialed.Load()) / float64(members)
	mebibytes := float64(memoryInUse()-before) / float64(members) / (1 << 20)
	var join, leave, crash time.Duration
	for range 3 {
		p := c.start()
		join = max(join, c.stall(p, func() { c.join(p) }))
		leave = max(leave, c.stall(p, func() { c.leave(p) }))
	}
	victim := c.pods()[1]
	crash = c.stall(victim, func() { c.crash(victim) })

	fmt.Printf("| %d | %d | %.0f | %.0f | %.0f | %.1f | %.2f s | %.2f s | %.2f s |\n",
		members, groups, messages, leases, connections, mebibytes, join.Seconds(), leave.Seconds(), crash.Seconds())
	if max(join, leave) > maxOrderlyStall {
		t.Errorf("%d members: writes have waited %v for a join and %v for a leave, want %v at most", members, join, leave, maxOrderlyStall)
	}
	if leases > maxLeaseMessages {
		t.Errorf("%d members: %.0f lease messages a second, want %d at most", members, leases, maxLeaseMessages)
	}
}

func memoryInUse() int64 {
	var m runtime.MemStats
	runtime.GC() // what the first one leaves in pools, the second one frees
	runtime.GC()
	runtime.ReadMemStats(&m)
	return int64(m.HeapAlloc + m.StackInuse)
}

type measuredCluster struct {
	*fleet
	names []string // of the groups
	keys  []string
}

// leaseMessages returns the requests and replies a second of a member that gets 100 keys a second
// from its copies.
func (c measuredCluster) leaseMessages() float64 {
	const seconds = 4
	reader := c.pods()[0]
	g := reader.group(c.names[0])
	inParallel(c.keys, func(key string) { wantGet(c.t, g, key, key) })
	defer every(10*time.Millisecond, func() {
		key := anyOf(c.keys)
		wantGet(c.t, g, key, key)
	})()
	time.Sleep(time.Second)
	before := c.requests(reader)
	time.Sleep(seconds * time.Second)
	return 2 * float64(c.requests(reader)-before) / seconds
}

// messages returns the gossip packets, requests and replies that a member sends in a second, if
// each one has 100 calls a second. One call in 20 is a Set.
func (c measuredCluster) messages() float64 {
	const seconds = 2
	pods := c.pods()
	sent := func() int64 { return c.net.Traffic().Packets + 2*int64(c.requests(pods...)) }
	before := sent()
	stop := every(10*time.Millisecond, func() {
		inParallel(pods, func(p *pod) {
			g, key := p.group(anyOf(c.names)), anyOf(c.keys)
			if rand.N(20) > 0 {
				wantGet(c.t, g, key, key)
			} else if err := g.Set(c.t.Context(), key, node.Value{Data: []byte(key)}); err != nil {
				c.t.Error(err)
			}
		})
	})
	time.Sleep(seconds * time.Second)
	stop()
	return float64(sent()-before) / seconds / float64(len(pods))
}

// stall returns the longest time of a Set during a change. Every 5 ms, a random member reads a key
// and another one writes it. Half of these keys are those of the member that comes or goes.
func (c measuredCluster) stall(subject *pod, change func()) time.Duration {
	keys := c.keysOf(subject)
	var longest slowest
	stop := every(5*time.Millisecond, func() {
		group := anyOf(c.names)
		key := anyOf([]string{anyOf(keys[group]), anyOf(c.keys)})
		go c.call(group, func(g *node.Group) { _, _ = g.Get(c.t.Context(), key) })
		c.call(group, func(g *node.Group) {
			defer longest.noteSince(time.Now())
			_ = g.Set(c.t.Context(), key, node.Value{Data: []byte(key)}) // a crash fails some
		})
	})
	time.Sleep(100 * time.Millisecond)
	change()
	c.awaitComplete()
	stop()
	return longest.took
}

// keysOf returns some keys of each group that a pod owns while it is a member.
func (c measuredCluster) keysOf(owner *pod) map[string][]string {
	name := owner.Self().Name
	ring := peersOf(c.pods()[0].Node).View().Ring.With(hashring.Member{Name: name, Weight: node.DefaultWeight})
	keys := make(map[string][]string)
	for _, group := range c.names {
		for i := 0; len(keys[group]) < 20; i++ {
			if key := "own-" + strconv.Itoa(i); ring.Owner(hashring.Hash(group, key)) == ring.Index(name) {
				keys[group] = append(keys[group], key)
			}
		}
	}
	return keys
}
