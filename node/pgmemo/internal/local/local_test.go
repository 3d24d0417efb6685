package local_test

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/p2pcache/p2pcache/internal/testenv"
	"github.com/p2pcache/p2pcache/node/pgmemo/internal/leases"
	"github.com/p2pcache/p2pcache/node/pgmemo/internal/local"
)

// highest is a version that only grows.
type highest struct {
	mu      sync.Mutex
	version version
}

func (h *highest) raise(to version) version {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.version = max(h.version, to)
	return h.version
}

// A read must have all commits up to the last one that its process has seen, and up to the last
// write that has returned in any process. Two of the caches are in one process.
func TestNoReadIsStaleOrGoesBackInTime(t *testing.T) {
	for range testenv.Size(10, 500) {
		synctest.Test(t, func(t *testing.T) {
			shared := new(local.Process)
			processes := []*local.Process{shared, shared, new(local.Process)}
			w := newWorld(t, len(processes), func(cfg *local.Config) { cfg.Process, processes = processes[0], processes[1:] })
			w.settle()
			seenBy := map[*local.Process]*highest{shared: {}, w.instances[2].process: {}}
			var confirmed highest
			var callers sync.WaitGroup
			end, writeEvery := time.Now().Add(10*time.Second), 2+rand.IntN(100)
			for _, i := range w.instances {
				for range 2 {
					callers.Go(func() {
						for ; time.Now().Before(end); time.Sleep(rand.N(20 * time.Millisecond)) {
							operate(i, writeEvery, seenBy[i.process], &confirmed)
						}
					})
				}
			}
			for ; time.Now().Before(end); time.Sleep(rand.N(time.Second)) {
				w.instances[rand.IntN(3)].isCut.Store(rand.IntN(2) == 0)
				if rand.IntN(4) == 0 {
					w.crash()
				}
			}
			callers.Wait()
		})
	}
}

func operate(i *instance, writeEvery int, seen, confirmed *highest) {
	w, row := i.world, fmt.Sprint("row ", rand.IntN(4))
	switch rand.IntN(writeEvery) {
	case 0:
		written := i.write(row)
		seen.raise(written)
		confirmed.raise(written)
	case 1: // of another program
		w.commit(row)
	default:
		want := w.versionAt(row, max(seen.raise(0), confirmed.raise(0)))
		got := i.read(row)
		if got < want {
			w.t.Errorf("%s has version %d, want at least %d", row, got, want)
		}
		seen.raise(got)
	}
}

func TestEachVersionIsLoadedOnceForAllInstances(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 3)
		w.settle()
		const writes = 10
		for range writes {
			w.instances[1].write("written")
			for _, i := range w.instances {
				i.read("written")
				i.read("constant")
				time.Sleep(100 * time.Millisecond)
			}
		}
		var loads int64
		for _, i := range w.instances {
			loads += i.loads.Load()
		}
		if loads != writes+1 {
			t.Errorf("%d loads, want %d", loads, writes+1)
		}
	})
}

func TestSteadyHitsShareFewPollsUnlessTheyAreStrict(t *testing.T) {
	for _, isStrict := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			w := newWorld(t, 1, func(cfg *local.Config) { cfg.Strict = isStrict })
			w.settle()
			const hits = 1000
			w.instances[0].read("row")
			before := w.polls.Load()
			for range hits {
				w.instances[0].read("row")
				time.Sleep(time.Millisecond)
			}
			if polls := w.polls.Load() - before; (polls >= hits) != isStrict || (!isStrict && polls > 15) {
				t.Errorf("strict %t: %d polls for %d hits", isStrict, polls, hits)
			}
		})
	}
}

func TestUnreachableInstanceIsBypassedAndRejoins(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 2)
		writer, reader := w.instances[0], w.instances[1]
		timeWrite := func() time.Duration {
			began := time.Now()
			writer.write("row")
			return time.Since(began)
		}
		pollsOfHits := func() int64 {
			reader.read("other")
			before := w.polls.Load()
			for range 100 {
				reader.read("other")
			}
			return w.polls.Load() - before
		}
		w.settle()
		reader.isCut.Store(true)
		if took := timeWrite(); took < leases.Duration || took > 2*leases.Duration {
			t.Errorf("the first write took %v, want about a lease", took)
		}
		w.settle()
		if took, polls := timeWrite(), pollsOfHits(); took > 10*time.Millisecond || polls < 100 {
			t.Errorf("without the lease, a write took %v, and 100 hits %d polls", took, polls)
		}
		if a, b := writer.list.Trouble(), reader.list.Trouble(); !slices.Equal(a.Unreachable, []string{"1"}) || !slices.Equal(b.Objectors, []string{"0"}) {
			t.Errorf("the writer reports %+v, and the reader %+v", a, b)
		}

		reader.isCut.Store(false)
		w.settle()
		if polls, trouble := pollsOfHits(), writer.list.Trouble(); polls > 3 || trouble.Unreachable != nil {
			t.Errorf("in the end, 100 hits took %d polls, and the writer reports %+v", polls, trouble)
		}
	})
}

func TestAResultOutlastsAnyNumberOfOtherChanges(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 1)
		w.settle()
		i := w.instances[0]
		i.read("constant")
		overtaken := i.BeginLoad()
		overtaken.Depend("row 0")
		for batch := range 10 {
			w.request(func() {
				for n := range 20_000 {
					w.commits = append(w.commits, fmt.Sprint("row ", batch*20_000+n))
				}
			})
			w.settle()
		}
		i.Keep(overtaken, "row 0", version(0))
		if i.read("constant"); i.loads.Load() != 1 {
			t.Error("a result was loaded again")
		}
		if got := i.read("row 0"); got != 1 {
			t.Errorf("a load from before all changes was kept: got version %d", got)
		}
		if tags := i.Tags(); tags > 70_000 {
			t.Errorf("the store has %d tags", tags)
		}
	})
}

func TestReceivedResultsEvictNoneInUse(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const maxBytes = 10_000
		w := newWorld(t, 2, func(cfg *local.Config) { cfg.MaxBytes = maxBytes })
		w.settle()
		quiet, busy := w.instances[0], w.instances[1]
		quiet.read("used")
		for n := range 1000 {
			busy.read(fmt.Sprint("row ", n))
		}
		quiet.read("used")
		own, received := quiet.Usage()
		if quiet.loads.Load() != 1 || own.Entries != 1 || received.Evictions == 0 || received.Bytes > maxBytes {
			t.Errorf("%d loads; it has %+v and has received %+v", quiet.loads.Load(), own, received)
		}
		if tags := quiet.Tags(); tags != own.Entries+received.Entries {
			t.Errorf("%d tags for %+v and %+v", tags, own, received)
		}
	})
}

func TestAScanEvictsNoPopularResult(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const maxBytes, popular = 10_000, 15
		w := newWorld(t, 1, func(cfg *local.Config) { cfg.MaxBytes = maxBytes })
		w.settle()
		i := w.instances[0]
		loadsOf := func(prefix string, rows, times int) int64 {
			before := i.loads.Load()
			for n := range rows * times {
				i.read(fmt.Sprint(prefix, n/times))
			}
			return i.loads.Load() - before
		}
		loadsOf("formerly popular ", 100, 2)
		if loads := loadsOf("popular ", popular, 2); loads != popular {
			t.Errorf("%d loads of %d new results in a full cache", loads, popular)
		}
		loadsOf("scanned ", 1000, 1)
		if loads := loadsOf("popular ", popular, 1); loads != 0 {
			t.Errorf("%d loads after the scan", loads)
		}
		if own, _ := i.Usage(); own.Bytes > maxBytes || i.Tags() != own.Entries {
			t.Errorf("%d tags for %+v", i.Tags(), own)
		}
	})
}

func TestAnIdleInstanceReportsNoObjectionThatHasEnded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 2)
		writer, idle := w.instances[0], w.instances[1]
		w.settle()
		idle.isCut.Store(true)
		writer.write("row")
		time.Sleep(100 * time.Millisecond)
		idle.Refresh()
		idle.isCut.Store(false)
		for range 100 {
			time.Sleep(100 * time.Millisecond)
			if trouble := idle.list.Trouble(); trouble.Objectors != nil {
				t.Fatalf("it reports %+v", trouble)
			}
		}
	})
}
