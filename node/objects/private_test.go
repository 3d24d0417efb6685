package objects_test

import (
	"context"
	"fmt"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/p2pcache/p2pcache/node/nodetest"
	"github.com/p2pcache/p2pcache/node/objects"
)

// tickets returns the Config of an origin that makes a private object for each Stat, after wait.
func tickets(issued *atomic.Int64, wait func()) objects.Config {
	cfg := new(bucket).config()
	cfg.Stat = func(ctx context.Context, _ string) (info objects.Info, err error) {
		wait()
		objects.SetPrivate(ctx)
		objects.SetTTL(ctx, -1)
		info.Size, err = objects.Deliver(ctx, strings.NewReader(fmt.Sprint("ticket ", issued.Add(1))), -1)
		return info, err
	}
	return cfg
}

func TestClientsOfAllMembersGetTheirOwnPrivateObject(t *testing.T) {
	const clients = 12
	var issued atomic.Int64
	var started, ended sync.WaitGroup
	started.Add(clients)
	nodes := nodetest.Start(t, 3)
	groupOn(t, tickets(&issued, started.Wait), nodes...)
	var seen sync.Map
	for i := range clients {
		ended.Go(func() {
			started.Done()
			got := ask(t, nodes[i%3], http.MethodGet, "a")
			if _, isShared := seen.LoadOrStore(string(got.body), true); isShared || got.StatusCode != http.StatusOK {
				t.Errorf("status %d with %q, shared: %v", got.StatusCode, got.body, isShared)
			}
		})
	}
	if ended.Wait(); issued.Load() != clients {
		t.Errorf("%d Stats for %d clients", issued.Load(), clients)
	}
}

func TestReadersOfAPrivateObjectDoNotWaitInLine(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var issued atomic.Int64
		g, began := alone(t, tickets(&issued, func() { time.Sleep(time.Second) })), time.Now()
		var readers sync.WaitGroup
		for range 10 {
			readers.Go(func() {
				o, err := g.Open(t.Context(), "a")
				if err != nil {
					t.Error(err)
					return
				}
				o.Close()
			})
		}
		if readers.Wait(); issued.Load() != 10 || time.Since(began) != 2*time.Second {
			t.Errorf("%d Stats in %v, want 10 in 2s", issued.Load(), time.Since(began))
		}
	})
}

// No other member has the previous Info.
func TestPrivateInfoLoadsLocallyAndSharesChunks(t *testing.T) {
	const readers = 12
	var b bucket
	var started, ended sync.WaitGroup
	var withoutPrevious atomic.Int64
	started.Add(readers)
	cfg := b.config()
	cfg.Stat = func(ctx context.Context, key string) (objects.Info, error) {
		started.Wait()
		if _, ok := objects.Previous(ctx); !ok {
			withoutPrevious.Add(1)
		}
		objects.SetPrivate(ctx)
		return b.stat(ctx, key)
	}
	groups, data := groupOn(t, cfg, nodetest.Start(t, 3)...), b.put("a", "1", content(1, 3*chunk))
	for i := range readers {
		ended.Go(func() {
			started.Done()
			wantContent(t, groups[i%3], "a", data)
		})
	}
	ended.Wait()
	if withoutPrevious.Load() != 1 {
		t.Errorf("%d Stats had no previous Info, want 1", withoutPrevious.Load())
	}
	b.wantAsked(t, readers, len(data))
}
