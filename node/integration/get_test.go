package integration_test

import (
	"context"
	"errors"
	"fmt"
	"maps"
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

func TestGetKeepsAValueForItsTTL(t *testing.T) {
	loadedWith := func(ttl time.Duration) func(context.Context, string) (node.Value, error) {
		return func(context.Context, string) (node.Value, error) { return node.Value{Data: []byte("v"), TTL: ttl}, nil }
	}
	for _, test := range []struct {
		name      string
		cfg       node.GroupConfig
		loaded    time.Duration
		wait      time.Duration
		wantLoads int64
	}{
		{"no expiry", node.GroupConfig{}, 0, 24 * time.Hour, 1},
		{"the group's TTL, not yet over", node.GroupConfig{TTL: time.Minute}, 0, time.Minute - 1, 1},
		{"the group's TTL, over", node.GroupConfig{TTL: time.Minute}, 0, time.Minute, 2},
		{"the value's TTL wins", node.GroupConfig{TTL: time.Minute}, time.Second, time.Second, 2},
		{"jitter shortens by at most itself", node.GroupConfig{TTL: time.Minute, Jitter: time.Second}, 0, 59 * time.Second, 1},
		{"jitter never lengthens", node.GroupConfig{TTL: time.Minute, Jitter: time.Second}, 0, time.Minute, 2},
		{"jitter leaves half of a life", node.GroupConfig{TTL: time.Second, Jitter: time.Hour}, 0, time.Second / 2, 1},
		{"a negative TTL is not kept", node.GroupConfig{}, -1, 0, 2},
	} {
		t.Run(test.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				o := &origin{answer: loadedWith(test.loaded)}
				test.cfg.Load = o.load
				g := single(t, test.cfg)
				mustGet(t, g, "Tom", "v")
				time.Sleep(test.wait)
				mustGet(t, g, "Tom", "v")
				if n := o.calls.Load(); n != test.wantLoads {
					t.Errorf("%d loads, want %d", n, test.wantLoads)
				}
			})
		})
	}
}

func TestGetReportsRemainingTTL(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := single(t, node.GroupConfig{TTL: time.Minute, StaleFor: time.Hour, Load: numbered().load})
		mustGet(t, g, "Tom", "1")
		time.Sleep(20 * time.Second)
		if v, err := g.Get(t.Context(), "Tom"); err != nil || v.TTL != 40*time.Second {
			t.Errorf("TTL is %v, %v; want 40s", v.TTL, err)
		}
	})
}

func TestGetLetsAnAbsentKeyHaveItsOwnTTL(t *testing.T) {
	for ttl, want := range map[time.Duration]int{0: 5, time.Minute: 1, -1: 10} { // loads in ten seconds
		synctest.Test(t, func(t *testing.T) {
			loads := 0
			g := single(t, node.GroupConfig{NegativeTTL: 2 * time.Second, Load: func(context.Context, string) (node.Value, error) {
				loads++
				return node.Value{TTL: ttl}, node.ErrNotFound
			}})
			for range 10 {
				if _, err := g.Get(t.Context(), "k"); !errors.Is(err, node.ErrNotFound) {
					t.Errorf("error %v, want %v", err, node.ErrNotFound)
				}
				time.Sleep(time.Second)
			}
			if loads != want {
				t.Errorf("TTL %v: %d loads in 10 s, want %d", ttl, loads, want)
			}
		})
	}
}

func TestGetRemembersAnAbsentKeyForNegativeTTL(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o := &origin{answer: func(context.Context, string) (node.Value, error) {
			return node.Value{}, fmt.Errorf("select: %w", node.ErrNotFound)
		}}
		g := single(t, node.GroupConfig{NegativeTTL: time.Second, Load: o.load})
		get := func() {
			t.Helper()
			if _, err := g.Get(t.Context(), "Nobody"); !errors.Is(err, node.ErrNotFound) {
				t.Errorf("got %v, want ErrNotFound", err)
			}
		}
		for range 1000 {
			get()
		}
		if n := o.calls.Load(); n != 1 {
			t.Errorf("%d loads within NegativeTTL, want 1", n)
		}
		time.Sleep(time.Second)
		get()
		mustRemove(t, g, "Nobody")
		get()
		if n := o.calls.Load(); n != 3 {
			t.Errorf("%d loads after expiry and removal, want 3", n)
		}
		if s := g.Stats(); s.OriginErrors != 0 {
			t.Errorf("not found was counted as %d errors", s.OriginErrors)
		}
	})
}

func TestGetWorksWithTTLsOfAnyLength(t *testing.T) {
	for _, ttl := range []time.Duration{1, time.Nanosecond * 1000, time.Hour, math.MaxInt64} {
		for _, staleFor := range []time.Duration{0, 1, math.MaxInt64} {
			synctest.Test(t, func(t *testing.T) {
				o := numbered()
				g := single(t, node.GroupConfig{TTL: ttl, StaleFor: staleFor, Jitter: math.MaxInt64, Load: o.load})
				for range 3 {
					mustGet(t, g, "Tom", "1")
				}
			})
		}
	}
}

// Without an origin, nobody else is asked after a peek. So peeks must go on, even after many in
// vain.
func TestGetWithoutOriginFindsValueOnPreviousOwner(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes := s.start(3)
		g, keys := withoutHandoff(t, nodes, node.GroupConfig{})
		for _, key := range ownedBy(nodes[0], "scores", 200) {
			mustMiss(t, g, key)
		}
		mustEcho(t, g, keys)
	})
}

// A member needs minutes to hand over gigabytes.
func TestGetAsksPreviousOwnersDuringHandoff(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		g, keys := withoutHandoff(t, s.start(2), node.GroupConfig{Load: nothing})
		pauseFor(2 * time.Minute)
		mustEcho(t, g, keys)
	})
}

func TestGetOnJoinerAsksPreviousOwnersBeforeOrigin(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		o, keys := echo(), testKeys(300)
		nodes, groups, cfg := s.loaded(2, o, keys)
		third := s.node("")
		groups = append(groups, nodetest.Group(t, []*node.Node{third}, "scores", cfg)...)
		mustJoin(t, third, nodes[0].Self().GossipAddr)
		nodetest.WaitAgreed(t, nodes[0], nodes[1], third)
		mustEcho(t, groups[0], keys)
		if n := o.calls.Load(); n > int64(len(keys)+len(keys)/200) {
			t.Errorf("%d loads of %d keys: the joining node did not take over warm", n, len(keys))
		}
		if n := groups[2].Stats().Owned.Entries; n == 0 {
			t.Error("the joining node holds nothing")
		}
	})
}

func TestGetWithoutALoaderFindsWhatWasSet(t *testing.T) {
	g := single(t, node.GroupConfig{})
	if _, err := g.Get(t.Context(), "Tom"); !errors.Is(err, node.ErrNotFound) {
		t.Errorf("got %v, want ErrNotFound", err)
	}
	mustSet(t, g, "Tom", "630")
	mustGet(t, g, "Tom", "630")
	if err := g.Set(t.Context(), "Tom", node.Value{TTL: -1}); err == nil {
		t.Error("a negative TTL was accepted")
	}
}

func TestGetAfterAWriteDoesNotWaitForTheLoadBeforeIt(t *testing.T) {
	type write = func(g *node.Group, ctx context.Context, key string) error
	remove := func(g *node.Group, ctx context.Context, key string) error { return g.Remove(ctx, key) }
	set := func(g *node.Group, ctx context.Context, key string) error {
		return g.Set(ctx, key, node.Value{Data: []byte(key)})
	}
	purge := func(g *node.Group, ctx context.Context, _ string) error { return g.Purge(ctx) }
	for name, writes := range map[string][]write{
		"remove": {remove}, "set": {set}, "prefix": {(*node.Group).RemovePrefix}, "purge": {purge}, "three loads hang": {remove, remove, remove},
	} {
		for _, many := range []bool{false, true} {
			t.Run(name, func(t *testing.T) {
				simulate(t, func(t *testing.T, s simulation) {
					nodes, o := s.start(3), new(origin)
					o.answer = func(ctx context.Context, key string) (node.Value, error) {
						if int(o.calls.Load()) <= len(writes) {
							return node.Value{}, sleep(ctx, time.Hour)
						}
						return node.Value{Data: []byte(key)}, nil
					}
					groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{Load: o.load})
					key := ownedBy(nodes[0], "scores", 1)[0]
					for _, write := range writes {
						go groups[1].Get(t.Context(), key)
						time.Sleep(time.Second)
						if err := write(groups[2], t.Context(), key); err != nil {
							t.Fatal(err)
						}
					}
					began := time.Now()
					if many {
						wantMany(t, groups[1], []string{key})
					} else {
						mustGet(t, groups[1], key, key)
					}
					if took, loads := time.Since(began), int(o.calls.Load()); took > 10*time.Millisecond || loads > len(writes)+1 {
						t.Errorf("it took %v, and there were %d loads", took, loads)
					}
				})
			})
		}
	}
}

func TestGetLoadsOnceUnderConstantRemovals(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes := s.start(2)
		o := &origin{answer: func(ctx context.Context, key string) (node.Value, error) {
			return node.Value{Data: []byte(key)}, sleep(ctx, time.Second)
		}}
		groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{Load: o.load})
		key := ownedBy(nodes[0], "scores", 1)[0]
		var answered atomic.Bool
		var remover sync.WaitGroup
		remover.Go(func() {
			for !answered.Load() && groups[0].Remove(t.Context(), key) == nil {
				time.Sleep(time.Millisecond)
			}
		})
		began := time.Now()
		wantGet(t, groups[1], key, key)
		if answered.Store(true); time.Since(began) > time.Second+moment || o.calls.Load() > 6 {
			t.Errorf("it took %v and %d loads", time.Since(began), o.calls.Load())
		}
		remover.Wait()
	})
}

// The hot set takes a quarter of the cluster's memory, and the scan three times that memory. A key
// of the scan that is read twice was used once since its load, which does not make it popular.
func TestGetsOfAScanLeaveTheHotSetOfAClusterAlone(t *testing.T) {
	testenv.Long(t)
	const members, valueBytes, valuesPerMember = 3, 16 << 10, 64
	for _, c := range []struct {
		name                     string
		readers, replicas, reads int
	}{
		{"read through all members", members, 1, 1},
		{"read through one member, which has copies", 1, 1, 1},
		{"the scan reads each key twice", members, 1, 2},
		{"with replicas", members, 2, 1},
	} {
		t.Run(c.name, func(t *testing.T) {
			simulate(t, func(t *testing.T, s simulation) {
				o := &origin{answer: func(context.Context, string) (node.Value, error) {
					return node.Value{Data: make([]byte, valueBytes)}, nil
				}}
				cfg := node.GroupConfig{Load: o.load, MaxBytes: valuesPerMember * valueBytes, Replicas: c.replicas}
				groups := nodetest.Group(t, s.start(members), "scores", cfg)
				loadsFor := func(g *node.Group, prefix string, keys, reads int) int {
					before := o.calls.Load()
					for i := range keys * reads {
						if _, err := g.Get(t.Context(), fmt.Sprint(prefix, i/reads)); err != nil {
							t.Fatal(err)
						}
					}
					return int(o.calls.Load() - before)
				}
				room := members * valuesPerMember / c.replicas
				for round := range 4 {
					loadsFor(groups[round%c.readers], "hot", room/4, 1)
				}
				time.Sleep(3 * lease) // heartbeats report the hits of copies
				loadsFor(groups[0], "cold", 3*room, c.reads)
				// Another member asks, so that the first one's copies do not hide what owners have
				// lost.
				if lost := loadsFor(groups[1], "hot", room/4, 1); lost > 0 {
					t.Errorf("a scan has evicted %d of %d hot keys", lost, room/4)
				}
			})
		})
	}
}

// If a caller appends to a value, it must not overwrite what other callers got. An empty value is
// not nil, because JSON would turn nil into null.
func TestGetResultHasNoSpareCapacityAndIsNeverNil(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes := s.start(4)
		load := func(_ context.Context, key string) (node.Value, error) {
			if strings.HasPrefix(key, "empty") {
				return node.Value{}, nil
			}
			return node.Value{Data: append(make([]byte, 0, 1000), key...)}, nil
		}
		cfg := node.GroupConfig{Load: load, MaxKeyBytes: 64 << 10}
		groups := nodetest.Group(t, nodes[:3], "scores", cfg)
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
				handoffOf(nodes[0]).Stop()
				newGroup(t, nodes[3], "scores", cfg)
			}
		}
	})
}

func TestSharedLoadResultIsSafeToAppendTo(t *testing.T) {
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
