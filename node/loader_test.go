package node_test

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/internal/testenv"
	"github.com/p2pcache/p2pcache/node"
)

// hangingOrigin ignores the contexts of its calls. While it hangs, they never return.
type hangingOrigin struct {
	hangs               atomic.Bool
	hung, running, most atomic.Int64
	latency             time.Duration
	end                 chan struct{} // closed at the end of the test
}

func (o *hangingOrigin) load(context.Context, string) (node.Value, error) {
	if o.hangs.Load() {
		o.hung.Add(1)
		<-o.end
		return node.Value{Data: []byte("late")}, nil
	}
	running := o.running.Add(1)
	for most := o.most.Load(); running > most && !o.most.CompareAndSwap(most, running); {
		most = o.most.Load()
	}
	time.Sleep(o.latency)
	o.running.Add(-1)
	return node.Value{Data: []byte("630")}, nil
}

func (o *hangingOrigin) loadMany(ctx context.Context, keys []string) (map[string]node.Value, error) {
	v, err := o.load(ctx, "")
	values := make(map[string]node.Value)
	for _, key := range keys {
		values[key] = v
	}
	return values, err
}

var lastKey atomic.Int64

// missAtOnce gets new keys concurrently, in pairs, and returns how many calls have succeeded.
func missAtOnce(ctx context.Context, g *node.Group, calls int) int {
	var good atomic.Int64
	var callers sync.WaitGroup
	for range calls {
		callers.Go(func() {
			key := strconv.FormatInt(lastKey.Add(1), 10)
			if _, err := g.GetMany(ctx, []string{key, key + "+"}); err == nil {
				good.Add(1)
			}
		})
	}
	callers.Wait()
	return int(good.Load())
}

func TestHungLoadsLoseTheirSlotsAndStayFew(t *testing.T) {
	const slots, calls = 4, 8
	for _, c := range []struct {
		isMany           bool
		outage, recovery time.Duration
		mostHung         int64
	}{
		{false, time.Second, 10 * time.Second, slots},
		{true, time.Second, 10 * time.Second, slots},
		{false, time.Minute, 15 * time.Second, 2*slots + 12},
		{true, testenv.Size(2*time.Minute, 2*time.Hour), 70 * time.Second, 2*slots + testenv.Size[int64](17, 160)},
	} {
		withLog(t, node.Config{}, func(t *testing.T, n *logged) {
			db := &hangingOrigin{latency: 10 * time.Millisecond, end: make(chan struct{})}
			defer close(db.end)
			cfg := node.GroupConfig{MaxLoads: slots, LoadTimeout: time.Second, Load: db.load}
			if c.isMany {
				cfg.LoadMany = db.loadMany
			}
			users := n.group("users", cfg)
			db.hangs.Store(true)
			for began := time.Now(); time.Since(began) < c.outage; time.Sleep(time.Second) {
				missAtOnce(t.Context(), users, calls)
			}
			db.hangs.Store(false)
			for healed := time.Now(); missAtOnce(t.Context(), users, calls) < calls; time.Sleep(time.Second) {
				if time.Since(healed) > c.recovery {
					t.Fatalf("%+v: misses still fail: %v", c, n.Stats().Problems)
				}
			}
			time.Sleep(10 * time.Second) // the last hung loads may still have their slots
			missAtOnce(t.Context(), users, calls)
			if hung, most := db.hung.Load(), db.most.Load(); hung > c.mostHung || most != slots {
				t.Errorf("%+v: %d loads hang, and %d have run at once", c, hung, most)
			}
			want := fmt.Sprintf(`group "users" that did not return after cancellation: %d`, db.hung.Load())
			if s := n.Stats(); !strings.Contains(fmt.Sprint(s.Problems), want) || s.Groups[0].OriginErrors != uint64(db.hung.Load()) {
				t.Errorf("%+v: %d origin errors and the problems %v, want %q", c, s.Groups[0].OriginErrors, s.Problems, want)
			}
			time.Sleep(10 * time.Minute)
			if lines := slices.DeleteFunc(n.take(), func(w warning) bool { return w.Kind != "loads-abandoned" }); len(lines) != 2 {
				t.Errorf("%+v: the log has %q, want a beginning and an end", c, lines)
			}
		})
	}
}

func TestAHotKeyThatAlwaysHangsLeavesASlotForOthers(t *testing.T) {
	withLog(t, node.Config{}, func(t *testing.T, n *logged) {
		db := &hangingOrigin{end: make(chan struct{})}
		defer close(db.end)
		db.hangs.Store(true)
		users := n.group("users", node.GroupConfig{MaxLoads: 4, LoadTimeout: time.Second, Load: func(ctx context.Context, key string) (node.Value, error) {
			if key == "locked" {
				return db.load(ctx, key)
			}
			return node.Value{}, nil
		}})
		ask := func(period time.Duration) {
			for range period / (100 * time.Millisecond) {
				go users.Get(t.Context(), "locked")
				time.Sleep(100 * time.Millisecond)
			}
		}
		for minute := range 3 {
			ask(time.Minute)
			if _, err := users.Get(t.Context(), strconv.Itoa(minute)); err != nil {
				t.Errorf("another key fails after %d hung loads: %v", db.hung.Load(), err)
			}
		}
		db.hangs.Store(false)
		ask(10 * time.Second)
		if v, err := users.Get(t.Context(), "locked"); string(v.Data) != "630" {
			t.Errorf("the key has not recovered: %v", err)
		}
	})
}

func TestALoaderThatAlwaysPanicsDoesNotFloodTheLog(t *testing.T) {
	withLog(t, node.Config{}, func(t *testing.T, n *logged) {
		users := n.group("users", node.GroupConfig{Load: func(context.Context, string) (node.Value, error) { panic("nil map") }})
		for range 500 {
			_, _ = users.Get(t.Context(), "ann") // it fails
		}
		if lines := len(n.take()); lines != 10 {
			t.Errorf("%d lines, want the first 10", lines)
		}
	})
}

// Callers that leave have its context cancelled long before it returns.
func TestASlowLoaderThatIgnoresItsContextKeepsItsSlot(t *testing.T) {
	withLog(t, node.Config{}, func(t *testing.T, n *logged) {
		db := &hangingOrigin{latency: 8 * time.Second}
		users := n.group("users", node.GroupConfig{MaxLoads: 4, Load: db.load})
		for range 100 {
			ctx, cancel := context.WithTimeout(t.Context(), 500*time.Millisecond)
			missAtOnce(ctx, users, 4)
			cancel()
			time.Sleep(100 * time.Millisecond)
		}
		time.Sleep(db.latency)
		if most := db.most.Load(); most != 4 {
			t.Errorf("%d loads have run at once", most)
		}
	})
}

func TestTheResultOfAnAbandonedLoadIsNotCached(t *testing.T) {
	withLog(t, node.Config{}, func(t *testing.T, n *logged) {
		db := &hangingOrigin{end: make(chan struct{})}
		users := n.group("users", node.GroupConfig{TTL: time.Minute, Load: db.load})
		db.hangs.Store(true)
		_, _ = users.Get(t.Context(), "ann") // it times out
		time.Sleep(time.Hour)
		db.hangs.Store(false)
		close(db.end)
		time.Sleep(time.Second)
		if v, err := users.Get(t.Context(), "ann"); string(v.Data) != "630" {
			t.Errorf("got %q, %v", v.Data, err)
		}
	})
}
