package integration_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/internal/expiry"
	"github.com/p2pcache/p2pcache/node/internal/message"
	"github.com/p2pcache/p2pcache/node/nodetest"
	"github.com/p2pcache/p2pcache/transport"
)

// mortalOrigin returns each key as its value until it is down. A key's prefix says what the Loader
// sets for it.
type mortalOrigin struct {
	down        atomic.Bool
	revalidated atomic.Int64
}

func (o *mortalOrigin) load(ctx context.Context, key string) (node.Value, error) {
	if o.down.Load() {
		return node.Value{}, errors.New("the origin is down")
	}
	switch kind, _, _ := strings.Cut(key, "/"); kind {
	case "strict":
		node.SetStale(ctx, node.Stale{})
	case "marked":
		node.SetStale(ctx, node.Stale{IfError: time.Hour})
	case "previous":
		node.SetStale(ctx, node.Stale{})
		node.KeepForPrevious(ctx)
	case "absent":
		return node.Value{}, node.ErrNotFound
	}
	if _, ok := node.Previous(ctx); ok {
		o.revalidated.Add(1)
	}
	return node.Value{Data: []byte(key)}, nil
}

// config returns a group whose values are fresh for 10 s, and stand in for an hour.
func (o *mortalOrigin) config(replicas int) node.GroupConfig {
	return node.GroupConfig{Load: o.load, TTL: 10 * time.Second, StaleIfError: time.Hour, Replicas: replicas}
}

// keysOfKind returns 12 keys with each of some prefixes.
func keysOfKind(kinds ...string) (keys []string) {
	for _, kind := range kinds {
		for i := range 12 {
			keys = append(keys, fmt.Sprint(kind, "/", i))
		}
	}
	return keys
}

// wantServed checks how many of some keys a group serves.
func wantServed(t *testing.T, g *node.Group, keys []string, want int) {
	t.Helper()
	got := 0
	for _, key := range keys {
		if v, err := g.Get(t.Context(), key); err == nil && string(v.Data) == key {
			got++
		}
	}
	if got != want {
		t.Errorf("%d of the keys from %s on are served, want %d", got, keys[0], want)
	}
}

// joinWith starts a member with the group, and waits until all agree on the ring.
func (s simulation) joinWith(cfg node.GroupConfig, others ...*node.Node) (*node.Node, *node.Group) {
	time.Sleep(time.Millisecond) // of two lone members, the older one keeps its entries
	n := s.node("")
	g := newGroup(s.t, n, "scores", cfg)
	join(s.t, n, others[0])
	nodetest.WaitAgreed(s.t, append(slices.Clone(others), n)...)
	return n, g
}

// move gets the entries of the first member to a second one, whose group it returns. fill stores
// them, and lets them age.
type move func(t *testing.T, s simulation, first, second node.GroupConfig, fill func(*node.Group)) *node.Group

func byLeave(t *testing.T, s simulation, first, second node.GroupConfig, fill func(*node.Group)) *node.Group {
	nodes := s.start(1)
	fill(nodetest.Group(t, nodes, "scores", first)[0])
	_, g := s.joinWith(second, nodes...)
	mustLeave(t, nodes[0])
	return g
}

func byReplication(t *testing.T, s simulation, first, second node.GroupConfig, fill func(*node.Group)) *node.Group {
	first.Replicas, second.Replicas = 2, 2
	nodes := s.start(2)
	fill(nodetest.Group(t, nodes[:1], "scores", first)[0])
	g := nodetest.Group(t, nodes[1:], "scores", second)[0]
	time.Sleep(3 * time.Second)
	nodes[0].Close()
	nodetest.WaitAgreed(t, nodes[1])
	return g
}

func byPeeks(t *testing.T, s simulation, first, second node.GroupConfig, fill func(*node.Group)) *node.Group {
	nodes := s.start(1)
	fill(nodetest.Group(t, nodes, "scores", first)[0])
	handoffOf(nodes[0]).Stop()
	_, g := s.joinWith(second, nodes...)
	return g
}

func TestAnEntryTravelsWithItsStaleTimesAndMarks(t *testing.T) {
	standIns, others := keysOfKind("plain", "marked", "set"), keysOfKind("strict", "previous", "removed")
	for name, move := range map[string]move{"leave": byLeave, "replication": byReplication, "peeks": byPeeks} {
		for _, age := range []time.Duration{0, 11 * time.Second} {
			t.Run(fmt.Sprint(name, " after ", age), func(t *testing.T) {
				simulate(t, func(t *testing.T, s simulation) {
					var o mortalOrigin
					// The settings of the second member do not count for the values that it takes
					// over.
					second := node.GroupConfig{Load: o.load, StaleFor: 2 * time.Hour}
					g := move(t, s, o.config(1), second, func(g *node.Group) {
						wantServed(t, g, slices.Concat(standIns, others), len(standIns)+len(others))
						for _, key := range keysOfKind("set") {
							mustSet(t, g, key, key)
						}
						time.Sleep(age)
						o.down.Store(true)
					})
					mustRemove(t, g, keysOfKind("removed")...)
					wantServed(t, g, standIns, len(standIns))
					if age == 0 && name == "peeks" {
						wantServed(t, g, others, 24)
					}
					time.Sleep(11 * time.Second)
					wantServed(t, g, standIns, len(standIns))
					wantServed(t, g, others, 0)
					o.down.Store(false)
					if wantServed(t, g, keysOfKind("previous"), 12); o.revalidated.Load() != 12 {
						t.Errorf("%d of 12 loads had the previous value", o.revalidated.Load())
					}
				})
			})
		}
	}
}

func TestReplicasServeStaleWithOwnersTimes(t *testing.T) {
	for _, times := range []node.GroupConfig{{StaleFor: time.Minute}, {StaleIfError: time.Minute}} {
		simulate(t, func(t *testing.T, s simulation) {
			var o mortalOrigin
			nodes := s.start(2)
			times.Load, times.TTL, times.Replicas = o.load, 10*time.Second, 2
			owner := nodetest.Group(t, nodes[:1], "scores", times)[0]
			replica := nodetest.Group(t, nodes[1:], "scores", node.GroupConfig{Load: o.load, Replicas: 2})[0]
			time.Sleep(2 * time.Second)
			keys := ownedBy(nodes[0], "scores", 3)
			mustGet(t, owner, keys[0], keys[0])
			mustSet(t, owner, keys[1], keys[1])
			mustUpdate(t, owner, keys[2], node.Update{Op: node.Put, Data: []byte(keys[2]), Flags: 7, TTL: time.Hour})
			mustUpdate(t, owner, keys[2], node.Update{Op: node.Touch, TTL: 10 * time.Second})
			time.Sleep(11 * time.Second)
			o.down.Store(true)
			nodes[0].Close()
			wantServed(t, replica, keys, 3) // in place of the owner
			if item, _ := replica.GetItem(t.Context(), keys[2]); item.Flags != 7 {
				t.Errorf("the flags are %d", item.Flags)
			}
			time.Sleep(50 * time.Second)
			wantServed(t, replica, keys, 3)
			time.Sleep(10 * time.Second)
			wantServed(t, replica, keys, 0)
		})
	}
}

func TestFailedPeeksDoNotFailCachedGets(t *testing.T) {
	for _, groupTimes := range []bool{true, false} {
		simulate(t, func(t *testing.T, s simulation) {
			var o mortalOrigin
			cfg, keys := o.config(1), keysOfKind("marked")
			if !groupTimes {
				cfg.StaleIfError = 0
			}
			g := byPeeks(t, s, cfg, cfg, func(g *node.Group) {
				wantServed(t, g, keys, len(keys))
				time.Sleep(11 * time.Second)
			})
			o.down.Store(!groupTimes)
			for i := range 200 {
				_, _ = g.Get(t.Context(), fmt.Sprint("absent/", i))
			}
			o.down.Store(true)
			wantServed(t, g, keys, len(keys))
		})
	}
}

func TestAFullMemberTakesStaleValuesOnlyWhileItsOriginFails(t *testing.T) {
	for _, down := range []bool{false, true} {
		simulate(t, func(t *testing.T, s simulation) {
			var o mortalOrigin
			nodes, cfg := s.start(2), o.config(1)
			cfg.MaxBytes = 256 << 10
			groups := nodetest.Group(t, nodes, "scores", cfg)
			mustEcho(t, groups[0], ownedBy(nodes[0], "scores", 10))
			time.Sleep(11 * time.Second)
			own := ownedBy(nodes[1], "scores", 401)
			for _, key := range own[1:] {
				mustSet(t, groups[1], key, strings.Repeat("v", 1<<10))
			}
			o.down.Store(down)
			_, _ = groups[1].Get(t.Context(), own[0])
			mustLeave(t, nodes[0])
			if p := handoffOf(nodes[0]).Progress(); p.Given+p.Refused != 10 || (p.Given == 10) != down || (p.Refused == 10) == down {
				t.Errorf("down %v: %+v", down, p)
			}
		})
	}
}

// Only a life tells whether the origin has forbidden to serve a value stale.
func TestOnlyAWrittenValueWithoutALifeGetsStaleIfError(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		var o mortalOrigin
		nodes := s.start(1)
		g, clock := nodetest.Group(t, nodes, "scores", o.config(1))[0], clockOf(nodes[0])
		for key, version := range map[string]uint64{"loaded": clock.Now(), "written": clock.NowWrite()} {
			handOff(g, key, message.Entry{Data: []byte("sent"), Version: version, Sent: expiry.Sent{TTL: time.Second}})
		}
		o.down.Store(true)
		mustGet(t, g, "loaded", "sent")
		time.Sleep(2 * time.Second)
		if mustGet(t, g, "written", "sent"); second(g.Get(t.Context(), "loaded")) == nil {
			t.Error("the loaded value stands in")
		}
		for _, life := range []string{"\xff", "\x01\x01"} {
			e := message.Entry{Version: clock.Now(), Sent: expiry.Sent{Life: life, Stale: true}}
			if code := handOff(g, "invalid", e).Encode().Code; code != transport.BadRequest {
				t.Errorf("an entry with the life %q: %v", life, code)
			}
		}
	})
}

func TestWaitingGetKeepsStaleValueIfKeyMoves(t *testing.T) {
	const soft = 3 * time.Second
	moves := map[string]func(*testing.T, simulation, node.GroupConfig, []*node.Node){
		"join":  func(_ *testing.T, s simulation, cfg node.GroupConfig, nodes []*node.Node) { s.joinWith(cfg, nodes...) },
		"leave": func(t *testing.T, _ simulation, _ node.GroupConfig, nodes []*node.Node) { mustLeave(t, nodes[0]) },
	}
	for name, move := range moves {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, s simulation) {
				var hangs atomic.Bool
				cfg := node.GroupConfig{TTL: time.Second, StaleIfError: time.Hour, SoftTimeout: soft, LoadTimeout: 4 * soft}
				cfg.Load = func(ctx context.Context, key string) (node.Value, error) {
					if hangs.Load() {
						<-ctx.Done()
					}
					return node.Value{Data: []byte(key)}, ctx.Err()
				}
				nodes := s.start(2)
				groups, keys := nodetest.Group(t, nodes, "scores", cfg), ownedBy(nodes[0], "scores", 30)
				wantServed(t, groups[0], keys, len(keys))
				time.Sleep(2 * time.Second)
				hangs.Store(true)
				var gets sync.WaitGroup
				for i := range keys {
					gets.Go(func() {
						began := time.Now()
						v, err := groups[i%2].Get(t.Context(), keys[i])
						if v.String() != keys[i] || time.Since(began) > soft+soft/10 {
							t.Errorf("member %d got %q, %v after %v", i%2, v, err, time.Since(began))
						}
					})
				}
				time.Sleep(soft / 10)
				move(t, s, cfg, nodes)
				gets.Wait()
				if time.Sleep(8 * soft); name == "join" && held(groups) >= len(keys) {
					t.Error("the former owner keeps the entries after their loads have ended")
				}
			})
		})
	}
}
