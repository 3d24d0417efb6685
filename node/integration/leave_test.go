package integration_test

import (
	"bytes"
	"context"
	"errors"
	"net"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/rs/zerolog"

	"github.com/p2pcache/p2pcache/internal/hook"
	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/nodetest"
)

func TestConcurrentLeavesHandOffEverything(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes := s.start(6)
		o := echo()
		groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{Load: o.load, HotTTL: -1})
		keys := testKeys(2000)
		mustEcho(t, groups[0], keys)
		before := o.calls.Load()
		var leaving sync.WaitGroup
		for _, n := range nodes[3:] {
			leaving.Go(func() {
				if err := n.Leave(t.Context()); err != nil {
					t.Error(err)
				}
			})
		}
		leaving.Wait()
		nodetest.WaitAgreed(t, nodes[:3]...)
		for i, n := range nodes[:3] {
			wantOwnedHeld(t, n, groups[i], keys)
		}
		wantLoads(t, o, before, 0, groups[1], keys)
	})
}

type dialFunc = func(ctx context.Context, network, addr string) (net.Conn, error)

// refusing returns a dialer whose connections fail while isClosed is set. It does not refuse them
// with ECONNREFUSED, which on a loopback address is evidence that the member is dead.
func refusing(dial dialFunc, isClosed *atomic.Bool) dialFunc {
	return func(ctx context.Context, network, addr string) (net.Conn, error) {
		if isClosed.Load() {
			return nil, syscall.EHOSTUNREACH
		}
		conn, err := dial(ctx, network, addr)
		if err != nil {
			return nil, err
		}
		return resetConn{conn, isClosed}, nil
	}
}

type resetConn struct {
	net.Conn
	isClosed *atomic.Bool
}

func (c resetConn) Write(b []byte) (int, error) {
	if c.isClosed.Load() {
		return 0, syscall.ECONNRESET
	}
	return c.Conn.Write(b)
}

func TestLeaveOutlastsAPortThatRefusesConnections(t *testing.T) {
	for _, test := range []struct {
		before, during time.Duration
		quorum         int
	}{
		{during: 3 * time.Second},
		{during: 15 * time.Second},
		{during: time.Hour},
		{during: 3 * time.Second, quorum: 2},
		{during: time.Hour, quorum: 2},

		// The other member is off the ring when Leave begins.
		{before: 8 * time.Second, during: 5 * time.Second},
		{before: 8 * time.Second, during: time.Hour},
	} {
		simulate(t, func(t *testing.T, s simulation) {
			var isClosed atomic.Bool
			var logs logBuffer
			nodes := nodetest.Start(t, max(2, test.quorum+1), s.over, func(i int, cfg *node.Config) {
				cfg.MinMembers = test.quorum
				if i == 0 {
					cfg.Logger = zerolog.New(&logs).Level(zerolog.WarnLevel)
					machineOf(cfg).Dial = refusing(s.dial, &isClosed)
				}
			})
			o := echo()
			rows := nodetest.Group(t, nodes, "rows", node.GroupConfig{Load: o.load, HotTTL: -1})
			sessions := nodetest.Group(t, nodes, "sessions", node.GroupConfig{HotTTL: -1})
			keys, sessionKeys := testKeys(100), ownedBy(nodes[0], "sessions", 100)
			mustEcho(t, rows[0], keys)
			loads := o.calls.Load()
			mustSetAll(t, sessions[0], sessionKeys, "v")

			isClosed.Store(true)
			time.Sleep(test.before)
			defer time.AfterFunc(test.during, func() { isClosed.Store(false) }).Stop()
			began := time.Now()
			err := nodes[0].Leave(t.Context())
			if test.during > node.DefaultDrainTimeout {
				isReported := errors.Is(err, node.ErrEntriesLost) && strings.Contains(err.Error(), "100 of them have no origin")
				if !isReported || !strings.Contains(logs.String(), `"without_origin":100`) {
					t.Errorf("%+v: got %v, and the log %s", test, err, logs.String())
				}
				return
			}
			isPrompt := test.before > 0 || test.quorum > 0 || time.Since(began) < test.during+3*time.Second
			if err != nil || !isPrompt {
				t.Errorf("%+v: got %v after %v", test, err, time.Since(began))
			}
			wantLoads(t, o, loads, 0, rows[1], keys)
			for _, key := range sessionKeys {
				if _, err := sessions[1].Get(t.Context(), key); err != nil {
					t.Fatalf("%+v: %v", test, err)
				}
			}
		})
	}
}

func TestLeaveOutlastsAFailureOfAllPorts(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		var toLeaver, fromLeaver atomic.Bool
		nodes := nodetest.Start(t, 2, s.over, func(i int, cfg *node.Config) {
			machineOf(cfg).Dial = refusing(s.dial, []*atomic.Bool{&fromLeaver, &toLeaver}[i])
		})
		sessions := nodetest.Group(t, nodes, "sessions", node.GroupConfig{HotTTL: -1})
		keys := ownedBy(nodes[0], "sessions", 100)
		mustSetAll(t, sessions[0], keys, "v")

		toLeaver.Store(true)
		fromLeaver.Store(true)
		time.AfterFunc(1500*time.Millisecond, func() { toLeaver.Store(false) })
		time.AfterFunc(3*time.Second, func() { fromLeaver.Store(false) })
		mustLeave(t, nodes[0])
		for _, key := range keys {
			mustGet(t, sessions[1], key, "v")
		}
	})
}

// The entries for a newcomer wait at their previous owner, which cannot connect. The newcomer
// leaves.
func TestPendingHandoffsOutliveTheirReceiver(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		var isClosed atomic.Bool
		nodes := nodetest.Start(t, 2, s.over, func(i int, cfg *node.Config) {
			if i == 0 {
				machineOf(cfg).Dial = refusing(s.dial, &isClosed)
			}
		})
		o, keys := echo(), ownedBy(nodes[0], "rows", 300)
		cfg := node.GroupConfig{Load: o.load, HotTTL: -1}
		rows := nodetest.Group(t, nodes, "rows", cfg)
		mustEcho(t, rows[0], keys)

		isClosed.Store(true)
		time.AfterFunc(2*time.Second, func() { isClosed.Store(false) })
		newcomer := s.node("")
		newGroup(t, newcomer, "rows", cfg)
		mustJoin(t, newcomer, nodes[1].Self().GossipAddr)
		isCached := func(key string) bool { return slices.Contains(keys, key) }
		mustEcho(t, rows[0], slices.DeleteFunc(ownedBy(newcomer, "rows", 300), isCached)[:1])
		mustLeave(t, newcomer)
		time.Sleep(5 * time.Second)
		wantLoads(t, o, o.calls.Load(), 0, rows[1], keys)
	})
}

func TestLeaveFailsIfPeersLackSessionGroup(t *testing.T) {
	var sessions, auxiliary node.GroupConfig
	hook.Set(&auxiliary, hook.GroupConfig{IsAuxiliary: true})
	for isLoss, cfg := range map[bool]node.GroupConfig{true: sessions, false: auxiliary} {
		simulate(t, func(t *testing.T, s simulation) {
			n := s.start(2)[0]
			mustSetAll(t, newGroup(t, n, "own", cfg), testKeys(10), "v")
			began := time.Now()
			if err := n.Leave(t.Context()); (err != nil) != isLoss || time.Since(began) > 2*time.Second {
				t.Errorf("with a program's entries %v: got %v after %v", isLoss, err, time.Since(began))
			}
		})
	}
}

func TestInterruptedLeaveLeavesNothingHalfDone(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes, stoppers := s.startStoppable(2)
		o, stopped := echo(), stoppers[1]
		groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{Load: o.load, HotTTL: -1})
		keys := ownedBy(nodes[0], "scores", 200)
		mustEcho(t, groups[0], keys)
		stopped.stop()
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if err := nodes[0].Leave(ctx); err == nil {
			t.Error("it left its entries to a node that takes none, and says nothing")
		}
		if s := hook.Of(nodes[0].Stats()).HandOver; s.Running || !s.Leaving || s.Given != 0 {
			t.Errorf("it tells of %+v", s)
		}
		stopped.resume()
		mustEcho(t, groups[1], keys)
	})
}

func TestLeaveDoesNotWarnOfExpiredEntries(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		var logs bytes.Buffer
		slow := stoppable(s.listen())
		t.Cleanup(slow.resume)
		nodes := s.start(2, func(i int, cfg *node.Config) {
			if i == 0 {
				cfg.Logger = zerolog.New(&logs).Level(zerolog.WarnLevel)
			} else {
				cfg.Listener = slow
			}
		})
		groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{TTL: time.Second, HotTTL: -1})
		mustSetAll(t, groups[0], ownedBy(nodes[0], "scores", 200), "v")
		settle() // for the lines that are still queued
		logs.Reset()
		slow.stop()
		time.AfterFunc(1500*time.Millisecond, slow.resume)
		mustLeave(t, nodes[0])
		if logs.Len() > 0 {
			t.Errorf("a node that has handed over all that lives warns: %s", &logs)
		}
	})
}

func BenchmarkLeave(b *testing.B) {
	const entries, size = 64 << 10, 1 << 10
	cfg := node.GroupConfig{MaxBytes: 1 << 30, HotTTL: -1}
	keys, value := testKeys(entries), node.Value{Data: make([]byte, size)}
	b.SetBytes(entries * size)
	for b.Loop() {
		b.StopTimer()
		nodes := nodetest.Start(b, 2)
		groups := nodetest.Group(b, nodes, "scores", cfg)
		leaving, err := node.New(node.Config{Listen: "127.0.0.1:0", Gossip: "127.0.0.1:0"})
		if err != nil {
			b.Fatal(err)
		}
		g := newGroup(b, leaving, "scores", cfg)
		for _, key := range keys {
			if err := g.Set(b.Context(), key, value); err != nil {
				b.Fatal(err)
			}
		}
		mustJoin(b, leaving, nodes[0].Self().GossipAddr)
		b.StartTimer()
		mustLeave(b, leaving)
		if n := held(groups); n < entries*99/100 {
			b.Fatalf("%d of %d entries were handed over", n, entries)
		}
	}
}

// A caller may go on until its node is closed. It must not take a key for absent meanwhile.
func TestGetOnLeavingNodeFindsKeyOrFails(t *testing.T) {
	nodes := nodetest.Start(t, 3)
	groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{HotTTL: -1})
	keys := testKeys(20)
	for _, key := range keys {
		mustSet(t, groups[0], key, key)
	}
	var callers sync.WaitGroup
	for _, key := range keys {
		callers.Go(func() {
			for {
				v, err := groups[2].Get(t.Context(), key)
				if errors.Is(err, node.ErrClosed) {
					return
				}
				if err != nil || v.String() != key {
					t.Errorf("%s: got %q, %v", key, v, err)
					return
				}
			}
		})
	}
	if err := nodes[2].Leave(t.Context()); err != nil {
		t.Error(err)
	}
	callers.Wait()
}

func TestSetOnLeavingNodeIsNotLost(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes := s.start(2)
		groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{HotTTL: -1})
		keys := ownedBy(nodes[0], "scores", 10)
		s.delayRequestsTo(nodes[0], time.Millisecond)
		var leaving sync.WaitGroup
		leaving.Go(func() { mustLeave(t, nodes[0]) })
		var stored []string
		for i, key := range keys {
			err := groups[i%2].Set(t.Context(), key, node.Value{Data: []byte("set")}) // here and from afar
			if err == nil {
				stored = append(stored, key)
			} else if !errors.Is(err, node.ErrClosed) {
				t.Error(err)
			}
		}
		leaving.Wait()
		mustGetAll(t, groups[1], stored, "set")
	})
}

func TestAllMembersLeaveTogetherPromptly(t *testing.T) {
	for _, size := range []int{2, 5} {
		simulate(t, func(t *testing.T, s simulation) {
			f := newFleet(s, size, time.Millisecond, map[string]node.GroupConfig{"scores": {Load: echo().load, Replicas: 2}, "sessions": {}})
			mustEcho(t, f.pods()[0].group("scores"), testKeys(100))
			mustSetAll(t, f.pods()[0].group("sessions"), testKeys(100), "v")
			if took := f.leave(f.pods()...); took > 900*time.Millisecond {
				t.Errorf("%d members took %v", size, took)
			}
		})
	}
}

func TestUnstoredSetFailsAlikeOnAllNodes(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		n, v := s.start(1)[0], node.Value{Data: []byte("new")}
		seal(n)
		g := newGroup(t, n, "scores", node.GroupConfig{})
		client := s.client(node.ClientConfig{Server: n.Self().HTTPAddr})
		for _, err := range []error{g.Set(t.Context(), "Tom", v), client.Set(t.Context(), "scores", "Tom", v)} {
			if missed := (*node.UnreachableError)(nil); !errors.As(err, &missed) {
				t.Errorf("got %v, want an UnreachableError", err)
			}
		}
	})
}

func TestLeaveHandsOffOwnedEntries(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes := s.start(3)
		o := echo()
		groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{Load: o.load, HotTTL: -1, TTL: time.Hour, StaleFor: time.Hour})
		keys := testKeys(500)
		mustEcho(t, groups[0], keys)
		mustLeave(t, nodes[2])
		nodetest.WaitAgreed(t, nodes[:2]...)
		for _, key := range keys {
			mustGet(t, groups[1], key, key)
			if v, _ := groups[1].Get(t.Context(), key); v.TTL <= 0 || v.TTL > time.Hour {
				t.Fatalf("%q came over with a TTL of %v, of one hour", key, v.TTL)
			}
		}
		if n := o.calls.Load(); n != int64(len(keys)) {
			t.Errorf("%d loads of %d keys, want each loaded once, before the node left", n, len(keys))
		}
	})
}

func TestRollingRestartUnderLoadSparesOrigin(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes := s.start(4)
		o := echo()
		cfg := node.GroupConfig{Load: o.load, HotTTL: -1}
		groups := nodetest.Group(t, nodes, "scores", cfg)
		keys := testKeys(400)
		mustEcho(t, groups[0], keys)
		stop := make(chan struct{})
		var readers sync.WaitGroup
		for _, g := range groups[:2] {
			readers.Go(func() {
				for i := 0; ; i++ {
					select {
					case <-stop:
						return
					default:
						if !wantGet(t, g, keys[i%len(keys)], keys[i%len(keys)]) {
							return
						}
						time.Sleep(time.Millisecond)
					}
				}
			})
		}
		before := o.calls.Load()
		for i := 2; i < 4; i++ {
			name := nodes[i].Self().Name
			if err := nodes[i].Leave(t.Context()); err != nil {
				t.Error(err)
			}
			n := s.node(name)
			nodetest.Group(t, []*node.Node{n}, "scores", cfg)
			mustJoin(t, n, nodes[0].Self().GossipAddr)
			nodes[i] = n
			nodetest.WaitAgreed(t, nodes...)
		}
		close(stop)
		readers.Wait()
		mustEcho(t, groups[0], keys)
		n := o.calls.Load() - before
		if n > 0 {
			t.Errorf("%d loads of %d resident keys over the roll", n, len(keys))
		}
	})
}

func TestALeaveIsSharedByItsCallers(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes := s.start(2)
		groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{Load: echo().load})
		keys := ownedBy(nodes[1], "scores", 1000)
		mustEcho(t, groups[1], keys)
		var all sync.WaitGroup
		for range 3 {
			all.Go(func() {
				if err := nodes[1].Leave(t.Context()); err != nil {
					t.Error(err)
				}
			})
		}
		impatient, cancel := context.WithCancel(t.Context())
		cancel()
		waitFor(t, "the node leaves", func() bool { return nodes[1].Self().Draining })
		if err := nodes[1].Leave(impatient); err != nil && !errors.Is(err, context.Canceled) {
			t.Errorf("a caller without time got %v", err)
		}
		all.Wait()
		if n := groups[0].Stats().Owned.Entries; n != len(keys) {
			t.Errorf("%d of %d entries were handed over", n, len(keys))
		}
	})
}

func TestCallsStillWorkInBeforeClose(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		var groups []*node.Group
		wrote := errors.New("BeforeClose was not called")
		nodes := s.start(3, func(i int, cfg *node.Config) {
			if i == 0 {
				cfg.BeforeClose = func(ctx context.Context) { wrote = groups[0].Set(ctx, "last", node.Value{Data: []byte("word")}) }
			}
		})
		groups = nodetest.Group(t, nodes, "sessions", node.GroupConfig{})
		if err := errors.Join(nodes[0].Leave(t.Context()), wrote); err != nil {
			t.Fatal(err)
		}
		wantGet(t, groups[1], "last", "word")
	})
}

func TestLeaveOfLastMemberFindsRestartedSeed(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		const seedAddr = "127.0.0.1:7946"
		start := func(gossip string) (*node.Node, *node.Group) {
			cfg := node.Config{Gossip: gossip}
			s.over(0, &cfg)
			n := newNode(t, cfg)
			g := newGroup(t, n, "sessions", node.GroupConfig{Replicas: 2})
			mustJoin(t, n, seedAddr)
			return n, g
		}
		seed, _ := start(seedAddr)
		last, g := start("127.0.0.1:7947")
		nodetest.WaitAgreed(t, seed, last)
		keys := testKeys(20)
		for _, key := range keys {
			mustSet(t, g, key, key)
		}
		mustLeave(t, seed)
		time.Sleep(10 * time.Second)

		_, g = start(seedAddr)
		mustLeave(t, last)
		mustEcho(t, g, keys)
	})
}

func TestLeaveSendsBatchesThatExceedTheLimitForValues(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes, o := s.start(2), echo()
		groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{Load: o.load, MaxValueBytes: 64})
		keys := ownedBy(nodes[0], "scores", 500)
		wantLoads(t, o, 0, len(keys), groups[0], keys)

		before := requests(groups[0])
		mustLeave(t, nodes[0])
		if sent := requests(groups[0]) - before; sent == 0 || sent > 5 {
			t.Errorf("%d entries have taken %d requests", len(keys), sent)
		}
		wantLoads(t, o, int64(len(keys)), 0, groups[1], keys)
	})
}

// A handoff of 1 MiB takes about 8 ms. That fits in the drain timeout, but not in half of it.
func TestLeavePredictsThatASnapshotShortensItsHandoff(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		const kind = "drain-timeout-short"
		nodes := s.start(2, func(i int, cfg *node.Config) {
			cfg.DrainTimeout = 16 * time.Millisecond
			if i == 0 {
				cfg.SnapshotDir = t.TempDir()
			}
		})
		g := nodetest.Group(t, nodes, "scores", node.GroupConfig{})[0]
		for _, n := range nodes {
			mustSet(t, g, ownedBy(n, "scores", 1)[0], strings.Repeat("x", 1<<20))
		}
		wantListed(t, nodes[0], node.Problem{Kind: kind, Message: "half is reserved for the snapshot"})
		wantNotListed(t, nodes[1], kind)
	})
}

func TestLeavePredictsThatItWillTimeOut(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		const kind = "drain-timeout-short"
		var log logBuffer
		nodes := s.start(2, func(_ int, cfg *node.Config) {
			cfg.DrainTimeout = 10 * time.Millisecond
			cfg.Logger = zerolog.New(&log)
		})
		g := nodetest.Group(t, nodes, "scores", node.GroupConfig{})[0]
		keys := ownedBy(nodes[0], "scores", 2)
		mustSet(t, g, keys[0], "small")
		wantNotListed(t, nodes[0], kind)

		mustSet(t, g, keys[1], strings.Repeat("x", 1<<20))
		wantListed(t, nodes[0], node.Problem{Kind: kind, Message: "the drain timeout is 10ms"})
		wantNotListed(t, nodes[1], kind)
		time.Sleep(25 * time.Second)
		if lines := strings.Count(log.String(), "a shutdown may drop entries"); lines != 1 {
			t.Errorf("the log has %d warnings, want 1", lines)
		}

		if err := nodes[1].Close(); err != nil {
			t.Fatal(err)
		}
		waitFor(t, "a member that is alone to have no such problem", func() bool {
			return len(listedOfKind(nodes[0], kind)) == 0
		})
	})
}
