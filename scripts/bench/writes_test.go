package bench

import (
	"flag"
	"fmt"
	"net/http"
	"slices"
	"testing"
	"time"

	"github.com/bradfitz/gomemcache/memcache"

	"github.com/p2pcache/p2pcache/scripts/internal/metrics"
)

var (
	membersFlag    = flag.String("members", "3,6,12,24", "sizes of the clusters that take writes")
	replicatedFlag = flag.Int("replicated", 6, "the one of -members that also runs with replicas=2")

	earlyFlag = flag.Duration("early", 3*time.Second, "how long a new cluster takes writes at once")
	laterFlag = flag.Duration("later", 10*time.Second, "age of a cluster for the later writes")
)

// writtenKeys is the number of keys that are set again and again. They fit into a single server.
const writtenKeys = 50_000

// BenchmarkWrites sets values of 100 B that nobody reads, in a cluster and in as many memcached
// servers. The client is given all addresses, and shards the keys by a hash of its own. So most
// sets reach a member that does not own the key.
func BenchmarkWrites(b *testing.B) {
	sizes, early, later := countsOf(b, "members", *membersFlag, 2), *earlyFlag, *laterFlag
	if testing.Short() {
		sizes, early, later = sizes[:1], turnTime, 0
	}
	run := func(members, replicas int) {
		for _, callers := range callerCounts(b) {
			name := fmt.Sprintf("members=%d/replicas=%d/callers=%d", members, replicas, callers)
			b.Run(name, func(b *testing.B) {
				defer stopSystems()
				theirs := startMemcachedShards(b, members, callers)
				compareWrites(b, startCluster(b, members, replicas, callers), theirs, early, later)
			})
		}
	}
	for _, members := range sizes {
		run(members, 1)
	}
	if slices.Contains(sizes, *replicatedFlag) {
		run(*replicatedFlag, 2)
	}
}

// compareWrites measures a cluster that has just formed: at once for the time early, and then from
// the age later on, in turns with memcached.
func compareWrites(b *testing.B, ours *cluster, theirs *shards, early, later time.Duration) {
	formed := time.Now()
	atFirst := ours.requestsPerSet(b, func() { ours.sets.during(func() { time.Sleep(early) }) })
	time.Sleep(later - time.Since(formed))
	ours.sets.warmUp()
	theirs.sets.warmUp()
	afterwards := ours.requestsPerSet(b, func() {
		for range turns() {
			ours.run(b)
			theirs.run(b)
		}
	})
	ours.checkStored(b)
	theirs.checkStored(b)
	reportFor(b, p2pcache, map[string]float64{
		"requests/early-set": atFirst, "requests/set": afterwards, "sets/s": ours.sets.rate(),
		"cpu-ns/set": ours.cpuPerSet(), "cpu/memcached": ours.cpuPerSet() / theirs.cpuPerSet(),
	})
	reportFor(b, "memcached", map[string]float64{
		"sets/s": theirs.sets.rate(), "cpu-ns/set": theirs.cpuPerSet(),
	})
}

// shards are servers that speak memcached's protocol, and callers that set keys in all of them.
type shards struct {
	addresses []string
	pids      []int
	client    *memcache.Client
	sets      *load
	cpuTime   time.Duration // of all servers, in the turns so far
}

func newShards(b *testing.B, addresses []string, pids []int, callers int) *shards {
	client := newMemcachedClient(addresses...)
	b.Cleanup(func() { client.Close() })
	keys, value := keyNames(0, max(writtenKeys, callers)), make([]byte, smallLength)
	// Each caller has keys of its own. Writes of one key could share their work.
	sets := newLoad(b, callers, func(n int) func() error {
		next := inTurn(keys, n, callers)
		return func() error { return client.Set(&memcache.Item{Key: next(), Value: value}) }
	})
	return &shards{addresses: addresses, pids: pids, client: client, sets: sets}
}

func startMemcachedShards(b *testing.B, servers, callers int) *shards {
	addresses, pids := make([]string, servers), make([]int, servers)
	for i := range servers {
		addresses[i], pids[i] = startFirst(b, startMemcached)
	}
	return newShards(b, addresses, pids, callers)
}

// run sets keys for one turn.
func (s *shards) run(b *testing.B) {
	before := cpuTime(b, s.pids...)
	s.sets.run()
	s.cpuTime += cpuTime(b, s.pids...) - before
}

// cpuPerSet is in nanoseconds.
func (s *shards) cpuPerSet() float64 { return float64(s.cpuTime) / float64(s.sets.calls.Load()) }

// checkStored reads the first key of each caller: servers that store nothing would look fast.
func (s *shards) checkStored(b *testing.B) {
	keys := keyNames(0, len(s.sets.callers))
	if found, err := s.client.GetMulti(keys); err != nil || len(found) != len(keys) {
		b.Fatalf("%d of %d keys were stored, %v", len(found), len(keys), err)
	}
}

// cluster is shards that are members of p2pcache.
type cluster struct {
	*shards
	members []member
}

// startCluster returns as soon as all members report the full ring.
func startCluster(b *testing.B, size, replicas, callers int) *cluster {
	c, options := &cluster{}, fmt.Sprint("64MiB,replicas=", replicas)
	addresses, pids := make([]string, size), make([]int, size)
	for i := range size {
		addresses[i] = freeAddress(b)
		args := []string{"--gossip", "127.0.0.1:0", "--memcached", addresses[i]}
		if i > 0 {
			args = append(args, "--join", c.members[0].gossip)
		}
		c.members = append(c.members, startMemberWith(b, options, args...))
		pids[i] = c.members[i].pid
	}
	c.shards = newShards(b, addresses, pids, callers)
	c.awaitRing(b)
	return c
}

func (c *cluster) awaitRing(b testing.TB) {
	for end := time.Now().Add(startTimeout); !haveFullRing(c.metrics(b)); {
		if time.Now().After(end) {
			b.Fatalf("the members do not have one ring after %v", startTimeout)
		}
		time.Sleep(10 * time.Millisecond)
	}
}

// requestsPerSet returns how many requests the members send each other for each set of some work.
func (c *cluster) requestsPerSet(b *testing.B, work func()) float64 {
	requests, sets := c.requests(b), c.sets.calls.Load()
	work()
	requests, sets = c.requests(b)-requests, c.sets.calls.Load()-sets
	if requests <= 0 {
		b.Fatalf("the members have counted %v requests for %d sets", requests, sets)
	}
	return requests / float64(sets)
}

// requests returns how many requests for the group all members have sent, whatever their outcome.
func (c *cluster) requests(b *testing.B) (sum float64) {
	pages := c.metrics(b)
	if !haveFullRing(pages) { // a member no longer reports its requests to one that it has lost
		b.Fatal("the members no longer have one ring")
	}
	for _, page := range pages {
		sum += page.Sum("p2pcache_peer_requests_total", "group", remoteGroup)
	}
	return sum
}

func haveFullRing(pages []metrics.Page) bool {
	return !slices.ContainsFunc(pages, func(page metrics.Page) bool {
		return int(page.Sum("p2pcache_members")) != len(pages) ||
			page.Sum("p2pcache_ring_hash") != pages[0].Sum("p2pcache_ring_hash")
	})
}

// metrics reads the metrics of each member.
func (c *cluster) metrics(b testing.TB) (pages []metrics.Page) {
	client := http.Client{Timeout: startTimeout}
	for _, m := range c.members {
		reply, err := client.Get("http://" + m.listen + "/metrics")
		if err != nil {
			b.Fatal(err)
		}
		page, err := metrics.Parse(reply.Body)
		reply.Body.Close()
		if err != nil {
			b.Fatalf("%s: %s: %v", m.listen, reply.Status, err)
		}
		pages = append(pages, page)
	}
	return pages
}
