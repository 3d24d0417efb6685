package node_test

import (
	"runtime"
	"strconv"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/node"
)

// liveHeap returns the size of the heap after a garbage collection.
func liveHeap() int64 {
	var m runtime.MemStats
	runtime.GC()
	runtime.GC() // empties the pools
	runtime.ReadMemStats(&m)
	return int64(m.HeapAlloc)
}

func TestTheMemoryOfAGroupGrowsWithItsUse(t *testing.T) {
	const groups = 500
	for _, test := range []struct {
		name           string
		maxBytes, most int64
		keys           int
	}{
		{"empty", 64 << 30, 16 << 10, 0},
		{"ten keys", node.DefaultMaxBytes, 64 << 10, 10},
	} {
		t.Run(test.name, func(t *testing.T) {
			n, err := node.New(node.Config{})
			if err != nil {
				t.Fatal(err)
			}
			defer n.Close()
			before := liveHeap()
			for i := range groups {
				g, err := n.NewGroup(strconv.Itoa(i), node.GroupConfig{MaxBytes: test.maxBytes, Load: echo().load})
				if err != nil {
					t.Fatal(err)
				}
				for _, key := range testKeys(test.keys) {
					mustGet(t, g, key, key)
				}
			}
			if each := (liveHeap() - before) / groups; each > test.most {
				t.Errorf("a group takes %d bytes, want at most %d", each, test.most)
			}
		})
	}
}

func TestAGroupKeepsToMaxBytesAfterManyWrites(t *testing.T) {
	skipIfShort(t)
	const fixed = 128 << 10 // the shards, and the smallest tables and log
	listening := node.Config{Listen: "127.0.0.1:0"}
	for _, test := range []struct {
		name  string
		node  node.Config
		group node.GroupConfig
	}{
		{"alone", node.Config{}, node.GroupConfig{MaxBytes: 1 << 20}},
		{"with a log", listening, node.GroupConfig{MaxBytes: 1 << 20}},
		{"tiny", listening, node.GroupConfig{MaxBytes: 4 << 10}},
		{"large", listening, node.GroupConfig{MaxBytes: 8 << 20}},
		{"with a lagging origin", listening, node.GroupConfig{
			MaxBytes: 8 << 20, Load: echo().load, OriginLag: time.Minute,
		}},
	} {
		t.Run(test.name, func(t *testing.T) {
			n, err := node.New(test.node)
			if err != nil {
				t.Fatal(err)
			}
			defer n.Close()
			before := liveHeap()
			g, err := n.NewGroup("busy", test.group)
			if err != nil {
				t.Fatal(err)
			}
			const writes = 100_000
			value := node.Value{Data: make([]byte, 50)}
			for i := range writes {
				if err := g.Set(t.Context(), strconv.Itoa(i), value); err != nil {
					t.Fatal(err)
				}
			}
			taken := liveHeap() - before
			t.Logf("a group of %d KiB takes %d KiB", test.group.MaxBytes>>10, taken>>10)
			if taken > test.group.MaxBytes+fixed {
				t.Error("that is too much")
			}
			mustGet(t, g, strconv.Itoa(writes-1), string(value.Data))
		})
	}
}
