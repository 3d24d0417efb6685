package integration_test

import (
	"errors"
	"maps"
	"net"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/internal/hook"
	"github.com/p2pcache/p2pcache/membership/simnet"
	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/nodetest"
	"github.com/p2pcache/p2pcache/transport"
)

func TestUpdateLetsOneOfManyAddsSucceed(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		groups := nodetest.Group(t, s.start(3), "scores", node.GroupConfig{})
		for _, key := range testKeys(10) {
			var added atomic.Int64
			var all sync.WaitGroup
			for i, g := range groups {
				for range 20 {
					all.Go(func() {
						_, err := g.Update(t.Context(), key, node.Update{Op: node.Add, Data: []byte(strconv.Itoa(i))})
						switch {
						case err == nil:
							added.Add(1)
						case !errors.Is(err, node.ErrExists):
							t.Error(err)
						}
					})
				}
			}
			all.Wait()
			if n := added.Load(); n != 1 {
				t.Errorf("%d of 60 adds of %s succeeded", n, key)
			}
		}
	})
}

func TestUpdateLosesNoIncrement(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		groups := nodetest.Group(t, s.start(3), "scores", node.GroupConfig{})
		increment(t, groups, "Tom", 1000)
		for _, g := range groups {
			mustGet(t, g, "Tom", "1000")
		}
	})
}

func TestUpdateLosesNoIncrementDuringChurn(t *testing.T) {
	for _, cfg := range []node.GroupConfig{{}, {Replicas: 2}, {Load: nothing}} {
		simulate(t, func(t *testing.T, s simulation) {
			nodes := s.start(3)
			groups := nodetest.Group(t, nodes, "scores", cfg)[:2]
			changed := make(chan struct{})
			go func() {
				defer close(changed)
				joined := s.node("")
				nodetest.Group(t, []*node.Node{joined}, "scores", cfg)
				if err := joined.Join(t.Context(), nodes[0].Self().GossipAddr); err != nil {
					t.Error(err)
				}
				time.Sleep(time.Second)
				if err := nodes[2].Leave(t.Context()); err != nil {
					t.Error(err)
				}
			}()
			keys, want := testKeys(10), 0
			for isOpen(changed) {
				for _, key := range keys {
					increment(t, groups, key, 2)
				}
				want += 2
				time.Sleep(30 * time.Millisecond)
			}
			for _, key := range keys {
				for _, g := range groups {
					mustGet(t, g, key, strconv.Itoa(want))
				}
			}
		})
	}
}

func isOpen(c <-chan struct{}) bool {
	select {
	case <-c:
		return false
	default:
		return true
	}
}

func TestUpdateReturnsResultDespiteDeadMember(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes := s.start(3)
		groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{Replicas: 3})
		keys := slices.Concat(ownedBy(nodes[0], "scores", 1), ownedBy(nodes[1], "scores", 1))
		nodes[2].Close()
		inParallel(keys, func(key string) {
			item, err := groups[0].Update(t.Context(), key, count(5))
			if err != nil || string(item.Data) != "5" || item.CAS == 0 {
				t.Errorf("got %q, CAS %d, %v; want 5", item.Data, item.CAS, err)
			}
		})
	})
}

func TestUpdatesMatchMemcached(t *testing.T) {
	const most = "18446744073709551615"
	simulate(t, func(t *testing.T, s simulation) {
		nodes := s.start(2)
		groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{TTL: time.Minute, MaxValueBytes: 20})
		client := s.client(node.ClientConfig{Server: nodes[0].Self().HTTPAddr})
		through := map[string]func(key string, u node.Update) (node.Item, error){
			"owner or peer": func(key string, u node.Update) (node.Item, error) { return groups[1].Update(t.Context(), key, u) },
			"client": func(key string, u node.Update) (node.Item, error) {
				return client.Update(t.Context(), "scores", key, u)
			},
		}
		for i, test := range []struct {
			old    string // missing if empty
			update node.Update
			want   string
			flags  uint32
			ttl    time.Duration
			err    error
		}{
			{"", node.Update{Op: node.Put, Data: []byte("new"), Flags: 1 << 31}, "new", 1 << 31, time.Minute, nil},
			{"old", node.Update{Op: node.Put, Data: []byte("new"), TTL: time.Hour}, "new", 0, time.Hour, nil},
			{"", node.Update{Op: node.Put, Data: []byte("new"), CAS: 1}, "", 0, 0, node.ErrNotFound},
			{"old", node.Update{Op: node.Put, Data: []byte("new"), CAS: 1}, "", 0, 0, node.ErrConflict},
			{"", node.Update{Op: node.Add, Data: []byte{}, Flags: 2}, "", 2, time.Minute, nil},
			{"old", node.Update{Op: node.Add, Data: []byte("new")}, "", 0, 0, node.ErrExists},
			{"old", node.Update{Op: node.Replace, Data: []byte("new"), Flags: 2}, "new", 2, time.Minute, nil},
			{"", node.Update{Op: node.Replace, Data: []byte("new")}, "", 0, 0, node.ErrNotFound},
			{"old", node.Update{Op: node.Append, Data: []byte("new"), Flags: 2, TTL: time.Hour}, "oldnew", 7, time.Second, nil},
			{"old", node.Update{Op: node.Prepend, Data: []byte("new")}, "newold", 7, time.Second, nil},
			{"", node.Update{Op: node.Append, Data: []byte("new")}, "", 0, 0, node.ErrNotFound},
			{"old", node.Update{Op: node.Append, Data: make([]byte, 18)}, "", 0, 0, node.ErrTooLarge},
			{"9", node.Update{Op: node.Increment, Delta: 3}, "12", 7, time.Second, nil},
			{most, node.Update{Op: node.Increment, Delta: 3}, "2", 7, time.Second, nil},
			{"12", node.Update{Op: node.Decrement, Delta: 3}, "9", 7, time.Second, nil},
			{"12", node.Update{Op: node.Decrement, Delta: 13}, "0", 7, time.Second, nil},
			{"old", node.Update{Op: node.Increment, Delta: 3}, "", 0, 0, node.ErrNotNumber},
			{"7  ", node.Update{Op: node.Increment, Delta: 3}, "10", 7, time.Second, nil},
			{"-1", node.Update{Op: node.Increment, Delta: 3}, "", 0, 0, node.ErrNotNumber},
			{"", node.Update{Op: node.Increment, Delta: 3}, "", 0, 0, node.ErrNotFound},
			{"", node.Update{Op: node.Decrement, Delta: 3, Create: true, Initial: 5, TTL: time.Hour}, "5", 0, time.Hour, nil},
			{"old", node.Update{Op: node.Touch, TTL: time.Hour}, "old", 7, time.Hour, nil},
			{"", node.Update{Op: node.Touch, TTL: time.Hour}, "", 0, 0, node.ErrNotFound},
			{"old", node.Update{Op: node.Delete}, "", 0, 0, nil},
			{"", node.Update{Op: node.Delete}, "", 0, 0, node.ErrNotFound},
		} {
			for name, update := range through {
				key := name + strconv.Itoa(i)
				if test.old != "" {
					mustUpdate(t, groups[0], key, node.Update{Op: node.Put, Data: []byte(test.old), Flags: 7, TTL: time.Second})
				}
				got, err := update(key, test.update)
				got.TTL = got.TTL.Round(time.Millisecond)
				if !errors.Is(err, test.err) || string(got.Data) != test.want || got.Flags != test.flags || got.TTL != test.ttl {
					t.Errorf("%d, %s: %q, %+v: got %+v, %v", i, name, test.old, test.update, got, err)
				}
				if err != nil || test.update.Op == node.Delete {
					continue
				}
				for _, g := range groups {
					now, err := g.GetItem(t.Context(), key)
					now.TTL = now.TTL.Round(time.Millisecond)
					if !reflect.DeepEqual(now, got) {
						t.Errorf("%d, %s: updated to %+v, and got %+v, %v", i, name, got, now, err)
					}
				}
			}
		}
	})
}

// mustHold fails unless all groups return these items. Their TTLs do not count: hot copies live
// shorter.
func mustHold(t testing.TB, groups []*node.Group, want map[string]node.Item) {
	t.Helper()
	for i, g := range groups {
		got, err := g.GetItems(t.Context(), slices.Collect(maps.Keys(want)))
		for key, item := range got {
			item.TTL = 0
			got[key] = item
		}
		if err != nil || !reflect.DeepEqual(got, want) {
			t.Fatalf("member %d: got %+v, %v; want %+v", i, got, err, want)
		}
	}
}

func TestUpdateLeavesTheSameFlagsAndCASNumbersEverywhere(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes := s.start(3)
		cfg := node.GroupConfig{Replicas: 2}
		groups := nodetest.Group(t, nodes, "scores", cfg)
		want := map[string]node.Item{}
		for i, key := range testKeys(50) {
			want[key] = mustUpdate(t, groups[0], key, node.Update{Op: node.Add, Data: []byte(key), Flags: uint32(i + 1)})
		}
		mustHold(t, groups, want)

		hot := testKeys(1)[0]
		for range 100 { // until members keep copies
			for _, g := range groups {
				mustGet(t, g, hot, hot)
			}
		}
		mustHold(t, groups, want)

		joined := s.restart("", nodes[0].Self().GossipAddr)
		groups = append(groups, nodetest.Group(t, []*node.Node{joined}, "scores", cfg)...)
		nodetest.WaitAgreed(t, append(nodes, joined)...)
		mustHold(t, groups, want)

		nodes[0].Close() // like a crash
		nodetest.WaitAgreed(t, nodes[1], nodes[2], joined)
		mustHold(t, groups[1:], want)

		mustLeave(t, nodes[1])
		nodetest.WaitAgreed(t, nodes[2], joined)
		mustHold(t, groups[2:], want)
		for key, item := range want {
			mustUpdate(t, groups[3], key, node.Update{Op: node.Replace, Data: []byte("new"), CAS: item.CAS})
		}
	})
}

func TestUpdateIsMadeOnceThoughItsReplyIsLost(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		var lose atomic.Bool
		nodes := s.start(2, func(i int, cfg *node.Config) {
			if i == 1 {
				cfg.Listener = lossyListener{s.listen(), &lose}
			}
		})
		groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{})
		key := ownedBy(nodes[1], "scores", 1)[0]
		for i := range 10 {
			lose.Store(true)
			if got := mustUpdate(t, groups[0], key, count(1)); string(got.Data) != strconv.Itoa(i+1) {
				t.Errorf("increment %d returned %s", i+1, got.Data)
			}
			if lose.Load() {
				t.Error("no reply was lost")
			}
		}
	})
}

// lossyListener accepts connections of which one breaks instead of sending anything, each time
// after lose was set.
type lossyListener struct {
	net.Listener
	lose *atomic.Bool
}

// Accept implements net.Listener.
func (l lossyListener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	return lossyConn{conn, l.lose}, err
}

type lossyConn struct {
	net.Conn
	lose *atomic.Bool
}

// Write implements net.Conn.
func (c lossyConn) Write(b []byte) (int, error) {
	if c.lose.CompareAndSwap(true, false) {
		c.Close()
		return 0, net.ErrClosed
	}
	return c.Conn.Write(b)
}

// Here each request takes so long that others have written the key since.
func TestUpdateLetsManyMembersPutTheSameKeyOverASlowNetwork(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes := s.start(3)
		groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{})
		mustSet(t, groups[0], "Tom", "old")
		s.net.Shape(func(simnet.Path) simnet.Link { return simnet.Link{Delay: 20 * time.Millisecond} })
		var all sync.WaitGroup
		for i, g := range groups {
			for range 20 {
				all.Go(func() {
					for range 5 {
						mustUpdate(t, g, "Tom", node.Update{Op: node.Put, Data: []byte(strconv.Itoa(i)), Flags: uint32(i)})
					}
				})
			}
		}
		all.Wait()
		item, err := groups[0].GetItem(t.Context(), "Tom")
		if err != nil || string(item.Data) != strconv.Itoa(int(item.Flags)) {
			t.Errorf("got %+v, %v", item, err)
		}
		mustHold(t, groups, map[string]node.Item{"Tom": item})
	})
}

// TestUpdateIsNotRetriedIfPossiblyForgotten repeats an update after so many others that the answer
// to the first one is forgotten.
func TestUpdateIsNotRetriedIfPossiblyForgotten(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes := s.start(2)
		groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{})
		key := ownedBy(nodes[1], "scores", 1)[0]
		client := transport.NewClient(transport.ClientConfig{Addr: nodes[1].Self().HTTPAddr, Dial: s.dial})
		defer client.Close()
		appendAs := func(id uint64) transport.Code {
			resp, err := client.Do(t.Context(), transport.Request{
				Op: transport.Update, Group: "scores", Key: key, Sent: uint64(time.Now().UnixNano()),
				Change: &transport.Change{Op: uint8(node.Append), ID: id, Data: []byte("+")},
			})
			if err != nil {
				t.Fatal(err)
			}
			return resp.Code
		}
		long := strings.Repeat("x", 200<<10)
		mustSet(t, groups[0], key, long)
		for range 3 {
			if code := appendAs(1); code != transport.OK {
				t.Errorf("got %v", code)
			}
		}
		for id := range uint64(25) {
			appendAs(2 + id)
		}
		if code := appendAs(1); code != transport.Unreachable { // the outcome is unknown
			t.Errorf("got %v for an update that may be forgotten", code)
		}
		if v, err := groups[0].Get(t.Context(), key); err != nil || len(v.Data) != len(long)+26 {
			t.Errorf("%d updates were made, want 26: %v", len(v.Data)-len(long), err)
		}
	})
}

func TestUpdateSeesAllWritesBeforeIt(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		groups := nodetest.Group(t, s.start(3), "scores", node.GroupConfig{})
		for i, g := range groups {
			increment(t, groups, "Tom", 3)
			mustSet(t, g, "Tom", "100")
			increment(t, groups, "Tom", 3)
			mustGet(t, g, "Tom", "103")
			mustRemove(t, groups[(i+1)%3], "Tom")
		}
	})
}

// TestUpdateUndoesNoSet sets values while others append to them. Each value must be the last
// one that was set, with what was appended since.
func TestUpdateUndoesNoSet(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		groups := nodetest.Group(t, s.start(3), "scores", node.GroupConfig{})
		for i := range 200 {
			set := strconv.Itoa(i)
			mustSet(t, groups[0], "Tom", "old")
			var all sync.WaitGroup
			for _, g := range groups {
				all.Go(func() { mustUpdate(t, g, "Tom", node.Update{Op: node.Append, Data: []byte("+")}) })
			}
			all.Go(func() { mustSet(t, groups[1], "Tom", set) })
			all.Wait()
			item, err := groups[2].GetItem(t.Context(), "Tom")
			if err != nil || strings.TrimRight(string(item.Data), "+") != set {
				t.Fatalf("got %q, %v after a Set of %s", item.Data, err, set)
			}
		}
	})
}

func TestUpdateDropsWritersCopyWithoutRevocation(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes := s.start(3)
		groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{})
		key := ownedInOrder(nodes, "scores")
		mustSet(t, groups[0], key, "old")
		time.Sleep(aWhile)
		for range 50 {
			mustGet(t, groups[2], key, "old")
		}
		if _, ok := hook.Of(groups[2]).Held(key); !ok {
			t.Fatal("it has no copy: the test shows nothing")
		}
		mustUpdate(t, groups[2], key, node.Update{Op: node.Put, Data: []byte("new")})
		mustGet(t, groups[2], key, "new")
		if n := groups[0].Stats().Revocations; n != 0 {
			t.Errorf("%d revocations", n)
		}
	})
}

// It does so on every member, and through a handoff.
func TestUpdateByTouchKeepsCASNumber(t *testing.T) {
	for _, cfg := range []node.GroupConfig{{Replicas: 2}, {Load: echo().load}} {
		simulate(t, func(t *testing.T, s simulation) {
			nodes := s.start(3)
			groups := nodetest.Group(t, nodes, "scores", cfg)
			key := ownedInOrder(nodes, "scores")
			if cfg.Load == nil {
				mustSet(t, groups[0], key, key)
			}
			read, err := groups[2].GetItem(t.Context(), key)
			if err != nil {
				t.Fatal(err)
			}
			for _, g := range groups {
				if got := mustUpdate(t, g, key, node.Update{Op: node.Touch, TTL: time.Hour}); got.CAS != read.CAS {
					t.Errorf("the CAS number %d became %d", read.CAS, got.CAS)
				}
			}
			for range 50 { // until members keep copies
				mustHold(t, groups, map[string]node.Item{key: read})
			}
			mustLeave(t, nodes[0])
			mustHold(t, groups[1:], map[string]node.Item{key: read})
			mustUpdate(t, groups[2], key, node.Update{Op: node.Put, CAS: read.CAS})
		})
	}
}

// One owner does not answer for a while, and another one leaves.
func TestUpdatesEachTakeEffectOnce(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes, stoppers := s.startStoppable(4)
		groups, keys := nodetest.Group(t, nodes, "counters", node.GroupConfig{}), testKeys(100)
		sure, unsure := make([]int, len(keys)), make([]int, len(keys))
		for round := range 8 {
			switch round {
			case 3:
				stoppers[1].stop()
				time.AfterFunc(700*time.Millisecond, stoppers[1].resume)
			case 5:
				go nodes[2].Leave(t.Context())
			}
			updates := []node.KeyUpdate{{Key: "wrong", Update: node.Update{Op: node.Put, TTL: -1}}, {Key: "absent", Update: node.Update{Op: node.Touch}}}
			for _, key := range keys {
				updates = append(updates, node.KeyUpdate{Key: key, Update: node.Update{Op: node.Increment, Delta: 1, Create: true, Initial: 1}})
			}
			if groups[0].UpdateMany(t.Context(), updates); updates[0].Err == nil || !errors.Is(updates[1].Err, node.ErrNotFound) {
				t.Errorf("round %d: %v, %v", round, updates[0].Err, updates[1].Err)
			}
			for i, u := range updates[2:] {
				if u.Err != nil {
					unsure[i]++
					continue
				}
				sure[i]++
				if got, _ := strconv.Atoi(string(u.Item.Data)); got < sure[i] || got > sure[i]+unsure[i] {
					t.Errorf("round %d: %s is %d after %d increments and %d that failed", round, u.Key, got, sure[i], unsure[i])
				}
				wantGet(t, groups[3], u.Key, string(u.Item.Data))
			}
		}
		if time.Sleep(time.Minute); slices.Min(sure) < 7 {
			t.Errorf("the increments that succeeded: %v", sure)
		}
	})
}
