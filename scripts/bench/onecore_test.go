package bench

import (
	"flag"
	"fmt"
	"os"
	"runtime"
	"sync"
	"testing"
	"time"

	"github.com/prometheus/procfs"

	"github.com/p2pcache/p2pcache/node"
)

var (
	oneCoreFlag = flag.Int("one-core", 0, "number of nodes for TestNodesRecoverOnOneCore; 0 skips it")
	busyFlag    = flag.Int("busy", 1, "number of goroutines that take the core from the nodes of -one-core")
)

const (
	starvedFor  = time.Minute
	recoverIn   = 30 * time.Second
	agreedFor   = 10 * time.Second // an agreement that ends sooner does not count
	sampleEvery = 250 * time.Millisecond
)

// TestNodesRecoverOnOneCore runs a cluster in this process, with real sockets and the profile lan.
// For a minute, the nodes share one core with goroutines that never rest. Then they have that
// core to themselves, and must agree on a ring of all nodes. It takes two minutes:
//
//	cd scripts && go test ./bench -run OneCore -one-core 99 -busy 20 -v
func TestNodesRecoverOnOneCore(t *testing.T) {
	if *oneCoreFlag == 0 {
		t.Skip("-one-core is not given")
	}
	began := time.Now()
	nodes, stop := startNodes(t, *oneCoreFlag)
	defer stop()
	awaitAgreement(t, nodes)
	t.Logf("%d nodes have started after %.0f s: %s", len(nodes), time.Since(began).Seconds(), describe(nodes))

	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	var busy sync.WaitGroup
	end := time.Now().Add(starvedFor)
	for range *busyFlag {
		busy.Go(func() {
			for time.Now().Before(end) {
				continue
			}
		})
	}
	for time.Until(end) > 0 {
		time.Sleep(min(time.Until(end), starvedFor/4))
		t.Logf("starved: %s", describe(nodes))
	}
	busy.Wait()

	t.Logf("they agree again after %.1f s", max(0, awaitAgreement(t, nodes).Sub(end)).Seconds())
	before := usageOf(t, os.Getpid())
	time.Sleep(agreedFor)
	after := usageOf(t, os.Getpid())
	t.Logf("idle, all take %.0f %% of the core and %d open files", 100*(after.seconds-before.seconds)/agreedFor.Seconds(), after.files)
}

// awaitAgreement returns since when the nodes agree, once they have done so for agreedFor.
func awaitAgreement(t *testing.T, nodes []*node.Node) (since time.Time) {
	t.Helper()
	for began := time.Now(); since.IsZero() || time.Since(since) < agreedFor; time.Sleep(sampleEvery) {
		switch c := countNodes(nodes); {
		case c.rings == 1 && c.smallestRing == len(nodes) && c.unsettled == 0:
			if since.IsZero() {
				since = time.Now()
			}
		case time.Since(began) > recoverIn:
			t.Fatalf("the nodes do not agree after %.0f s: %s", time.Since(began).Seconds(), describe(nodes))
		default:
			since = time.Time{}
		}
	}
	return since
}

// census sums up what nodes know of their cluster.
type census struct{ rings, smallestRing, unsettled, unreached int }

func countNodes(nodes []*node.Node) census {
	c, hashes := census{smallestRing: len(nodes)}, make(map[uint64]bool)
	for _, n := range nodes {
		s := n.Stats()
		hashes[s.RingHash] = true
		c.smallestRing = min(c.smallestRing, s.Members)
		if !s.Settled {
			c.unsettled++
		}
		if n.Self().Unreached {
			c.unreached++
		}
	}
	c.rings = len(hashes)
	return c
}

func describe(nodes []*node.Node) string {
	c := countNodes(nodes)
	files := 0
	if self, err := procfs.Self(); err == nil {
		files, _ = self.FileDescriptorsLen() // 0 if it is not known
	}
	return fmt.Sprintf("%d rings, the smallest of %d; %d nodes not settled, %d unreached; %d open files",
		c.rings, c.smallestRing, c.unsettled, c.unreached, files)
}
