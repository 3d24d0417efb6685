//go:build unix

package membership_test

import (
	"flag"
	"fmt"
	"hash/fnv"
	"math/rand/v2"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/p2pcache/p2pcache/internal/testenv"
	"github.com/p2pcache/p2pcache/membership"
	"github.com/p2pcache/p2pcache/membership/simnet"
)

var sizes = flag.String("sizes", testenv.Size("10", "30"), "numbers of members for TestScale, with commas")

const (
	delay    = 500 * time.Microsecond // of each packet
	repeats  = 5                      // joins and kills that are timed
	pass     = 20 * time.Second       // for the news of who joined to be passed on
	idleFor  = 20 * time.Second       // in which nothing happens
	churnFor = 10 * time.Second       // in which a tenth of the members are replaced
	limit    = 2 * time.Minute        // for members to agree
)

// TestScale prints how soon clusters of some sizes agree on their members after a change, and what
// gossip costs each member.
//
//	go test -run TestScale -v ./membership -args -sizes 10,100
//
// With the profile lan, it has measured the following figures. The clusters have run in simulated
// time. The last three are for each member. Churn replaces a tenth of the members in ten seconds.
//
//	members  after a join  after a crash  sends, idle  sends, churn  of a core, idle
//	10       0.04 s        1.2 s          1.0 kB/s     1.8 kB/s      0.04 %
//	100      0.15 s        2.3 s          1.8 kB/s     4.8 kB/s      0.05 %
//	1,000    0.21 s        2.9 s          9.9 kB/s     25 kB/s       0.07 %
//
// Nobody has run 10,000 members. By calculation, each would send 59 kB/s, and its ring would take
// 290 MB.
func TestScale(t *testing.T) {
	t.Log("members: agreed after a join and a kill; sent idle and with churn; processor time idle")
	for text := range strings.SplitSeq(*sizes, ",") {
		n, err := strconv.Atoi(text)
		if err != nil || n < 10 {
			t.Fatalf("-sizes: %q is no number of members from 10", text)
		}
		synctest.Test(t, func(t *testing.T) {
			t.Cleanup(func() { time.Sleep(longestProbe) }) // runs after the members are closed
			measureScale(t, n)
		})
	}
}

// scaled is a cluster in simulated time.
type scaled struct {
	t       *testing.T
	net     *simnet.Network
	members []*digested
	next    int // number of the next member
	closing sync.WaitGroup
}

type digested struct {
	*membership.Cluster
	digest atomic.Uint64 // of the newest snapshot
}

func measureScale(t *testing.T, n int) {
	c := &scaled{t: t, net: simnet.New(simnet.Config{Delay: delay})}
	defer func() {
		for len(c.members) > 0 {
			c.kill(0)
		}
		c.closing.Wait()
	}()
	c.timed(func() { c.form(n) })
	time.Sleep(pass)
	idle := c.cost(func() { time.Sleep(idleFor) })
	var joins, kills []float64
	for range repeats {
		joins = append(joins, c.timed(c.join))
		kills = append(kills, c.timed(func() { c.kill(rand.N(len(c.members))) }))
	}
	slices.Sort(joins)
	slices.Sort(kills)
	churned := c.cost(func() { c.churn(max(1, n/20)) })
	c.timed(func() {})
	t.Logf("%4d members: %.2f s and %.1f s; %.1f and %.1f kB/s; %.2f %% of a core",
		n, joins[repeats/2], kills[repeats/2], idle.kilobytes, churned.kilobytes, idle.percent)
}

// form starts members as a deployment would, ten at a time, each told of three others.
func (c *scaled) form(n int) {
	for range n / 10 {
		var wave sync.WaitGroup
		for range 10 {
			join := c.start()
			wave.Go(join)
		}
		wave.Wait()
	}
}

func (c *scaled) join() { c.start()() }

// start starts a member and returns what makes it join.
func (c *scaled) start() (join func()) {
	ip := netip.AddrFrom4([4]byte{10, byte(c.next >> 16), byte(c.next >> 8), byte(c.next)})
	m := new(digested)
	started, err := membership.Start(membership.Config{
		Name: fmt.Sprint("cache-", c.next), HTTPAddr: ip.String() + ":9999", Bind: ip.String() + ":7946",
		Profile: membership.LAN(), Network: c.net.Host(ip),
		OnSnapshot: func(s membership.Snapshot) { m.digest.Store(digest(s.Members)) },
	})
	if err != nil {
		c.t.Fatal(err)
	}
	m.Cluster, c.next = started, c.next+1
	var seeds []string
	for range min(3, len(c.members)) {
		seeds = append(seeds, c.members[rand.N(len(c.members))].Self().GossipAddr)
	}
	c.members = append(c.members, m)
	return func() { _ = m.Join(c.t.Context(), seeds...) } // goes on trying
}

// kill ends a member without a word.
func (c *scaled) kill(i int) {
	m := c.members[i]
	c.members = slices.Delete(c.members, i, i+1)
	c.closing.Go(func() { _ = m.Close() })
}

// churn kills so many members and starts as many others, evenly over its time.
func (c *scaled) churn(n int) {
	for range n {
		time.Sleep(churnFor / time.Duration(n))
		c.kill(rand.N(len(c.members)))
		c.join()
	}
}

// timed returns how many seconds pass from when f begins until all members agree on who they are.
func (c *scaled) timed(f func()) float64 {
	c.t.Helper()
	began := time.Now()
	f()
	var want []membership.Member
	for _, m := range c.members {
		want = append(want, m.Self())
	}
	for agreed := digest(want); !c.agree(agreed); time.Sleep(5 * time.Millisecond) {
		if time.Since(began) > limit {
			c.t.Fatalf("%d members do not agree", len(c.members))
		}
	}
	return time.Since(began).Seconds()
}

func (c *scaled) agree(on uint64) bool {
	return !slices.ContainsFunc(c.members, func(m *digested) bool { return m.digest.Load() != on })
}

// expense is what gossip costs a member.
type expense struct {
	kilobytes float64 // sent in a second
	percent   float64 // of a core
}

// cost returns what gossip costs each member while f runs.
func (c *scaled) cost(f func()) expense {
	traffic, cpu, began := c.net.Traffic(), processorTime(c.t), time.Now()
	f()
	now := c.net.Traffic()
	memberSeconds := time.Since(began).Seconds() * float64(len(c.members))
	sent := now.PacketBytes + now.StreamBytes - traffic.PacketBytes - traffic.StreamBytes
	return expense{kilobytes: float64(sent) / 1000 / memberSeconds, percent: 100 * (processorTime(c.t) - cpu).Seconds() / memberSeconds}
}

// processorTime is what the process has used.
func processorTime(t *testing.T) time.Duration {
	var usage syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &usage); err != nil {
		t.Fatal(err)
	}
	return time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
}

// digest sums up members, in any order.
func digest(members []membership.Member) uint64 {
	sum := uint64(0)
	for _, m := range members {
		h := fnv.New64a()
		fmt.Fprintln(h, m.Name, m.Boot, m.Weight, m.Draining)
		sum += h.Sum64()
	}
	return sum
}
