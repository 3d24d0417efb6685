package node_test

import (
	"context"
	"maps"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/nodetest"
)

// If a caller appends to a value, it must not overwrite what other callers got. An empty value is
// not nil, because JSON would turn nil into null.
func TestWhatIsFoundHasNoRoomBehindItAndIsNeverNil(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes := s.start(3)
		load := func(_ context.Context, key string) (node.Value, error) {
			if strings.HasPrefix(key, "empty") {
				return node.Value{}, nil
			}
			return node.Value{Data: append(make([]byte, 0, 1000), key...)}, nil
		}
		groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{Load: load, MaxKeyBytes: 64 << 10})
		client := s.client(node.ClientConfig{Server: nodes[0].Self().HTTPAddr})
		keys := []string{strings.Repeat("long", 8<<10)} // so long that it is sent in plain HTTP
		for i := range 30 {
			keys = append(keys, "empty "+string(rune('a'+i)), "full "+string(rune('a'+i)))
		}
		for _, key := range keys[:20] {
			v, err := load(t.Context(), key)
			if err != nil {
				t.Fatal(err)
			}
			if err := groups[1].Set(t.Context(), key, v); err != nil {
				t.Fatal(err)
			}
		}
		ways := map[string]func(keys []string) (map[string]node.Value, error){
			"Client.GetMany": func(keys []string) (map[string]node.Value, error) { return client.GetMany(t.Context(), "scores", keys) },
			"Client.Get":     one(func(key string) (node.Value, error) { return client.Get(t.Context(), "scores", key) }),
		}
		for i, g := range groups {
			at := " at " + string(rune('0'+i))
			ways["GetMany"+at] = func(keys []string) (map[string]node.Value, error) { return g.GetMany(t.Context(), keys) }
			ways["Get"+at] = one(func(key string) (node.Value, error) { return g.Get(t.Context(), key) })
			same := node.NewTyped(g, node.Codec[[]byte]{Unmarshal: func(b []byte) ([]byte, error) { return b, nil }})
			ways["Typed.Get"+at] = one(func(key string) (node.Value, error) {
				data, err := same.Get(t.Context(), key)
				return node.Value{Data: data}, err
			})
		}
		for round := range 20 { // finally, the values are hot copies
			for _, way := range slices.Sorted(maps.Keys(ways)) {
				found, err := ways[way](keys)
				if err != nil || len(found) != len(keys) {
					t.Fatalf("%s found %d of %d: %v", way, len(found), len(keys), err)
				}
				for key, v := range found {
					if v.Data == nil || v.Clone().Data == nil || cap(v.Data) > len(v.Data) {
						t.Fatalf("round %d, %s of %.10q: nil is %v, %d bytes with room for %d", round, way, key, v.Data == nil, len(v.Data), cap(v.Data))
					}
				}
			}
			if round == 10 { // from now on, previous owners are asked
				seeRing(nodes[1], nodes[1])
			}
		}
	})
}

func TestThoseWhoShareALoadMayAppendToWhatTheyGet(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		body := append(make([]byte, 0, 100), "hello"...)
		g := single(t, node.GroupConfig{Load: func(ctx context.Context, _ string) (node.Value, error) {
			return node.Value{Data: body}, sleep(ctx, time.Second)
		}})
		greetings := make(chan []byte, 2)
		for _, name := range []string{" Ann", " Bob"} {
			go func() {
				v, err := g.Get(t.Context(), "greeting")
				if err != nil {
					t.Error(err)
				}
				greetings <- append(v.Data, name...)
			}()
		}
		got := []string{string(<-greetings), string(<-greetings)}
		_ = append(body, " from the origin"...)
		if slices.Sort(got); !slices.Equal(got, []string{"hello Ann", "hello Bob"}) {
			t.Errorf("got %q", got)
		}
		mustGet(t, g, "greeting", "hello")
	})
}

// one turns a function that gets one key into one that gets many.
func one(get func(key string) (node.Value, error)) func([]string) (map[string]node.Value, error) {
	return func(keys []string) (map[string]node.Value, error) {
		found := map[string]node.Value{}
		for _, key := range keys {
			v, err := get(key)
			if err != nil {
				return found, err
			}
			found[key] = v
		}
		return found, nil
	}
}
