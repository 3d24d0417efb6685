package node_test

import (
	"log"
	"os"
	"strconv"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/p2pcache/p2pcache/internal/testenv"
	"github.com/p2pcache/p2pcache/node"
)

// TestMain fails if a goroutine is left. Those of gossip get time to end: see Node.Close.
func TestMain(m *testing.M) {
	testenv.CollectLessOften()
	code, end := m.Run(), time.Now().Add(8*node.GossipLAN().ProbeInterval)
	leaks := goleak.Find()
	for leaks != nil && time.Now().Before(end) {
		leaks = goleak.Find()
	}
	if leaks != nil {
		log.Fatal(leaks)
	}
	os.Exit(code)
}

// single makes a group on a node that opens no port. It can be used in a synctest bubble.
func single(t testing.TB, cfg node.GroupConfig) *node.Group {
	t.Helper()
	n, err := node.New(node.Config{})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { n.Close() })
	g, err := n.NewGroup("scores", cfg)
	if err != nil {
		t.Fatal(err)
	}
	return g
}

// ownedBy returns n keys that a node owns.
func ownedBy(owner *node.Node, group string, n int) []string {
	var keys []string
	for i := 0; len(keys) < n; i++ {
		key := "key:" + strconv.Itoa(i)
		if owner.Owners(group, key, 1)[0].Name == owner.Self().Name {
			keys = append(keys, key)
		}
	}
	return keys
}

func second[T any](_ T, err error) error { return err }

// elsewhere is an address that no machine has (RFC 5737).
const elsewhere = "198.51.100.1"
