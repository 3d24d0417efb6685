package groupcache_test

import (
	"context"
	"errors"
	"fmt"
	"math"
	"runtime"
	"runtime/debug"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/internal/testenv"
	"github.com/p2pcache/p2pcache/node/groupcache"
)

// groupsMade numbers the names of groups. A name is taken for as long as the process runs.
var groupsMade atomic.Int64

func newName(t *testing.T) string { return fmt.Sprint(t.Name(), groupsMade.Add(1)) }

func get(ctx context.Context, g *groupcache.Group, key string) (string, error) {
	var value string
	err := g.Get(ctx, key, groupcache.StringSink(&value))
	return value, err
}

func TestCallersOfOneKeyShareOneCallOfTheGetter(t *testing.T) {
	const callers = 100
	var calls atomic.Int64
	release := make(chan struct{})
	g := groupcache.NewGroup(newName(t), 1<<20, groupcache.GetterFunc(func(_ context.Context, key string, dest groupcache.Sink) error {
		calls.Add(1)
		<-release
		return dest.SetString(key)
	}))
	var all sync.WaitGroup
	for range callers {
		all.Go(func() {
			if value, err := get(t.Context(), g, "k"); value != "k" || err != nil {
				t.Errorf("got %q, %v", value, err)
			}
		})
	}
	for g.Stats.Loads.Get() < callers {
		runtime.Gosched()
	}
	close(release)
	all.Wait()
	if n := calls.Load(); n != 1 {
		t.Errorf("%d calls", n)
	}
}

func TestAGetEndsWithItsContext(t *testing.T) {
	release := make(chan struct{})
	defer close(release)
	ctx, cancel := context.WithCancel(t.Context())
	g := groupcache.NewGroup(newName(t), 1<<20, groupcache.GetterFunc(func(context.Context, string, groupcache.Sink) error {
		cancel()
		<-release
		return nil
	}))
	if _, err := get(ctx, g, "k"); !errors.Is(err, context.Canceled) {
		t.Errorf("got %v", err)
	}
}

func TestTheGetterRunsOnTheGoroutineOfACallerThatCannotGiveUp(t *testing.T) {
	g := groupcache.NewGroup(newName(t), 1<<20, groupcache.GetterFunc(func(_ context.Context, _ string, dest groupcache.Sink) error {
		return dest.SetBytes(debug.Stack())
	}))
	if stack, err := get(context.Background(), g, "k"); !strings.Contains(stack, "testing.tRunner") || err != nil {
		t.Errorf("%v, with the stack %s", err, stack)
	}
}

func TestGetterOutlivesCallersByTenSeconds(t *testing.T) {
	t.Parallel()
	ctx, leave := context.WithCancel(t.Context())
	began, ended := time.Now(), make(chan time.Duration)
	g := groupcache.NewGroup(newName(t), 1<<20, groupcache.GetterFunc(func(ctx context.Context, _ string, _ groupcache.Sink) error {
		leave()
		<-ctx.Done()
		ended <- time.Since(began)
		return ctx.Err()
	}))
	get(ctx, g, "k")
	if took := <-ended; took < 10*time.Second || took > time.Minute {
		t.Errorf("its context has ended after %v", took)
	}
}

func TestTheGettersContextHasTheCallersValues(t *testing.T) {
	type user struct{}
	g := groupcache.NewGroup(newName(t), 1<<20, groupcache.GetterFunc(func(ctx context.Context, _ string, dest groupcache.Sink) error {
		return dest.SetString(fmt.Sprint(ctx.Value(user{})))
	}))
	if value, err := get(context.WithValue(t.Context(), user{}, "Tom"), g, "k"); value != "Tom" || err != nil {
		t.Errorf("got %q, %v", value, err)
	}
}

// A node would replace some of these, because they could be its own.
func TestTheGettersErrorIsReturnedAsItIs(t *testing.T) {
	for _, want := range []error{errMissing, context.Canceled, context.DeadlineExceeded, fmt.Errorf("wrapped: %w", errMissing)} {
		g := groupcache.NewGroup(newName(t), 1<<20, groupcache.GetterFunc(func(context.Context, string, groupcache.Sink) error {
			return want
		}))
		if _, err := get(t.Context(), g, "k"); err != want {
			t.Errorf("got %#v, want %#v", err, want)
		}
	}
}

func TestAGetterThatPanicsFailsTheGet(t *testing.T) {
	g := groupcache.NewGroup(newName(t), 1<<20, groupcache.GetterFunc(func(context.Context, string, groupcache.Sink) error {
		panic("boom")
	}))
	for _, ctx := range []context.Context{t.Context(), context.Background()} {
		if _, err := get(ctx, g, "k"); err == nil {
			t.Errorf("there is no error with %v", ctx)
		}
	}
}

func TestAGroupStaysWithinItsSize(t *testing.T) {
	const size = 64 << 10
	g := groupcache.NewGroup(newName(t), size, groupcache.GetterFunc(func(_ context.Context, _ string, dest groupcache.Sink) error {
		return dest.SetBytes(make([]byte, 1000))
	}))
	for i := range 200 {
		if value, err := get(t.Context(), g, strconv.Itoa(i)); len(value) != 1000 || err != nil {
			t.Fatalf("got %d bytes, %v", len(value), err)
		}
	}
	if s := g.CacheStats(groupcache.MainCache); s.Bytes > size || s.Items < 60 || s.Items+s.Evictions != 200 {
		t.Errorf("%+v", s)
	}
}

// Here each key is owned by this process or by a peer that is a PeerPicker's.
func TestSomePeerValuesAreCached(t *testing.T) {
	for _, p := range startAll(t, 2, program{Mount: "/cache/", Sender: "me"}) {
		for range 5 {
			getAll(t, []*process{p})
		}
		s := p.state(t)
		if hits := s.Hot.Hits; s.Hot.Items == 0 || hits == 0 || s.Stats.PeerLoads == 0 {
			t.Errorf("%+v", s)
		}
	}
}

func TestAGroupCountsOnlyKeysAndValues(t *testing.T) {
	testenv.SkipUnderRace(t, "it has one caller")
	const keyBytes, rounds = 5, 3
	for _, test := range []struct {
		name             string
		cacheBytes       int64
		keys, valueBytes int
		kept             bool
	}{
		{"one value takes all", 1 << 20, 1, 1<<20 - keyBytes, true},
		{"one byte too many", 1 << 20, 1, 1<<20 - keyBytes + 1, false},
		{"tiny values", 800, 100, 3, true},
		{"empty values", 20_000 * keyBytes, 20_000, 0, true},
		{"many shards", 16 << 20, 4 << 10, 4<<10 - keyBytes, true},
		{"a few bytes", keyBytes + 1, 1, 1, true},
		{"no limit", math.MaxInt64, 10, 10, true},
		{"zero", 0, 1, 0, false},
		{"negative", -1, 1, 0, false},
	} {
		t.Run(test.name, func(t *testing.T) {
			g := groupcache.NewGroup(newName(t), test.cacheBytes, zeros(test.valueBytes))
			for i := range rounds * test.keys {
				if value, err := get(t.Context(), g, fmt.Sprintf("%05d", i%test.keys)); len(value) != test.valueBytes || err != nil {
					t.Fatalf("got %d bytes, %v", len(value), err)
				}
			}
			loads, bytes := test.keys, test.keys*(keyBytes+test.valueBytes)
			if !test.kept {
				loads, bytes = rounds*test.keys, 0
			}
			if got, s := g.Stats.LocalLoads.Get(), g.CacheStats(groupcache.MainCache); got != int64(loads) || s.Bytes != int64(bytes) {
				t.Errorf("%d loads and %d bytes, want %d and %d", got, s.Bytes, loads, bytes)
			}
		})
	}
}

// zeros is a Getter whose values have this length.
func zeros(length int) groupcache.GetterFunc {
	return func(_ context.Context, _ string, dest groupcache.Sink) error {
		return dest.SetBytes(make([]byte, length))
	}
}

func TestAnEmptyGroupTakesLittleMemory(t *testing.T) {
	const groups, most = 500, 16 << 10 // another test may have made a pool, whose node has each group
	heap := func() int64 {
		var m runtime.MemStats
		runtime.GC()
		runtime.ReadMemStats(&m)
		return int64(m.HeapAlloc)
	}
	before := heap()
	for range groups {
		groupcache.NewGroup(newName(t), 1<<30, zeros(1))
	}
	if each := (heap() - before) / groups; each > most {
		t.Errorf("a group takes %d bytes", each)
	}
}
