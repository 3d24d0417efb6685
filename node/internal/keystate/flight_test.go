package keystate_test

import (
	"context"
	"errors"
	"runtime"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/rs/zerolog"

	"github.com/p2pcache/p2pcache/lru"
	"github.com/p2pcache/p2pcache/node/internal/authority"
	"github.com/p2pcache/p2pcache/node/internal/hlc"
	"github.com/p2pcache/p2pcache/node/internal/keystate"
	"github.com/p2pcache/p2pcache/node/internal/task"
)

const (
	hash    = 7
	key     = "k"
	timeout = time.Second
)

// group is what flights need, and the table that they are in.
type group struct {
	keystate.Table

	clock     hlc.Clock
	store     *lru.Cache
	fetch     func(context.Context) keystate.Outcome
	authority authority.Node
	log       strings.Builder
	stop      context.CancelFunc

	hashes func() // called before a key is hashed; or nil
	stores func() // called before an outcome is stored; or nil
}

// storing calls the hook of its group when the table checks whether it may store.
type storing struct {
	context.Context
	g *group
}

func (s storing) Err() error {
	if s.g.stores != nil {
		s.g.stores()
	}
	return s.Context.Err()
}

func newGroup(t *testing.T) *group {
	t.Helper()
	return newLagging(t, 0)
}

// newLagging is newGroup with an origin that lags.
func newLagging(t *testing.T, lag time.Duration) *group {
	t.Helper()
	store, err := lru.New(lru.Config{MaxBytes: 1 << 20})
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	tasks := new(task.Scope)
	g := &group{store: store, stop: func() { cancel(); tasks.Close(0) }}
	g.Init(keystate.Config{
		Context: ctx, Clock: &g.clock, Timeout: timeout, Cache: store, Hash: func(string) uint64 {
			if g.hashes != nil {
				g.hashes()
			}
			return hash
		},
		Tasks: tasks, Logger: zerolog.New(&g.log), Authority: &g.authority,
		Fetch:       func(ctx context.Context, f *keystate.Fetch) { f.Outcome = g.fetch(ctx) },
		Storing:     storing{ctx, g},
		MissedUntil: func(time.Time) time.Time { return time.Time{} },
		OriginLag:   lag,
		IsElsewhere: func(uint64) bool { return false },
		Stored:      func(uint64, string) {},
		Error:       func(err error) error { return err },
	})
	return g
}

// loseLease makes the member one that has no lease.
func (g *group) loseLease() { g.authority.Init(authority.Config{}) }

// brings returns what a flight runs to bring a value, and counts how often it runs.
func brings(value string, takes time.Duration, runs *int) keystate.Load {
	return func(ctx context.Context) keystate.Outcome {
		*runs++
		select {
		case <-time.After(takes):
			return keystate.Outcome{Answer: keystate.Answer{Data: []byte(value)}, Keep: &lru.Entry{Value: []byte(value)}}
		case <-ctx.Done():
			return keystate.Outcome{Err: ctx.Err()}
		}
	}
}

// together calls do several times at once.
func together(n int, do func(i int)) {
	var all sync.WaitGroup
	for i := range n {
		all.Go(func() { do(i) })
	}
	all.Wait()
}

func (g *group) caller() keystate.Caller { return keystate.Caller{Loads: &g.Loads} }

func (g *group) held() string {
	e, _ := g.store.Get(key)
	return string(e.Value)
}

func TestLoadIsSharedByItsCallers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g, runs := newGroup(t), 0
		together(10, func(int) {
			a, err := g.Loads.Do(t.Context(), hash, key, brings("v", timeout/2, &runs))
			if err != nil || string(a.Data) != "v" {
				t.Errorf("%q, %v", a.Data, err)
			}
		})
		if runs != 1 || g.held() != "v" {
			t.Errorf("%d loads, and %q is stored", runs, g.held())
		}
	})
}

func TestLoadOvertakenByWriteIsNotStored(t *testing.T) {
	behind := uint64(0) // a version from before the load
	for name, write := range map[string]func(*group){
		"a copy whose writer has a clock that is behind": func(g *group) {
			g.PutIfNewer(hash, key, lru.Entry{Value: []byte("new"), Version: behind})
		},
		"a removal": func(g *group) { g.Invalidate(hash, key, 0, func(uint64) { g.store.Remove(key) }) },
		"a purge":   func(g *group) { g.InvalidateAll(g.clock.NowWrite(), g.store.Purge) },
		"a copy": func(g *group) {
			g.PutIfNewer(hash, key, lru.Entry{Value: []byte("new"), Version: g.clock.NowWrite()})
		},
	} {
		synctest.Test(t, func(t *testing.T) {
			g, runs := newGroup(t), 0
			behind = g.clock.NowWrite()
			time.AfterFunc(timeout/4, func() { write(g) })
			if _, err := g.Loads.Do(t.Context(), hash, key, brings("old", timeout/2, &runs)); err != nil {
				t.Error(err)
			}
			if g.held() == "old" {
				t.Errorf("%s: the old value is stored", name)
			}
		})
	}
}

// A write may have missed a load that began before it.
func TestLoadWithoutALeaseIsNeitherSharedNorStored(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g, runs := newGroup(t), 0
		g.loseLease()
		together(2, func(i int) {
			time.Sleep(time.Duration(i) * timeout / 4)
			if _, err := g.Loads.Do(t.Context(), hash, key, brings("v", timeout/2, &runs)); err != nil {
				t.Error(err)
			}
		})
		if runs != 2 || g.held() != "" {
			t.Errorf("%d loads, and the store has %q; want 2 and nothing", runs, g.held())
		}
	})
}

func TestLoadEndsIfItsLoaderReturnsNoOutcome(t *testing.T) {
	for want, load := range map[string]keystate.Load{
		"the loader panicked: no": func(context.Context) keystate.Outcome { panic("no") },
		"deadline exceeded":       func(context.Context) keystate.Outcome { time.Sleep(2 * timeout); return keystate.Outcome{} },
		"called runtime.Goexit":   func(context.Context) keystate.Outcome { runtime.Goexit(); return keystate.Outcome{} },
	} {
		synctest.Test(t, func(t *testing.T) {
			g := newGroup(t)
			if _, err := g.Loads.Do(t.Context(), hash, key, load); err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("%v, want %s", err, want)
			}
			time.Sleep(2 * timeout) // the slow one ends too
			synctest.Wait()
			if strings.Contains(want, "panicked") != strings.Contains(g.log.String(), `"panic":"no"`) {
				t.Errorf("%s: the log has %q", want, g.log.String())
			}
		})
	}
}

func TestLoadFailsOnAClosedNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g, runs := newGroup(t), 0
		g.stop()
		if _, err := g.Loads.Do(t.Context(), hash, key, brings("v", 0, &runs)); !errors.Is(err, keystate.ErrClosed) || runs != 0 {
			t.Errorf("%d loads, %v", runs, err)
		}
	})
}

// The caller that began a fetch runs it. If that caller leaves, the others must not fail.
func TestFetchContinuesWithoutFirstCaller(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g, runs := newGroup(t), 0
		g.fetch = brings("v", timeout/2, &runs)
		together(3, func(i int) {
			time.Sleep(time.Duration(i) * timeout / 16)
			ctx := t.Context()
			if i == 0 {
				var cancel context.CancelFunc
				ctx, cancel = context.WithTimeout(ctx, timeout/4)
				defer cancel()
			}
			var a keystate.Answer
			err := g.Fetches.Do(ctx, time.Now(), time.Now(), hash, key, &a)
			if i == 0 && !errors.Is(err, context.DeadlineExceeded) || i > 0 && (err != nil || string(a.Data) != "v") {
				t.Errorf("caller %d: %q, %v", i, a.Data, err)
			}
		})
		if runs != 2 {
			t.Errorf("%d fetches, want 2", runs)
		}
	})
}

func TestFetchThatPanicsLeavesNobodyWaiting(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newGroup(t)
		g.fetch = func(context.Context) keystate.Outcome { time.Sleep(timeout / 2); panic("no") }
		together(2, func(i int) {
			defer func() {
				if cause := recover(); (cause != nil) != (i == 0) {
					t.Errorf("caller %d panics: %v", i, cause)
				}
			}()
			time.Sleep(time.Duration(i) * timeout / 4)
			if err := g.Fetches.Do(t.Context(), time.Now(), time.Now(), hash, key, new(keystate.Answer)); !errors.Is(err, keystate.ErrGoexit) {
				t.Error(err)
			}
		})
	})
}
