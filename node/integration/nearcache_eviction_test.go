package integration_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/internal/inner"
	"github.com/p2pcache/p2pcache/node/nodetest"
)

// A catalog is a group on two members. Each is full of its own documents, which were read once.
type catalog struct {
	reader      *node.Group
	bestsellers []string // of the other member
}

const catalogBytes = 1 << 20

// A catalogSource says where the values of a catalog come from.
type catalogSource string

const (
	fromOrigin    catalogSource = "an origin"
	fromSets      catalogSource = "Sets"
	fromGenerator catalogSource = "a generator" // as the stamps of memo's tags do
)

// newCatalog returns a catalog with so many bestsellers of a size.
func newCatalog(t *testing.T, s simulation, source catalogSource, bestsellers, size int) catalog {
	const documentBytes = 2000
	value := func(key string) []byte {
		if strings.HasPrefix(key, "document") {
			return make([]byte, documentBytes)
		}
		return make([]byte, size)
	}
	cfg := node.GroupConfig{MaxBytes: catalogBytes}
	if source != fromSets {
		cfg.Load = func(_ context.Context, key string) (node.Value, error) {
			if strings.HasPrefix(key, "fail") {
				return node.Value{}, errors.New("the database is down")
			}
			return node.Value{Data: value(key)}, nil
		}
	}
	if source == fromGenerator {
		inner.Use(&cfg, inner.Options{Generator: struct{ inner.Generator }{}}) // only a removal calls it
	}
	nodes := s.start(2)
	groups := nodetest.Group(t, nodes, "catalog", cfg)
	c := catalog{groups[0], ownedBy(nodes[1], "catalog", bestsellers)}
	var documents []string
	for i := range 3 * catalogBytes / documentBytes {
		documents = append(documents, fmt.Sprint("document:", i))
	}
	for _, key := range slices.Concat(documents, c.bestsellers) {
		owner := groups[0]
		if nodes[0].Owners("catalog", key, 1)[0].Name != nodes[0].Self().Name {
			owner = groups[1]
		}
		if source == fromSets {
			mustSet(t, owner, key, string(value(key)))
		} else if _, err := owner.Get(t.Context(), key); err != nil {
			t.Fatal(err)
		}
	}
	return c
}

// fetchedPercent reads the bestsellers some times, and returns how many of those Gets were fetches.
func (c catalog) fetchedPercent(t *testing.T, rounds int) int {
	before := c.reader.Stats().Gets[node.SourcePeer]
	for range rounds {
		for some := range slices.Chunk(c.bestsellers, 50) {
			if _, err := c.reader.GetMany(t.Context(), some); err != nil {
				t.Fatal(err)
			}
		}
	}
	return int(c.reader.Stats().Gets[node.SourcePeer]-before) * 100 / (rounds * len(c.bestsellers))
}

// In each case, the bestsellers take a tenth of the group. The small ones also need ten times the
// directory that a full owner has for other keys.
func TestCopiesOfHotKeysDisplaceUnreadValuesInAFullGroup(t *testing.T) {
	for size, bestsellers := range map[int]int{100: 700, 1000: 100, 50_000: 2} {
		simulate(t, func(t *testing.T, s simulation) {
			c := newCatalog(t, s, fromOrigin, bestsellers, size)
			c.fetchedPercent(t, 30)
			if got := c.fetchedPercent(t, 10); got > 10 {
				t.Errorf("%d %% of the Gets of %d values of %d bytes go to their owner", got, bestsellers, size)
			}
		})
	}
}

func TestHotCopiesSpareUnreloadableValues(t *testing.T) {
	for _, source := range []catalogSource{fromSets, fromGenerator, fromOrigin} {
		simulate(t, func(t *testing.T, s simulation) {
			c := newCatalog(t, s, source, 100, 1000)
			if source == fromOrigin {
				for i := range 30 { // the reader owns some of these, and sees its origin fail
					_, _ = c.reader.Get(t.Context(), fmt.Sprint("fail:", i))
				}
			}
			before := c.reader.Stats().Owned.Bytes
			c.fetchedPercent(t, 30)
			if lost := before - c.reader.Stats().Owned.Bytes; lost > catalogBytes/50 {
				t.Errorf("copies have displaced %d bytes of values from %s", lost, source)
			}
		})
	}
}
