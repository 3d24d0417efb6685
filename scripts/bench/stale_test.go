package bench

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"sync/atomic"
	"testing"
	"time"
	"unsafe"

	"golang.org/x/sys/unix"
)

// writeHistory detects stale reads. All Apps of a system map it from one file, so they learn of a
// write at once, and without a message that would slow them down.
//
// Writes are numbered from 1 as they begin, and the stamp of a value is the number of its write. A
// cache may apply concurrent writes in either order, so a lower number alone does not make a value
// stale. Its write must also have returned before the confirmed write began.
type writeHistory struct {
	*recentWrites
	confirmed []atomic.Uint32 // by key: the highest number of a write that has taken effect and returned
}

// recentWriteCount is about ten seconds of writes. An older value is never counted as stale.
const recentWriteCount = 1 << 20

type recentWrites struct {
	begun atomic.Uint32 // the highest number so far

	// returned is indexed by a write's number, modulo its length. The upper half of an entry is
	// that number, and the lower half is what begun was when the write had returned.
	returned [recentWriteCount]atomic.Uint64
}

func mapWriteHistory(file string, keys int) (*writeHistory, error) {
	const keysAt = unsafe.Sizeof(recentWrites{})
	memory, err := mapFile(file, keysAt+uintptr(keys)*unsafe.Sizeof(atomic.Uint32{}))
	if err != nil {
		return nil, err
	}
	confirmed := unsafe.Slice((*atomic.Uint32)(unsafe.Add(memory, keysAt)), keys)
	return &writeHistory{(*recentWrites)(memory), confirmed}, nil
}

// mapFile maps a file until the process ends. It creates the file if that is missing.
func mapFile(file string, size uintptr) (unsafe.Pointer, error) {
	f, err := os.OpenFile(file, os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return nil, err
	}
	defer f.Close()
	if err := f.Truncate(int64(size)); err != nil {
		return nil, err
	}
	memory, err := unix.Mmap(int(f.Fd()), 0, int(size), unix.PROT_READ|unix.PROT_WRITE, unix.MAP_SHARED)
	if err != nil {
		return nil, fmt.Errorf("map %s: %w", file, err)
	}
	return unsafe.Pointer(unsafe.SliceData(memory)), nil
}

// begin returns the number of a write that is about to be sent.
func (h *writeHistory) begin() uint32 { return h.begun.Add(1) }

// confirm records that a write of a key has taken effect and returned.
func (h *writeHistory) confirm(key int, number uint32) {
	h.returned[number%recentWriteCount].Store(uint64(number)<<32 | uint64(h.begun.Load()))
	for {
		last := h.confirmed[key].Load()
		if last >= number || h.confirmed[key].CompareAndSwap(last, number) {
			return
		}
	}
}

// lastConfirmed must be called before a Get begins, for isStale.
func (h *writeHistory) lastConfirmed(key int) uint32 { return h.confirmed[key].Load() }

// isStale reports whether the write of a value had returned before a confirmed write began.
func (h *writeHistory) isStale(stamp, confirmed uint32) bool {
	if stamp >= confirmed {
		return false
	}
	entry := h.returned[stamp%recentWriteCount].Load()
	hasReturned := uint32(entry>>32) == stamp
	return hasReturned && uint32(entry) < confirmed
}

func TestStaleReadsExcludeConcurrentWrites(t *testing.T) {
	h, err := mapWriteHistory(filepath.Join(t.TempDir(), "writes"), 1)
	must(t, err)
	first := h.begin()
	second := h.begin()
	h.confirm(0, second)
	if h.isStale(first, h.lastConfirmed(0)) {
		t.Error("the value of a write that has not returned is stale")
	}
	h.confirm(0, first)
	beforeThird := h.lastConfirmed(0)
	if h.isStale(first, beforeThird) || h.isStale(second, beforeThird) {
		t.Error("the value of one of two concurrent writes is stale")
	}
	h.confirm(0, h.begin())
	if h.isStale(second, beforeThird) {
		t.Error("a write during the Get makes its value stale")
	}
	if !h.isStale(first, h.lastConfirmed(0)) || !h.isStale(second, h.lastConfirmed(0)) {
		t.Error("a value is not stale after a later write")
	}
}

// mapClient is a cache for one caller at a time. It has no add.
type mapClient struct {
	client
	values    map[string][]byte
	conflicts bool // each swap fails
}

func (c mapClient) get(_ context.Context, key string) ([]byte, error) { return c.values[key], nil }

func (c mapClient) set(_ context.Context, key string, value []byte, _ time.Duration) error {
	c.values[key] = slices.Clone(value)
	return nil
}

func (c mapClient) remove(_ context.Context, key string) error {
	delete(c.values, key)
	return nil
}

func (c mapClient) swap(ctx context.Context, key string, value []byte, ttl time.Duration) (swapResult, error) {
	result := swapResult{old: c.values[key], swapped: !c.conflicts}
	if c.conflicts {
		return result, nil
	}
	return result, c.set(ctx, key, value, ttl)
}

func TestStaleReadsAreCountedAcrossApps(t *testing.T) {
	for name, test := range map[string]struct {
		write     Traffic
		conflicts bool
		want      int // if the reader keeps its copy
	}{
		"set":         {write: Traffic{Set: 1}, want: 1},
		"delete":      {write: Traffic{Delete: 1}, want: 1},
		"swap":        {write: Traffic{Swap: 1}, want: 1},
		"failed swap": {write: Traffic{Swap: 1}, conflicts: true},
	} {
		t.Run(name, func(t *testing.T) {
			file := filepath.Join(t.TempDir(), "writes")
			newCaller := func(c client, traffic Traffic) *caller {
				traffic.Keys = 1
				traffic.ValueBytes = 100
				app := &App{client: c}
				must(t, app.Use(traffic, nil))
				must(t, app.ShareWrites(file, nil))
				return app.newCaller()
			}
			server := mapClient{values: map[string][]byte{}, conflicts: test.conflicts}
			writer := newCaller(server, test.write)
			must(t, writer.set(0))
			key := writer.keys[0]
			nearCache := mapClient{values: map[string][]byte{key: server.values[key]}}
			must(t, writer.request())

			stale := newCaller(nearCache, Traffic{Get: 1})
			must(t, stale.request())
			if got := stale.counts().Stale; got != test.want {
				t.Errorf("%d stale reads from a copy that is never invalidated, want %d", got, test.want)
			}
			fresh := newCaller(server, Traffic{Get: 1})
			must(t, fresh.request())
			if got := fresh.counts().Stale + writer.counts().Stale; got != 0 {
				t.Errorf("%d stale reads from the server, want 0", got)
			}
		})
	}
}
