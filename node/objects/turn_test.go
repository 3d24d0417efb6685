package objects_test

import (
	"bytes"
	"context"
	"io"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"testing/iotest"
	"testing/synctest"
	"time"

	"github.com/p2pcache/p2pcache/node/nodetest"
	"github.com/p2pcache/p2pcache/node/objects"
)

// slowOrigin sends only whole objects, and notes how many of them are past their middle at a time.
type slowOrigin struct {
	data          []byte
	expected      int64
	pause         time.Duration // before each read
	running, most atomic.Int64
}

type readerFunc func([]byte) (int, error)

func (f readerFunc) Read(p []byte) (int, error) { return f(p) }

// noteRunning counts one more object. Several may pass their middle at the same instant.
func (o *slowOrigin) noteRunning() {
	running := o.running.Add(1)
	for most := o.most.Load(); running > most; most = o.most.Load() {
		o.most.CompareAndSwap(most, running)
	}
}

func (o *slowOrigin) config() objects.Config {
	cfg := new(bucket).config()
	cfg.MaxBytes, cfg.ChunkBytes = 1<<20, 16<<10
	cfg.Stat = func(ctx context.Context, _ string) (info objects.Info, err error) {
		r, counted := bytes.NewReader(o.data), false
		info.Size, err = objects.Deliver(ctx, readerFunc(func(p []byte) (int, error) {
			if time.Sleep(o.pause); !counted && r.Len() < len(o.data)/2 {
				counted = true
				o.noteRunning()
			}
			n, err := r.Read(p)
			if err == io.EOF {
				o.running.Add(-1)
			}
			return n, err
		}), o.expected)
		return info, err
	}
	return cfg
}

func (o *slowOrigin) wantAll(t *testing.T, groups []*objects.Group, count int, atOnce int64) {
	t.Helper()
	var all sync.WaitGroup
	for i := range count {
		all.Go(func() { wantContent(t, groups[i%len(groups)], strconv.Itoa(i), o.data) })
	}
	if all.Wait(); o.most.Load() != atOnce {
		t.Errorf("%d objects of %d bytes were delivered at a time, want %d", o.most.Load(), len(o.data), atOnce)
	}
}

// Each delivery takes longer than LoadTimeout, and so does the wait for it.
func TestLargeDeliveriesTakeTurns(t *testing.T) {
	for _, c := range []struct{ size, expected, atOnce int64 }{{250_000, 250_000, 1}, {250_000, -1, 1}, {40_000, 40_000, 8}, {40_000, -1, 7}} {
		synctest.Test(t, func(t *testing.T) {
			o := slowOrigin{data: content(1, int(c.size)), expected: c.expected, pause: 5 * time.Second}
			o.wantAll(t, []*objects.Group{alone(t, o.config())}, 8, c.atOnce)
		})
	}
}

func TestClusterSizedDeliveriesTakeTurns(t *testing.T) {
	o := slowOrigin{data: content(1, 700_000), expected: 700_000, pause: time.Millisecond}
	o.wantAll(t, groupOn(t, o.config(), nodetest.Start(t, 3)...), 9, 1)
}

func TestATricklingDeliveryOfUnknownSizeHoldsUpNoOthers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		o := slowOrigin{data: content(1, 40_000), expected: -1}
		cfg := o.config()
		stat := cfg.Stat
		cfg.Stat = func(ctx context.Context, key string) (info objects.Info, err error) {
			if key != "slow" {
				return stat(ctx, key)
			}
			rest := iotest.OneByteReader(bytes.NewReader(make([]byte, 600)))
			trickle := readerFunc(func(p []byte) (int, error) { time.Sleep(time.Second); return rest.Read(p) })
			info.Size, err = objects.Deliver(ctx, io.MultiReader(bytes.NewReader(o.data), trickle), -1)
			return info, err
		}
		g := alone(t, cfg)
		var slow sync.WaitGroup
		slow.Go(func() { open(t, g, "slow") })
		defer slow.Wait()
		synctest.Wait()
		began := time.Now()
		if wantContent(t, g, "fast", o.data); time.Since(began) > 11*time.Second {
			t.Errorf("the fast object took %v", time.Since(began))
		}
	})
}
