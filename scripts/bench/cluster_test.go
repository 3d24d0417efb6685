package bench

import (
	"net/http"
	"slices"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/scripts/internal/metrics"
)

// cluster is processes of the command that have joined each other.
type cluster struct {
	members []member
	token   string // of the clients; empty if they need none
}

// startMemcachedCluster returns the address at which one member of a new cluster serves the
// memcached protocol.
func startMemcachedCluster(b *testing.B, size int) (address string) {
	c := &cluster{}
	for i := range size {
		address = freeAddress(b)
		args := []string{"--gossip", "127.0.0.1:0", "--memcached", address}
		if i > 0 {
			args = append(args, "--join", c.members[0].gossip)
		}
		c.members = append(c.members, startMemberWith(b, "64MiB", args...))
	}
	c.awaitRing(b)
	return address
}

func (c *cluster) awaitRing(b testing.TB) {
	for end := time.Now().Add(startTimeout); !haveFullRing(c.metrics(b)); {
		if time.Now().After(end) {
			b.Fatalf("the members do not have one ring after %v", startTimeout)
		}
		time.Sleep(10 * time.Millisecond)
	}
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
		request, err := http.NewRequestWithContext(b.Context(), http.MethodGet, "http://"+m.listen+"/metrics", nil)
		must(b, err)
		if c.token != "" {
			request.Header.Set("Authorization", "Bearer "+c.token)
		}
		reply, err := client.Do(request)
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
