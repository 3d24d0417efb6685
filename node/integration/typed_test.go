package integration_test

import (
	"context"
	"errors"
	"math"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/p2pcache/p2pcache/internal/testenv"
	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/nodetest"
)

type score struct {
	Player string
	Points int
}

func TestTypedValuesAreTheSameThroughEveryNode(t *testing.T) {
	nodes := nodetest.Start(t, 2)
	codec := node.JSON[score]()
	load := node.TypedLoader(codec, func(_ context.Context, key string) (score, time.Duration, error) {
		if key == "Nobody" {
			return score{}, 0, node.ErrNotFound
		}
		return score{key, 630}, time.Minute, nil
	})
	for _, g := range nodetest.Group(t, nodes, "scores", node.GroupConfig{Load: load}) {
		scores := node.NewTyped(g, codec)
		if got, err := scores.Get(t.Context(), "Tom"); err != nil || got != (score{"Tom", 630}) {
			t.Errorf("got %v, %v", got, err)
		}
		if _, err := scores.Get(t.Context(), "Nobody"); !errors.Is(err, node.ErrNotFound) {
			t.Errorf("got %v, want ErrNotFound", err)
		}
		if err := scores.Set(t.Context(), "Jack", score{"Jack", 589}, 0); err != nil {
			t.Fatal(err)
		}
		if got, err := scores.Get(t.Context(), "Jack"); err != nil || got.Points != 589 {
			t.Errorf("got %v, %v", got, err)
		}
		if err := scores.Remove(t.Context(), "Jack"); err != nil {
			t.Error(err)
		}
		mustSet(t, g, "Sam", "not JSON")
		found, err := scores.GetMany(t.Context(), []string{"Tom", "Nobody", "Sam"})
		if len(found) != 2 || found["Tom"].Points != 630 || found["Sam"].Points != 630 || err != nil {
			t.Errorf("got %v and %v, want Tom, and Sam as the origin has it", found, err)
		}
	}
}

func TestATypedGroupLoadsOneKeyOrMany(t *testing.T) {
	one := func(_ context.Context, key string) (score, time.Duration, error) { return score{key, 1}, 0, nil }
	many := func(_ context.Context, keys []string) (map[string]score, time.Duration, error) {
		found := make(map[string]score)
		for _, key := range keys {
			found[key] = score{key, len(keys)}
		}
		return found, time.Minute, nil
	}
	n := newNode(t, node.Config{})
	for name, test := range map[string]struct {
		origin node.TypedOrigin[score]
		points int // of each key, if two are loaded together
	}{
		"one":  {node.TypedOrigin[score]{Load: one}, 1},
		"many": {node.TypedOrigin[score]{LoadMany: many}, 2},
		"both": {node.TypedOrigin[score]{Load: one, LoadMany: many}, 2},
	} {
		scores, err := node.NewTypedGroup(n, name, node.GroupConfig{}, node.JSON[score](), test.origin)
		if err != nil {
			t.Fatal(err)
		}
		if got, err := scores.Get(t.Context(), "Tom"); err != nil || got != (score{"Tom", 1}) {
			t.Errorf("%s: got %v, %v", name, got, err)
		}
		found, err := scores.GetMany(t.Context(), []string{"Tom", "Jack", "Sam"})
		if err != nil || len(found) != 3 || found["Jack"] != (score{"Jack", test.points}) {
			t.Errorf("%s: got %v, %v", name, found, err)
		}
	}
	cfg := node.GroupConfig{Load: echo().load}
	if _, err := node.NewTypedGroup(n, "two origins", cfg, node.JSON[score](), node.TypedOrigin[score]{Load: one}); err == nil {
		t.Error("a group with two origins was made")
	}
}

// failedKeys returns the sorted keys of the errors that the error of a GetMany joins.
func failedKeys(t *testing.T, err error) (keys []string) {
	t.Helper()
	joined, ok := err.(interface{ Unwrap() []error })
	if !ok {
		t.Fatalf("got %v, want joined errors", err)
	}
	for _, err := range joined.Unwrap() {
		if failed, ok := err.(interface{ Key() string }); ok {
			keys = append(keys, failed.Key())
		} else {
			t.Errorf("%q does not tell its key", err)
		}
	}
	slices.Sort(keys)
	return keys
}

func TestAValueThatCannotBeEncodedFailsOnlyItsKey(t *testing.T) {
	many := func(context.Context, []string) (map[string]float64, time.Duration, error) {
		found := map[string]float64{"good": 1, "NaN": math.NaN(), "removed": math.NaN()}
		return found, 0, node.KeyErrors{"broken": errors.New("broken"), "removed": node.ErrNotFound}
	}
	n := newNode(t, node.Config{})
	g, err := node.NewTypedGroup(n, "scores", node.GroupConfig{}, node.JSON[float64](), node.TypedOrigin[float64]{LoadMany: many})
	if err != nil {
		t.Fatal(err)
	}
	found, err := g.Group.GetMany(t.Context(), []string{"good", "NaN", "broken", "removed", "absent"})
	if len(found) != 1 || found["good"].String() != "1" || !slices.Equal(failedKeys(t, err), []string{"NaN", "broken"}) {
		t.Errorf("got %v, %v", found, err)
	}
}

func TestTypedGetManyErrorsNameTheirKeys(t *testing.T) {
	for name, load := range map[string]node.Loader{"without an origin": nil, "with an origin": echo().load} {
		t.Run(name, func(t *testing.T) {
			g := single(t, node.GroupConfig{Load: load, MaxKeyBytes: 4})
			mustSet(t, g, "good", "1")
			mustSet(t, g, "bad", "not JSON")
			found, err := node.NewTyped(g, node.JSON[int]()).GetMany(t.Context(), []string{"good", "bad", "too long"})
			if len(found) != 1 || !slices.Equal(failedKeys(t, err), []string{"bad", "too long"}) {
				t.Errorf("got %v, %v", found, err)
			}
		})
	}
}

func TestUndecodableValueReloadsOncePerCluster(t *testing.T) {
	for name, replicas := range map[string]int{"": 1, "with replicas": 2} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, s simulation) {
				nodes := s.start(3)
				o, codec := echo(), release("1")
				groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{Load: o.of(codec), Replicas: replicas})
				for _, first := range groups {
					before := o.calls.Load()
					keys := ownedBy(nodes[1], "scores", 1)
					mustSet(t, groups[0], keys[0], "damaged")
					for range 100 {
						mustGet(t, groups[2], keys[0], "damaged") // until the node has a hot copy
					}
					for range 3 {
						wantTyped(t, node.NewTyped(first, codec), keys[0], keys[0])
						for _, g := range groups {
							wantTyped(t, node.NewTyped(g, codec), keys[0], keys[0])
						}
						time.Sleep(2 * time.Second)
					}
					if n := o.calls.Load() - before; n != 1 {
						t.Errorf("%d loads of a damaged value, want 1", n)
					}
				}
			})
		})
	}
}

// release returns a codec that can decode only values of its own release.
func release(name string) node.Codec[string] {
	return node.Codec[string]{
		Marshal: func(v string) ([]byte, error) { return []byte(name + ":" + v), nil },
		Unmarshal: func(data []byte) (string, error) {
			v, ok := strings.CutPrefix(string(data), name+":")
			if !ok {
				return "", errors.New("of another release")
			}
			return v, nil
		},
	}
}

func (o *origin) of(release node.Codec[string]) node.Loader {
	return func(ctx context.Context, key string) (node.Value, error) {
		v, err := o.load(ctx, key)
		if err != nil {
			return node.Value{}, err
		}
		v.Data, err = release.Marshal(v.String())
		return v, err
	}
}

func wantTyped(t *testing.T, g node.Typed[string], key, want string) {
	t.Helper()
	if v, err := g.Get(t.Context(), key); err != nil || v != want {
		t.Errorf("Get(%q) = %q, %v; want %q", key, v, err, want)
	}
	if found, err := g.GetMany(t.Context(), []string{key}); err != nil || found[key] != want {
		t.Errorf("GetMany(%q) = %q, %v; want %q", key, found, err, want)
	}
}

func TestUndecodableOriginValueLoadsOncePerSecond(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o := echo()
		g := node.NewTyped(single(t, node.GroupConfig{Load: o.load}), release("1"))
		for range 1000 { // ten seconds
			if _, err := g.Get(t.Context(), "Tom"); err == nil || !strings.Contains(err.Error(), `"Tom"`) {
				t.Fatalf("got %v, want an error that names the key", err)
			}
			time.Sleep(10 * time.Millisecond)
		}
		if n := o.calls.Load(); n < 10 || n > 12 {
			t.Errorf("%d loads in ten seconds", n)
		}
	})
}

func TestUndecodableValueWithoutOriginIsAnError(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := node.NewTyped(single(t, node.GroupConfig{}), release("1"))
		mustSet(t, g.Group, "Tom", "damaged")
		for range 2 {
			if _, err := g.Get(t.Context(), "Tom"); err == nil || !strings.Contains(err.Error(), `unmarshal the value of "xxxxx"`) {
				t.Errorf("got %v, want an error that hides the key", err)
			}
			if found, err := g.GetMany(t.Context(), []string{"Tom"}); len(found) > 0 || !slices.Equal(failedKeys(t, err), []string{"Tom"}) {
				t.Errorf("got %v, %v, want an error for the key", found, err)
			}
			mustGet(t, g.Group, "Tom", "damaged")
		}
	})
}

func TestReleasesWithOtherCodecsServeSideBySide(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes := s.start(4)
		o := echo()
		var groups []node.Typed[string]
		for i, n := range nodes {
			codec := release([]string{"old", "new"}[i%2])
			g := newGroup(t, n, "scores", node.GroupConfig{Load: o.of(codec)})
			groups = append(groups, node.NewTyped(g, codec))
		}
		var keys []string
		for _, n := range nodes {
			keys = append(keys, ownedBy(n, "scores", 1)...)
		}
		seconds := testenv.Size(4, 10)
		var all sync.WaitGroup
		for _, g := range groups {
			for range 4 {
				all.Go(func() {
					for range seconds * 50 {
						for _, key := range keys {
							wantTyped(t, g, key, key)
						}
						time.Sleep(20 * time.Millisecond)
					}
				})
			}
		}
		all.Wait()
		if n, most := o.calls.Load(), int64(len(nodes)*len(keys)*(seconds+1)); n > most {
			t.Errorf("%d loads, want at most %d: one a second by each node", n, most)
		}
	})
}

func TestDeletedRowIsNotFoundWithAnyCodec(t *testing.T) {
	for reader := range 2 {
		simulate(t, func(t *testing.T, s simulation) {
			nodes := s.start(3)
			var vanished atomic.Bool
			groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{Replicas: 2, Load: func(ctx context.Context, key string) (node.Value, error) {
				if vanished.Load() {
					return node.Value{}, node.ErrNotFound
				}
				return echo().of(release("old"))(ctx, key)
			}})
			keys := ownedBy(nodes[0], "scores", 2)
			loaded, set := keys[0], keys[1]
			mustSet(t, groups[0], set, "old:set")
			for _, g := range groups {
				mustGet(t, g, loaded, "old:"+loaded)
			}
			vanished.Store(true)
			other := node.NewTyped(groups[reader], release("new"))
			if _, err := other.Get(t.Context(), loaded); !errors.Is(err, node.ErrNotFound) {
				t.Errorf("Get of the row: %v, want ErrNotFound", err)
			}
			if _, err := other.Get(t.Context(), set); err == nil || errors.Is(err, node.ErrNotFound) {
				t.Errorf("Get of the value that was Set: %v, want the codec's error", err)
			}
			for i, g := range groups {
				if v, err := g.Get(t.Context(), loaded); !errors.Is(err, node.ErrNotFound) {
					t.Errorf("node %d has %q, %v; want ErrNotFound", i, v, err)
				}
				mustGet(t, g, set, "old:set")
			}
		})
	}
}

func TestAWriteIsFinalThoughReleasesHaveOtherCodecs(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes := s.start(2)
		o := echo()
		var state string
		o.answer = func(context.Context, string) (node.Value, error) { return node.Value{Data: []byte(state)}, nil }
		var groups []node.Typed[string]
		for i, n := range nodes {
			codec := release([]string{"old", "new"}[i])
			groups = append(groups, node.NewTyped(newGroup(t, n, "scores", node.GroupConfig{Load: o.of(codec)}), codec))
		}
		key := ownedBy(nodes[0], "scores", 1)[0]
		for i := range 20 {
			state = strings.Repeat("x", i)
			var err error
			if writer := groups[i/2%2]; i%2 == 0 {
				err = writer.Remove(t.Context(), key)
			} else {
				err = writer.Set(t.Context(), key, state, 0)
			}
			if err != nil {
				t.Fatal(err)
			}
			for _, g := range groups {
				wantTyped(t, g, key, state)
			}
		}
	})
}

func TestSetDuringReloadOfCorruptValueIsKept(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes := s.start(2)
		codec := release("1")
		o := &origin{answer: func(ctx context.Context, _ string) (node.Value, error) {
			return node.Value{Data: []byte("old")}, sleep(ctx, time.Second)
		}}
		groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{Load: o.of(codec)})
		for i, g := range groups {
			key := ownedBy(nodes[0], "scores", 2)[i]
			mustSet(t, g, key, "damaged")
			var all sync.WaitGroup
			all.Go(func() {
				if v, err := node.NewTyped(g, codec).Get(t.Context(), key); err != nil || v != "old" {
					t.Errorf("Get = %q, %v; want what the origin had then", v, err)
				}
			})
			time.Sleep(500 * time.Millisecond)
			mustSet(t, g, key, "1:new")
			all.Wait()
			for _, g := range groups {
				wantTyped(t, node.NewTyped(g, codec), key, "new")
			}
		}
	})
}

func TestReleasesWithOtherCodecsLoadManyKeysAgainTogether(t *testing.T) {
	testenv.Long(t)
	simulate(t, func(t *testing.T, s simulation) {
		var calls atomic.Int64
		var groups []node.Typed[string]
		for i, n := range s.start(3) {
			many := func(ctx context.Context, keys []string) (map[string]string, time.Duration, error) {
				calls.Add(1)
				found := make(map[string]string)
				for _, key := range keys {
					found[key] = key
				}
				return found, 0, sleep(ctx, 10*time.Millisecond)
			}
			cfg := node.GroupConfig{MaxBytes: 8 << 20, MaxLoadKeys: 1000} // too little for all results
			g, err := node.NewTypedGroup(n, "scores", cfg, release([]string{"old", "new"}[i/2]), node.TypedOrigin[string]{LoadMany: many})
			if err != nil {
				t.Fatal(err)
			}
			groups = append(groups, g)
		}
		keys := testKeys(8000)
		for range 2 {
			var all sync.WaitGroup
			for range 3 {
				all.Go(func() {
					if found, _ := groups[2].GetMany(t.Context(), keys); len(found) != len(keys) {
						t.Errorf("%d of %d keys were found", len(found), len(keys))
					}
				})
			}
			all.Wait()
			if n := calls.Swap(0); n > 50 {
				t.Errorf("%d calls of LoadMany", n)
			}
		}
	})
}
