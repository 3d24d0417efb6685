package load_test

import (
	"context"
	"io"
	"net/http"
	"net/http/httptest"
	"path"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/scripts/chaos/internal/load"
	"github.com/p2pcache/p2pcache/scripts/chaos/internal/oracle"
	"github.com/p2pcache/p2pcache/scripts/chaos/internal/timeline"
)

const keys, written = 20, 8

// store is a cache in a map. Its faults can be switched on.
type store struct {
	oracle *oracle.Oracle
	stale  atomic.Bool // writes are confirmed, but not carried out
	broken atomic.Bool // every reply is an error

	noOrigin bool         // keys that are not held are not found
	loads    atomic.Int64 // of all keys

	asked, wrote func() // called for each read and write

	mu   sync.Mutex
	held map[string]string // guarded by mu
}

func (s *store) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	key := path.Base(r.URL.Path)
	i, ok := s.oracle.Index(key)
	if !ok || s.broken.Load() {
		http.Error(w, "broken", http.StatusBadGateway)
		return
	}
	if r.Method == http.MethodGet {
		s.asked()
	} else {
		s.wrote()
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case r.Method == http.MethodGet:
		if s.held[key] == "" && s.noOrigin {
			http.NotFound(w, r)
			return
		}
		if s.held[key] == "" {
			s.loads.Add(1)
			s.held[key] = string(s.oracle.Value(i, s.oracle.Newest(i)))
		}
		io.WriteString(w, s.held[key])
		return
	case s.stale.Load():
	case r.Method == http.MethodPut:
		body, _ := io.ReadAll(r.Body)
		s.held[key] = string(body)
	default:
		delete(s.held, key)
	}
	w.WriteHeader(http.StatusNoContent)
}

// rig is a load that asks a store.
type rig struct {
	*load.Load
	store  *store
	line   *timeline.Timeline
	target load.Target
}

func newRig(t *testing.T, changes ...func(*load.Config, *store)) *rig {
	t.Helper()
	s := &store{oracle: oracle.New(keys+written, 50, oracle.NoTTL), held: map[string]string{}, asked: func() {}, wrote: func() {}}
	server := httptest.NewServer(s)
	t.Cleanup(server.Close)
	line := timeline.Start(t.Output())
	target := load.Target{Name: "store", Base: server.URL + "/", Alive: t.Context()}
	cfg := load.Config{
		Targets: func() []load.Target { return []load.Target{target} },
		Oracle:  s.oracle, Timeline: line, Seed: 1, Rate: 200, Writes: 100, Counted: keys, Written: written, Share: 50, Deadline: time.Minute,
	}
	for _, change := range changes {
		change(&cfg, s)
	}
	return &rig{load.New(cfg), s, line, target}
}

// churn writes and reads all written keys in turn.
func (r *rig) churn(t *testing.T) timeline.Summary {
	t.Helper()
	for i := range 40 {
		key := keys + i%written
		r.Get(t.Context(), r.target, key)
		r.Change(r.target, key, i%3 == 0)
		r.Get(t.Context(), r.target, key)
	}
	return r.line.Summary(0, r.line.Now())
}

func TestACorrectCacheHasNoErrors(t *testing.T) {
	if s := newRig(t).churn(t); s.Gets != 80 || s.Wrong != 0 || s.Errors != 0 || s.Lost != 0 {
		t.Errorf("%+v", s)
	}
}

func TestStaleValuesAfterConfirmedWritesAreWrong(t *testing.T) {
	r := newRig(t)
	r.store.stale.Store(true)
	if s := r.churn(t); s.Wrong < 40 {
		t.Errorf("%+v", s)
	}
}

func TestFailuresAreErrorsUnlessTheOriginIsDown(t *testing.T) {
	r := newRig(t)
	r.store.broken.Store(true)
	if r.Change(r.target, keys, true) {
		t.Error("a failed write was taken for confirmed")
	}
	if n := r.Refused(); n != 1 {
		t.Errorf("%d writes were refused, want 1", n)
	}
	r.Get(t.Context(), r.target, 0)
	r.SetOriginUp(false)
	r.Get(t.Context(), r.target, 0)
	if s := r.line.Summary(0, r.line.Now()); s.Errors != 1 || s.Lost != 1 {
		t.Errorf("%+v", s)
	}
}

func TestNotFoundIsExcusedIfItWasSlowOrTheKeyIsWritten(t *testing.T) {
	r := newRig(t)
	ask := func(base string, key int) int {
		from := r.line.Now()
		r.Get(t.Context(), load.Target{Name: "store", Base: base, Alive: t.Context()}, key)
		return r.line.Summary(from, r.line.Now()).Errors
	}
	absent := httptest.NewServer(http.NotFoundHandler())
	defer absent.Close()
	for after, errors := range map[time.Duration]int{0: 1, time.Nanosecond: 0, time.Hour: 1} {
		r.ExcuseNotFound(after)
		if n := ask(absent.URL+"/", 0); n != errors {
			t.Errorf("%d errors if \"not found\" is excused after %v, want %d", n, after, errors)
		}
		if n := ask(absent.URL+"/", keys); (n == 0) != (after > 0) {
			t.Errorf("%d errors for a written key if \"not found\" is excused after %v", n, after)
		}
	}
	r.ExcuseNotFound(time.Nanosecond)
	r.store.broken.Store(true)
	if n := ask(r.target.Base, 0); n != 1 {
		t.Errorf("%d errors after another failure, want 1", n)
	}
}

func TestWarmRequestsEachCountedKeyAndRecordsNothing(t *testing.T) {
	r := newRig(t)
	if err := r.Warm(t.Context()); err != nil {
		t.Fatal(err)
	}
	for i := range keys + written {
		if r.Asked(i) != (i < keys) {
			t.Errorf("key %d was asked for: %v", i, r.Asked(i))
		}
	}
	r.ResetAsked()
	if s := r.line.Summary(0, r.line.Now()); s.Gets != 0 || r.Asked(0) {
		t.Errorf("%+v", s)
	}
	r.store.broken.Store(true)
	if r.Warm(t.Context()) == nil {
		t.Error("warming a broken cache succeeded")
	}
}

func TestFillSetsAllKeys(t *testing.T) {
	r := newRig(t)
	if err := r.Fill(t.Context()); err != nil {
		t.Fatal(err)
	}
	if n := len(r.store.held); n != keys+written {
		t.Errorf("%d keys are set, want %d", n, keys+written)
	}
}

func TestTheLoadReadsAndWritesUntilItIsStopped(t *testing.T) {
	r := newRig(t)
	asked, wrote := make(chan struct{}), make(chan struct{})
	r.store.asked, r.store.wrote = sync.OnceFunc(func() { close(asked) }), sync.OnceFunc(func() { close(wrote) })
	r.Start()
	<-asked
	<-wrote
	r.Stop()
	if s := r.line.Summary(0, r.line.Now()); s.Gets == 0 || s.Wrong != 0 || s.Errors != 0 {
		t.Errorf("%+v", s)
	}
}

func TestGetsOfAKilledNodeAreLost(t *testing.T) {
	block := make(chan struct{})
	server := httptest.NewServer(http.HandlerFunc(func(http.ResponseWriter, *http.Request) { <-block }))
	defer server.Close()
	defer close(block)
	line := timeline.Start(t.Output())
	l := load.New(load.Config{Oracle: oracle.New(1, 10, oracle.NoTTL), Timeline: line, Deadline: time.Minute, Counted: 1})
	alive, kill := context.WithCancel(t.Context())
	asked := make(chan error)
	go func() { asked <- l.Get(alive, load.Target{Base: server.URL + "/", Alive: alive}, 0) }()
	kill()
	if err := <-asked; err == nil {
		t.Error("the Get succeeded")
	}
	if s := line.Summary(0, time.Hour); s.Lost != 1 || s.Errors != 0 {
		t.Errorf("%+v", s)
	}
}

func TestASweepAsksForEachCountedKeyInOneRound(t *testing.T) {
	r := newRig(t, func(cfg *load.Config, _ *store) { cfg.Sweep = true })
	next := r.CountedKeys()
	for i := range 2 * keys {
		if key := next(); key != i%keys {
			t.Fatalf("Get %d asks for key %d", i, key)
		}
	}
}

func TestHitIsCountedKeyServedWithoutLoad(t *testing.T) {
	r := newRig(t, func(cfg *load.Config, s *store) { cfg.Loads = func(int) int { return int(s.loads.Load()) } })
	ratio := func(key int) float64 {
		from := r.line.Now()
		r.Get(t.Context(), r.target, key)
		return r.line.HitRatios(from, from+timeline.HitWindow)[0]
	}
	if loaded, cached := ratio(0), ratio(0); loaded != 0 || cached != 1 {
		t.Errorf("hit ratio %v with a load and %v without, want 0 and 1", loaded, cached)
	}
	if ratio(keys); ratio(keys) != 0 {
		t.Error("a Get of a written key was a hit")
	}
	if r.store.broken.Store(true); ratio(0) != 0 {
		t.Error("a failed Get was a hit")
	}
}
