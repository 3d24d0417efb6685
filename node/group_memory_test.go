package node_test

import (
	"runtime"
	"strconv"
	"testing"

	"github.com/p2pcache/p2pcache/node"
)

func TestTheMemoryOfAGroupGrowsWithItsUse(t *testing.T) {
	const groups = 500
	heap := func() int64 {
		var m runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&m)
		return int64(m.HeapAlloc)
	}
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
			before := heap()
			for i := range groups {
				g, err := n.NewGroup(strconv.Itoa(i), node.GroupConfig{MaxBytes: test.maxBytes, Load: echo().load})
				if err != nil {
					t.Fatal(err)
				}
				for _, key := range testKeys(test.keys) {
					mustGet(t, g, key, key)
				}
			}
			if each := (heap() - before) / groups; each > test.most {
				t.Errorf("a group takes %d bytes, want at most %d", each, test.most)
			}
		})
	}
}
