package integration_test

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/rs/zerolog"

	"github.com/p2pcache/p2pcache/internal/testenv"
	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/nodetest"
)

// rows is an origin whose keys all have the value "old" until change is called.
type rows struct{ changed atomic.Bool }

func (r *rows) change() { r.changed.Store(true) }

func (r *rows) load(context.Context, string) (node.Value, error) {
	if r.changed.Load() {
		return node.Value{Data: []byte("new")}, nil
	}
	return node.Value{Data: []byte("old")}, nil
}

// outdated makes a group that holds the old values of keys, whose rows have changed.
func outdated(t *testing.T, nodes []*node.Node, replicas int, keys ...string) []*node.Group {
	t.Helper()
	var db rows
	groups := nodetest.Group(t, nodes, "rows", node.GroupConfig{Load: db.load, Replicas: replicas})
	mustGetAll(t, groups[0], keys, "old")
	pauseFor(time.Second) // the replicas have the values
	db.change()
	return groups
}

func endedContext() context.Context {
	ctx, cancel := context.WithCancel(context.Background())
	cancel()
	return ctx
}

// cancelledAfter returns a context without a deadline, like that of a client that hangs up.
func cancelledAfter(d time.Duration) context.Context {
	ctx, cancel := context.WithCancel(context.Background())
	time.AfterFunc(d, cancel)
	return ctx
}

func wantRemovals(t *testing.T, g *node.Group, pending int, abandoned uint64) {
	t.Helper()
	if s := g.Stats(); s.PendingRemovals != pending || s.AbandonedRemovals != abandoned {
		t.Errorf("%d removals are pending and %d abandoned, want %d and %d", s.PendingRemovals, s.AbandonedRemovals, pending, abandoned)
	}
}

var removals = map[string]func(context.Context, *node.Group, string) error{
	"Remove":       func(ctx context.Context, g *node.Group, key string) error { return g.Remove(ctx, key) },
	"RemovePrefix": func(ctx context.Context, g *node.Group, key string) error { return g.RemovePrefix(ctx, key[:2]) },
	"Purge":        func(ctx context.Context, g *node.Group, _ string) error { return g.Purge(ctx) },
	"Delete": func(ctx context.Context, g *node.Group, key string) error {
		return second(g.Update(ctx, key, node.Update{Op: node.Delete}))
	},
	"DeleteMany": func(ctx context.Context, g *node.Group, key string) error {
		all := []node.KeyUpdate{{Key: key, Update: node.Update{Op: node.Delete}}}
		g.UpdateMany(ctx, all)
		return all[0].Err
	},
}

// forEachRemoval runs a test for each kind of removal, with a context that has ended before the
// call, and with one that ends during it.
func forEachRemoval(t *testing.T, test func(t *testing.T, s simulation, remove func(*node.Group, string) error)) {
	t.Helper()
	contexts := map[string]func() context.Context{
		"before": endedContext,
		"during": func() context.Context { return cancelledAfter(time.Millisecond) },
	}
	for name, remove := range removals {
		for when, ctx := range contexts {
			t.Run(name+"/"+when, func(t *testing.T) {
				simulate(t, func(t *testing.T, s simulation) {
					test(t, s, func(g *node.Group, key string) error { return remove(ctx(), g, key) })
				})
			})
		}
	}
}

func TestRemoveRetriesAfterCancelAndOwnerDeath(t *testing.T) {
	forEachRemoval(t, func(t *testing.T, s simulation, remove func(*node.Group, string) error) {
		nodes := s.start(3)
		key := ownedInOrder(nodes, "rows")
		groups := outdated(t, nodes, 2, key)
		s.delayRequestsTo(nodes[0], time.Hour)
		err := remove(groups[2], key)
		missed, ok := errors.AsType[*node.UnreachableError](err)
		if !ok || len(missed.Members) > 0 || !errors.Is(err, context.Canceled) || !strings.Contains(err.Error(), "is retried in the background") {
			t.Errorf("got %v, want an UnreachableError that wraps the context's, names nobody, and says that the removal goes on", err)
		}
		pauseFor(100 * time.Millisecond)
		nodes[0].Close()
		pauseFor(15 * time.Second)
		mustGet(t, groups[1], key, "new")
		mustGet(t, groups[2], key, "new")
		wantRemovals(t, groups[2], 0, 0)
	})
}

func TestWriteWaitsBehindAnEarlierPendingRemoval(t *testing.T) {
	forEachRemoval(t, func(t *testing.T, s simulation, remove func(*node.Group, string) error) {
		nodes := s.start(2)
		key := ownedBy(nodes[1], "rows", 1)[0]
		g := outdated(t, nodes, 1, key)[0]
		s.delayRequestsTo(nodes[1], 50*time.Millisecond)
		for _, write := range []func() error{
			func() error { return g.Set(t.Context(), key, node.Value{Data: []byte("later")}) },
			func() error {
				all := []node.KeyUpdate{{Key: key, Update: node.Update{Op: node.Add, Data: []byte("later")}}}
				g.UpdateMany(t.Context(), all)
				return all[0].Err
			},
		} {
			if remove(g, key) == nil {
				t.Fatal("the removal was not cut short")
			}
			if err := write(); err != nil {
				t.Fatal(err)
			}
			pauseFor(5 * time.Second)
			mustGet(t, g, key, "later")
		}
	})
}

func TestRemoveRetriesAllItsKeys(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		keys := testKeys(300)
		groups := outdated(t, s.start(3), 1, keys...)
		_ = groups[0].Remove(endedContext(), keys...)
		pauseFor(time.Second)
		mustGetAll(t, groups[1], keys, "new")
	})
}

func TestRemoveRetryReachesReplicaOfDeadOwner(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes, stoppers := s.startStoppable(3)
		key := ownedInOrder(nodes, "rows")
		groups := outdated(t, nodes, 2, key)
		stoppers[1].stop()
		if err := groups[2].Remove(cancelledAfter(time.Second), key); err == nil {
			t.Fatal("the replica was reached")
		}
		nodes[0].Close()
		stoppers[1].resume()
		pauseFor(20 * time.Second)
		mustGet(t, groups[1], key, "new")
	})
}

func TestRemovePrefixRetriesMissedMember(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes, stoppers := s.startStoppable(3)
		key := ownedBy(nodes[1], "rows", 1)[0]
		groups := outdated(t, nodes, 1, key)
		stoppers[1].stop()
		if err := groups[0].RemovePrefix(cancelledAfter(time.Second), key); err == nil {
			t.Fatal("the member was reached")
		}
		stoppers[1].resume()
		pauseFor(time.Second)
		mustGet(t, groups[1], key, "new")
		mustGet(t, groups[2], key, "new")
		wantRemovals(t, groups[0], 0, 0)
	})
}

func TestRemoveOutlastsALongLackOfQuorum(t *testing.T) {
	for _, kind := range []string{"Remove", "RemovePrefix"} {
		simulate(t, func(t *testing.T, s simulation) {
			f := newFleet(s, 3, time.Millisecond, nil)
			nodes := nodesOfPods(f.pods())
			key := ownedBy(nodes[1], "rows", 1)[0]
			groups := outdated(t, nodes, 1, key)
			f.silence(f.pods()[2])
			pauseFor(10 * time.Second)
			if err := removals[kind](t.Context(), groups[2], key); !errors.Is(err, node.ErrNoQuorum) {
				t.Errorf("%s: got %v, want ErrNoQuorum", kind, err)
			}
			pauseFor(150 * time.Second)
			wantRemovals(t, groups[2], 1, 0)
			s.net.Cut(nil)
			f.awaitComplete()
			pauseFor(5 * time.Second)
			wantRemovals(t, groups[2], 0, 0)
			mustGet(t, groups[1], key, "new")
		})
	}
}

func TestRemoveWithoutAnOriginEndsTheRemovalWithItsContext(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes := s.start(2)
		g, key := nodetest.Group(t, nodes, "locks", node.GroupConfig{})[0], ownedBy(nodes[1], "locks", 1)[0]
		mustSet(t, g, key, "held")
		_ = g.Remove(endedContext(), key)
		pauseFor(time.Second)
		mustGet(t, g, key, "held")
	})
}

// stuck returns a node whose removals of the returned keys cannot be finished, and its log.
func stuck(t *testing.T, s simulation, keys int) (*node.Node, *node.Group, []string, *logBuffer) {
	t.Helper()
	log := new(logBuffer)
	nodes := s.start(2, func(i int, cfg *node.Config) {
		if i == 0 {
			cfg.Logger = zerolog.New(log)
		}
	})
	g := outdated(t, nodes, 1)[0]
	owned := ownedBy(nodes[1], "rows", keys)
	s.delayRequestsTo(nodes[1], time.Hour)
	return nodes[0], g, owned, log
}

func TestRemoveBoundsThePendingRemovals(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		_, g, keys, _ := stuck(t, s, 1)
		for range 1000 {
			_ = g.Remove(endedContext(), keys[0])
			settle()
		}
		wantRemovals(t, g, 2, 0)
		if err := g.Set(cancelledAfter(time.Millisecond), keys[0], node.Value{}); !errors.Is(err, context.Canceled) {
			t.Errorf("a Set behind the removal: got %v, want the error of its context", err)
		}
		for i := range 20000 {
			_ = g.RemovePrefix(endedContext(), fmt.Sprint(i, strings.Repeat("k", 4000)))
		}
		if s := g.Stats(); s.PendingRemovals > 10000 || s.AbandonedRemovals > 0 {
			t.Errorf("of 80 MB of keys, %d removals are pending and %d abandoned", s.PendingRemovals, s.AbandonedRemovals)
		}
		pauseFor(65 * time.Second)
		if s := g.Stats(); s.PendingRemovals == 0 || s.AbandonedRemovals > 0 {
			t.Errorf("after a minute without a quorum, %d removals are pending and %d abandoned", s.PendingRemovals, s.AbandonedRemovals)
		}
	})
}

func TestRemoveWidensToCommonPrefixOnOverflow(t *testing.T) {
	testenv.Long(t)
	simulate(t, func(t *testing.T, s simulation) {
		nodes := s.start(2)
		keys := make([]string, 18000) // the other member's half takes 36 MB
		for i := range keys {
			keys[i] = fmt.Sprint("a/", i, strings.Repeat("k", 4000))
		}
		last := keys[len(keys)-20:]
		groups := outdated(t, nodes, 1, append([]string{"b"}, last...)...)
		s.delayRequestsTo(nodes[1], time.Second)
		_ = groups[0].Remove(endedContext(), keys...)
		s.delayRequestsTo(nodes[1], 0)
		pauseFor(20 * time.Second)
		wantRemovals(t, groups[0], 0, 0)
		mustGetAll(t, groups[1], last, "new")
		mustGet(t, groups[1], "b", "old")
	})
}

func TestCloseAbandonsPendingRemovals(t *testing.T) {
	for _, what := range []string{"node", "group"} {
		simulate(t, func(t *testing.T, s simulation) {
			n, g, keys, log := stuck(t, s, 100)
			_ = g.Remove(endedContext(), keys...)
			began := time.Now()
			if what == "group" {
				g.Close()
			} else {
				n.Close()
			}
			wantRemovals(t, g, 0, 100)
			if n.Close(); time.Since(began) > 10*time.Second || !strings.Contains(log.String(), "will not be retried") {
				t.Errorf("closing the %s took %v, and logged: %s", what, time.Since(began), log)
			}
		})
	}
}

func TestLeaveWaitsForPendingRemovals(t *testing.T) {
	for _, late := range []bool{false, true} {
		simulate(t, func(t *testing.T, s simulation) {
			beforeClose := func() {}
			nodes := s.start(2, func(_ int, cfg *node.Config) { cfg.BeforeClose = func(context.Context) { beforeClose() } })
			keys := ownedBy(nodes[1], "rows", 200)
			groups := outdated(t, nodes, 1, keys...)
			s.delayRequestsTo(nodes[1], 50*time.Millisecond)
			if remove := func() { _ = groups[0].Remove(endedContext(), keys...) }; late {
				beforeClose = remove
			} else {
				remove()
			}
			mustLeave(t, nodes[0])
			wantRemovals(t, groups[0], 0, 0)
			mustGetAll(t, groups[1], keys, "new")
		})
	}
}

func TestRemoveContinuesIfHeldClientDisconnects(t *testing.T) {
	for _, path := range []string{"/rows/key", "/rows?prefix=k", "/rows"} {
		simulate(t, func(t *testing.T, s simulation) {
			held := make(chan struct{})
			nodes := s.start(2, func(_ int, cfg *node.Config) { cfg.HoldClients = held })
			g := outdated(t, nodes, 1, "key")[1]
			r, _ := http.NewRequestWithContext(cancelledAfter(time.Second), http.MethodDelete, "http://"+nodes[0].Self().HTTPAddr+"/_gocache"+path, nil)
			if resp, err := (&http.Transport{DialContext: s.dial}).RoundTrip(r); err == nil {
				resp.Body.Close()
				t.Fatalf("DELETE %s was answered with %s", path, resp.Status)
			}
			pauseFor(time.Second)
			close(held)
			pauseFor(time.Second)
			mustGet(t, g, "key", "new")
		})
	}
}

// The client gets its reply by the deadline.
func TestRemoveContinuesAfterClientDeadline(t *testing.T) {
	for _, path := range []string{"/rows/KEY", "/rows?prefix=KEY", "/rows"} {
		simulate(t, func(t *testing.T, s simulation) {
			n, g, keys, _ := stuck(t, s, 1)
			url := "http://" + n.Self().HTTPAddr + "/_gocache" + strings.Replace(path, "KEY", keys[0], 1)
			r, _ := http.NewRequestWithContext(t.Context(), http.MethodDelete, url, nil)
			r.Header.Set("Gocache-Timeout", "100")
			began := time.Now()
			resp, err := (&http.Transport{DialContext: s.dial, DisableKeepAlives: true}).RoundTrip(r)
			if err != nil {
				t.Fatal(err)
			}
			defer resp.Body.Close()
			if took := time.Since(began); resp.StatusCode < 500 || took > 200*time.Millisecond {
				t.Errorf("DELETE %s was answered with %s after %v", path, resp.Status, took)
			}
			wantRemovals(t, g, 1, 0)
		})
	}
}
