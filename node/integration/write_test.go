package integration_test

import (
	"context"
	"errors"
	"flag"
	"math/rand/v2"
	"net"
	"runtime"
	"runtime/debug"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/p2pcache/p2pcache/internal/testenv"
	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/internal/inspect"
	"github.com/p2pcache/p2pcache/node/internal/message"
	"github.com/p2pcache/p2pcache/node/nodetest"
	"github.com/p2pcache/p2pcache/transport"
)

func TestSetRemoveAndPurgeReachEveryCopy(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes := s.start(3)
		o := numbered()
		groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{Load: o.load, HotTTL: time.Hour})
		read := func(want string) {
			t.Helper()
			for _, g := range groups {
				for range 50 { // often enough for copies to be kept
					mustGet(t, g, "Tom", want)
				}
			}
		}
		read("1")
		for i, g := range groups {
			mustSet(t, g, "Tom", "set by "+strconv.Itoa(i))
			read("set by " + strconv.Itoa(i))
			mustRemove(t, g, "other", "Tom")
			read(strconv.Itoa(2*i + 2))
			mustPurge(t, g)
			read(strconv.Itoa(2*i + 3))
		}
		var hot uint64
		for _, g := range groups {
			hot += g.Stats().Gets[node.SourceHot]
		}
		if hot == 0 {
			t.Error("no hot copy was ever used: the test showed nothing")
		}
	})
}

func TestRemoveNamesUnreachedMembers(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes, stoppers := s.startStoppable(3)
		groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{Load: echo().load})
		silent, key := nodes[2].Self().Name, ownedBy(nodes[2], "scores", 1)[0]
		stoppers[2].stop()
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		err := groups[0].Remove(ctx, key)
		if missed, ok := errors.AsType[*node.UnreachableError](err); !ok || len(missed.Members) != 1 || missed.Members[0] != silent {
			t.Fatalf("got %v, want an UnreachableError that names %s", err, silent)
		}
		if err := groups[0].Remove(t.Context(), key); err != nil {
			t.Errorf("with time for the member's exclusion: %v", err)
		}
	})
}

func TestWriteWhoseOwnerIsDeadWaitsForTheNextOne(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes := s.start(3)
		groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{Replicas: 2})
		key := ownedInOrder(nodes, "scores")
		mustUpdate(t, groups[2], key, count(1))
		nodes[0].Close()
		settle() // its connections have ended
		if got := mustUpdate(t, groups[2], key, count(1)); string(got.Data) != "2" {
			t.Errorf("the second increment returns %q", got.Data)
		}
	})
}

// Large values on their way to an owner must leave memory for those that owners send to replicas.
func TestSetsOfLargeValuesDoNotDeadlockOnMemory(t *testing.T) {
	limit := debug.SetMemoryLimit(192 << 20) // so that the values in transit may take 16 MiB
	simulate(t, func(t *testing.T, s simulation) {
		nodes := s.start(3)
		debug.SetMemoryLimit(limit)
		groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{Replicas: 2})
		value := strings.Repeat("v", 4<<20)
		var all sync.WaitGroup
		began := time.Now()
		for i, key := range testKeys(testenv.Size(15, 48)) {
			all.Go(func() { mustSet(t, groups[i%3], key, value) })
		}
		if all.Wait(); time.Since(began) > time.Second {
			t.Errorf("they took %v", time.Since(began))
		}
	})
}

func TestWriteDiscardsResultOfEarlierLoad(t *testing.T) {
	for name, write := range map[string]func(context.Context, *node.Group) error{
		"Remove": func(ctx context.Context, g *node.Group) error { return g.Remove(ctx, "Tom") },
		"Purge":  func(ctx context.Context, g *node.Group) error { return g.Purge(ctx) },
		"Set": func(ctx context.Context, g *node.Group) error {
			return g.Set(ctx, "Tom", node.Value{Data: []byte("2")})
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				o := &origin{}
				o.answer = func(ctx context.Context, _ string) (node.Value, error) {
					v := strconv.FormatInt(o.calls.Load(), 10)
					return node.Value{Data: []byte(v)}, sleep(ctx, time.Second)
				}
				g := single(t, node.GroupConfig{Load: o.load})
				var all sync.WaitGroup
				all.Go(func() { wantGet(t, g, "Tom", "1") })
				time.Sleep(time.Second / 2)
				if err := write(t.Context(), g); err != nil {
					t.Fatal(err)
				}
				mustGet(t, g, "Tom", "2")
				all.Wait()
				mustGet(t, g, "Tom", "2")
			})
		})
	}
}

func TestRemoveDuringLoadsLeavesNothingOld(t *testing.T) {
	var current atomic.Int64
	g := single(t, node.GroupConfig{Load: func(context.Context, string) (node.Value, error) {
		v := current.Load()
		for range rand.IntN(4) {
			runtime.Gosched()
		}
		return node.Value{Data: []byte(strconv.FormatInt(v, 10))}, nil
	}})
	for round := int64(1); round <= int64(testenv.Size(2000, 10_000)); round++ {
		var others sync.WaitGroup
		for range 2 {
			others.Go(func() { g.Get(t.Context(), "Tom") })
		}
		current.Store(round)
		mustRemove(t, g, "Tom")
		mustGet(t, g, "Tom", strconv.FormatInt(round, 10))
		others.Wait()
	}
}

// TestRemoveLeavesNoStaleReadOnAnyNode removes keys while all nodes read them, with hot copies and
// loads under way. The ring has just changed, so that previous owners are asked too.
func TestRemoveLeavesNoStaleReadOnAnyNode(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		const rounds, keys = 300, 4
		nodes := s.start(3)
		var current [keys]atomic.Int64
		o := &origin{answer: func(_ context.Context, key string) (node.Value, error) {
			i, err := strconv.Atoi(key)
			if err != nil {
				return node.Value{}, err
			}
			v := current[i].Load()
			runtime.Gosched()
			return node.Value{Data: []byte(strconv.FormatInt(v, 10))}, nil
		}}
		groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{Load: o.load, HotTTL: time.Hour})
		random := rand.New(rand.NewPCG(1, 2))
		for round := int64(1); round <= rounds; round++ {
			i, remover := random.IntN(keys), random.IntN(len(groups))
			key := strconv.Itoa(i)
			var others sync.WaitGroup
			for _, g := range groups {
				others.Go(func() { g.Get(t.Context(), key) })
			}
			current[i].Store(round)
			mustRemove(t, groups[remover], key)
			for _, g := range groups {
				mustGet(t, g, key, strconv.FormatInt(round, 10))
			}
			others.Wait()
		}
	})
}

// The Sets are concurrent.
func TestSetsConvergeOnAllReplicas(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes := s.start(3)
		groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{Replicas: 3})
		keys := testKeys(50)
		var all sync.WaitGroup
		for i, g := range groups {
			all.Go(func() {
				for _, key := range keys {
					if err := g.Set(t.Context(), key, node.Value{Data: []byte(strconv.Itoa(i))}); err != nil {
						t.Error(err)
					}
				}
			})
		}
		all.Wait()
		for _, key := range keys {
			want, err := groups[0].Get(t.Context(), key)
			if err != nil {
				t.Fatal(err)
			}
			for _, g := range groups[1:] {
				mustGet(t, g, key, want.String())
			}
		}
	})
}

// TestWriteRejectsLateOlderValues sends a member copies from before a write that the member knows
// of, as another member would.
func TestWriteRejectsLateOlderValues(t *testing.T) {
	g := single(t, node.GroupConfig{})
	send := func(key string, version uint64) transport.Response {
		return handOff(g, key, message.Entry{Data: []byte("late"), Version: version}).Encode()
	}
	if resp := send("Sam", 1); resp.Code != transport.OK {
		t.Errorf("a copy of a key that nothing is known of: %v", resp.Code)
	}
	mustGet(t, g, "Sam", "late")
	if err := errors.Join(g.Remove(t.Context(), "Tom"), g.Set(t.Context(), "Jack", node.Value{Data: []byte("new")})); err != nil {
		t.Fatal(err)
	}
	if resp := send("Sam", 1); resp.Code != transport.OK {
		t.Errorf("the same copy once more: %v", resp.Code)
	}
	for _, key := range []string{"Tom", "Jack"} {
		if resp := send(key, 1); resp.Code != transport.Superseded {
			t.Errorf("a late copy of %s: %v", key, resp.Code)
		}
	}
	mustGet(t, g, "Jack", "new")
	if _, err := g.Get(t.Context(), "Tom"); !errors.Is(err, node.ErrNotFound) {
		t.Errorf("what was removed came back: %v", err)
	}
	mustPurge(t, g)
	if resp := send("any", 1); resp.Code != transport.Superseded {
		t.Errorf("a late copy after a purge: %v", resp.Code)
	}
}

// handOff gives a member an entry in its current view, as another member would.
func handOff(g *node.Group, key string, e message.Entry) *message.Ack {
	inside := inspect.Of(g)
	return new(inside.Propagation.ServeHandoff(context.Background(), &message.Handoff{View: inside.View().Tag, Key: key, Entry: e}))
}

func TestHandoffFromAnotherViewIsRefused(t *testing.T) {
	g := single(t, node.GroupConfig{})
	inside := inspect.Of(g)
	late := message.Handoff{View: inside.View().Tag + 1, Key: "Tom", Entry: message.Entry{Data: []byte("late"), Version: 1}}
	if ack := inside.Propagation.ServeHandoff(t.Context(), &late); !errors.Is(ack.Err, message.ErrOtherView) {
		t.Errorf("got %v", ack.Err)
	}
	mustMiss(t, g, "Tom")
}

func TestGetRacingSetIsAnswered(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes := s.start(3)
		groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{HotTTL: -1})
		keys := testKeys(4)
		set := func(g *node.Group, key string) {
			if err := g.Set(t.Context(), key, node.Value{Data: []byte("set")}); err != nil {
				t.Error(err)
			}
		}
		for _, key := range keys {
			set(groups[0], key)
		}
		var all sync.WaitGroup
		for _, g := range groups {
			all.Go(func() {
				for i := range 300 {
					set(g, keys[i%len(keys)])
				}
			})
			all.Go(func() {
				for i := range 3000 {
					if !wantGet(t, g, keys[i%len(keys)], "set") {
						return
					}
				}
			})
		}
		all.Wait()
	})
}

func TestSetOfOversizedValueKeepsOldValue(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes := s.start(3)
		groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{MaxBytes: 1 << 20})
		mustSet(t, groups[0], "Tom", "630")
		for _, g := range groups {
			if err := g.Set(t.Context(), "Tom", node.Value{Data: make([]byte, 1<<20)}); !errors.Is(err, node.ErrTooLarge) {
				t.Errorf("got %v, want ErrTooLarge", err)
			}
			mustGet(t, g, "Tom", "630")
		}
	})
}

// allRequests returns the number of requests that all members have sent for a group.
func allRequests(groups []*node.Group) (sum uint64) {
	for _, g := range groups {
		sum += requests(g)
	}
	return sum
}

var costSizes = flag.String("members", testenv.Size("5", "3,12"), "numbers of members for TestWriteCostsTheSameInAnyCluster, with commas")

// A run with 200 members takes four minutes and 9 GB:
//
//	go test -run WriteCostsTheSame -v ./node/integration -args -members 200
func TestWriteCostsTheSameInAnyCluster(t *testing.T) {
	for size := range strings.SplitSeq(*costSizes, ",") {
		members, err := strconv.Atoi(size)
		if err != nil {
			t.Fatal(err)
		}
		t.Run(size, func(t *testing.T) {
			simulate(t, func(t *testing.T, s simulation) {
				nodes, keys := s.start(members), testKeys(3000)
				for _, replicas := range []int{1, 2} {
					groups := nodetest.Group(t, nodes, "replicas"+strconv.Itoa(replicas), node.GroupConfig{Replicas: replicas})
					for i, key := range keys {
						mustSet(t, groups[i%members], key, "v")
					}
					each := float64(allRequests(groups)) / float64(len(keys))
					t.Logf("%d members with %d replicas, just started: %.3f requests a write", members, replicas, each)
					if each > float64(replicas)+0.05 {
						t.Errorf("%.2f requests a write with %d replicas", each, replicas)
					}
				}
			})
		})
	}
}

func TestSetThatDoesNotFitIsAnError(t *testing.T) {
	g := single(t, node.GroupConfig{MaxBytes: 2 << 10})
	if err := g.Set(t.Context(), "Tom", node.Value{Data: make([]byte, 2<<10)}); !errors.Is(err, node.ErrTooLarge) {
		t.Errorf("got %v, want ErrTooLarge", err)
	}
}

// Concurrent Sets wait for the connections to the replica, and would each hold a second copy.
func TestSetSendsTheCallersValueToTheReplica(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes, stoppers := s.startStoppable(2)
		groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{Replicas: 2})
		key, value := ownedInOrder(nodes, "scores"), node.Value{Data: make([]byte, 1<<20)}
		mustSet(t, groups[0], key, "opens the connection")
		stoppers[1].stop()
		var before, after runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&before)
		var all sync.WaitGroup
		for range 50 {
			all.Go(func() {
				if err := groups[0].Set(t.Context(), key, value); err != nil {
					t.Error(err)
				}
			})
		}
		settle()
		runtime.GC()
		runtime.ReadMemStats(&after)
		stoppers[1].resume()
		all.Wait()
		if grown := int64(after.HeapAlloc-before.HeapAlloc) >> 20; grown > 25 {
			t.Errorf("50 waiting Sets of 1 MiB take %d MiB", grown)
		}
	})
}

// stallingConn holds back large writes while isStalled is set, and then loses them.
type stallingConn struct {
	net.Conn
	isStalled *atomic.Bool
}

func (c stallingConn) Write(b []byte) (int, error) {
	if len(b) <= 8<<10 || !c.isStalled.Load() {
		return c.Conn.Write(b)
	}
	for c.isStalled.Load() {
		time.Sleep(10 * time.Millisecond)
	}
	return 0, net.ErrClosed
}

// giveUpSet has the owner of a key begin a large Set, which stalls on its way to the replica. The
// caller gives up after meanwhile has returned, and then the link recovers.
func giveUpSet(t *testing.T, s simulation, ttl time.Duration, meanwhile func(*node.Group, string)) (replica *node.Group, key string) {
	t.Helper()
	var isStalled atomic.Bool
	nodes := nodetest.Start(t, 3, s.over, func(_ int, cfg *node.Config) {
		machineOf(cfg).Dial = func(ctx context.Context, network, addr string) (net.Conn, error) {
			conn, err := s.dial(ctx, network, addr)
			if err != nil {
				return nil, err
			}
			return stallingConn{conn, &isStalled}, nil
		}
	})
	groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{Replicas: 2, MaxBytes: 1 << 20})
	key = ownedInOrder(nodes, "scores")
	mustSet(t, groups[0], key, "x")
	isStalled.Store(true)
	ctx, giveUp := context.WithCancel(t.Context())
	var set sync.WaitGroup
	set.Go(func() { _ = groups[0].Set(ctx, key, node.Value{Data: make([]byte, 100<<10), TTL: ttl}) })
	time.Sleep(100 * time.Millisecond)
	meanwhile(groups[0], key)
	giveUp()
	time.Sleep(time.Millisecond)
	isStalled.Store(false)
	set.Wait()
	time.Sleep(time.Second)
	return groups[1], key
}

func TestASetThatWasGivenUpUndoesNoRemoveAtTheReplica(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		replica, key := giveUpSet(t, s, 0, func(owner *node.Group, key string) {
			mustRemove(t, owner, key)
			for others := range slices.Chunk(testKeys(6000)[100:], 100) { // these displace its tombstone
				mustRemove(t, owner, others...)
			}
		})
		if v, err := replica.Get(t.Context(), key); !errors.Is(err, node.ErrNotFound) {
			t.Errorf("got %d bytes, %v", len(v.Data), err)
		}
	})
}

func TestASetThatWasGivenUpExpiresAtTheReplicaInTime(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		replica, key := giveUpSet(t, s, 10*time.Second, func(*node.Group, string) { time.Sleep(5 * time.Second) })
		if v, err := replica.Get(t.Context(), key); err != nil || len(v.Data) == 1 || v.TTL > 4*time.Second {
			t.Errorf("got %d bytes with a TTL of %v, %v", len(v.Data), v.TTL, err)
		}
	})
}
