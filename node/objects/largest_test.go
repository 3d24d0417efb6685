package objects_test

import (
	"io"
	"slices"
	"testing"

	"github.com/p2pcache/p2pcache/internal/hook"
	"github.com/p2pcache/p2pcache/node/nodetest"
	"github.com/p2pcache/p2pcache/node/objects"
)

// readUpTo reads the first bytes of an object.
func readUpTo(t *testing.T, g *objects.Group, key string, bytes int64) {
	t.Helper()
	o, err := g.Open(t.Context(), key)
	if err != nil {
		t.Fatal(err)
	}
	defer o.Close()
	if _, err := io.Copy(io.Discard, io.LimitReader(o, bytes)); err != nil {
		t.Fatal(err)
	}
}

func TestTheLargestListsEachObjectOnceWithItsSize(t *testing.T) {
	var b bucket
	nodes := nodetest.Start(t, 1)
	g := groupOn(t, b.config(), nodes...)[0]
	for key, size := range map[string]int{"film": 90*chunk + 1, "song": 5 * chunk, "note": 7, "empty": 0} {
		b.put(key, "1", content(1, size))
		readUpTo(t, g, key, 6*chunk)
	}
	if _, err := g.Open(t.Context(), "missing"); err == nil {
		t.Fatal("a missing object was opened")
	}
	want := []hook.KeySize{{Group: "files", Key: "film", Bytes: 90*chunk + 1}, {Group: "files", Key: "song", Bytes: 5 * chunk}, {Group: "files", Key: "note", Bytes: 7}}
	for limit := range 5 {
		if got := hook.Of(nodes[0]).Largest(limit); !slices.Equal(got, want[:min(limit, len(want))]) {
			t.Errorf("the largest %d: %+v, want the first of %+v", limit, got, want)
		}
	}
}

func TestAMemberListsAnObjectWhoseInfoIsElsewhere(t *testing.T) {
	const size = 200*chunk + 1
	var b bucket
	b.put("film", "1", content(1, size))
	nodes := nodetest.Start(t, 3)
	readUpTo(t, groupOn(t, b.config(), nodes...)[0], "film", size)
	most := 0
	for _, n := range nodes {
		got := hook.Of(n).Largest(10)
		if len(got) != 1 || got[0].Key != "film" {
			t.Fatalf("the largest of %s: %+v, want only film", n.Self().Name, got)
		}
		most = max(most, got[0].Bytes)
	}
	if most != size {
		t.Errorf("the greatest size is %d, want %d", most, size)
	}
}
