// Package load sends a cluster Gets at a constant rate, by plain HTTP or memcached's protocol, and
// checks every value. It does not wait for earlier replies, as independent clients do not.
package load

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"github.com/bradfitz/gomemcache/memcache"

	"github.com/p2pcache/p2pcache/scripts/chaos/internal/oracle"
	"github.com/p2pcache/p2pcache/scripts/chaos/internal/timeline"
)

const (
	// zipfExponent is the exponent of the distribution of keys.
	zipfExponent = 1.1
	// sendTick is how often the requests that are due are sent.
	sendTick = time.Millisecond
	// maxInFlight limits the Gets in flight. Those that are due beyond it are skipped. It is enough
	// for a cluster that answers nothing for three seconds at the usual rate.
	maxInFlight = 2000
	// maxIdleConns limits the idle connections to each node. With fewer, the Gets of a stall would
	// all open new ones.
	maxIdleConns = 1024
	// excuseGrace is how long a Get may still fail after the origin is up again: it may have joined
	// a load that began earlier.
	excuseGrace = time.Second
)

// errNotFound means that the reply was 404, or a miss in memcached's protocol.
var errNotFound = errors.New(http.StatusText(http.StatusNotFound))

// errOverloaded means that a node has refused a request by HTTP because it is overloaded.
var errOverloaded = errors.New("refused")

// Target is a node that is asked by one protocol.
type Target struct {
	Name  string
	Base  string          // URL that keys are appended to
	Alive context.Context // ends when the node is killed or stopped; its Gets are then lost

	Memcached *memcache.Client // if nil, the protocol is HTTP
}

// Config is the configuration of a Load. It reads the first Counted keys of the oracle. It reads
// and writes the next Written ones, and never touches the rest.
type Config struct {
	Targets  func() []Target // returns the nodes to ask now
	Oracle   *oracle.Oracle
	Timeline *timeline.Timeline
	Seed     uint64
	Rate     int // Gets a second
	Writes   int // writes a second; if zero, none
	Counted  int
	Written  int
	Share    int           // percentage of Gets that ask for written keys
	TTL      time.Duration // of written values, in whole seconds; if zero, they do not expire
	Deadline time.Duration // of a Get
	TLS      *tls.Config   // if nil, plain HTTP
	Token    string        // for HTTP; if empty, none is sent
	NoOrigin bool          // the group has no origin, so only Rewrite removes keys
	Overload bool          // it is no error if a Get is refused as overloaded, or misses its deadline

	// Sweep makes the Gets ask for the counted keys in turn. Otherwise a few keys get most Gets.
	Sweep bool
	// Loads returns how often the origin has loaded a key. If it is set, the timeline records for
	// each Get of a counted key whether it was a hit: served, and not loaded meanwhile.
	Loads func(key int) int

	// Commands is how many commands a second, such as add, cas and incr, go to further keys. They
	// need a group without an origin and no TTL. If zero, there are none.
	Commands int
}

// Load is safe for concurrent use.
type Load struct {
	cfg    Config
	client *http.Client

	asked     []atomic.Bool // by key, since ResetAsked
	removed   []atomic.Bool // by key: whether Rewrite may have left it without a value
	excused   atomic.Int64  // Unix time in ns; Gets that began earlier may fail
	slowAfter atomic.Int64  // ns after which "not found" is excused; 0 if it never is
	skipped   atomic.Int64  // Gets
	refused   atomic.Int64  // writes and commands

	answered     atomic.Int64 // commands
	wrongReplies atomic.Int64 // to commands

	slots  chan struct{} // one for each Get in flight
	cancel context.CancelFunc
	work   sync.WaitGroup
}

// New returns a load that sends nothing yet.
func New(cfg Config) *Load {
	transport := &http.Transport{MaxIdleConnsPerHost: maxIdleConns, DisableCompression: true, IdleConnTimeout: time.Minute, TLSClientConfig: cfg.TLS}
	return &Load{
		cfg: cfg, client: &http.Client{Transport: transport}, asked: make([]atomic.Bool, cfg.Oracle.Keys()), slots: make(chan struct{}, maxInFlight),
		removed: make([]atomic.Bool, cfg.Oracle.Keys()),
	}
}

// SetOriginUp says whether the origin is up, as it is at first. While it is down, failed Gets are
// no errors.
func (l *Load) SetOriginUp(up bool) {
	until := time.Now().Add(excuseGrace)
	if !up {
		until = time.Now().Add(24 * time.Hour)
	}
	l.ExcuseFailures(until)
}

// ExcuseFailures makes it no error if a Get fails that began before a time.
func (l *Load) ExcuseFailures(until time.Time) { l.excused.Store(until.UnixNano()) }

// ExcuseNotFound makes "not found" no error if the key is being written, or if the reply took at
// least this long. With 0, it always is an error.
func (l *Load) ExcuseNotFound(after time.Duration) { l.slowAfter.Store(int64(after)) }

// isExcused reports whether a Get of a key that failed now is no error.
func (l *Load) isExcused(began time.Time, key int, err error) bool {
	if after := time.Duration(l.slowAfter.Load()); after > 0 && errors.Is(err, errNotFound) {
		return key >= l.cfg.Counted || time.Since(began) >= after
	}
	return began.UnixNano() < l.excused.Load()
}

// ResetAsked forgets which keys were asked for.
func (l *Load) ResetAsked() {
	for i := range l.asked {
		l.asked[i].Store(false)
	}
}

// Asked reports whether a key was asked for since ResetAsked.
func (l *Load) Asked(key int) bool { return l.asked[key].Load() }

// Skipped returns the number of Gets that were not sent because too many were in flight.
func (l *Load) Skipped() int64 { return l.skipped.Load() }

// Start starts to send Gets and writes.
func (l *Load) Start() {
	ctx, cancel := context.WithCancel(context.Background())
	l.cancel = cancel
	l.work.Go(func() { l.send(ctx) })
	if l.cfg.Writes > 0 {
		for w := range writers {
			l.work.Go(func() { l.write(ctx, w) })
		}
	}
	if l.cfg.Commands > 0 {
		l.work.Go(func() { l.sendCommands(ctx) })
	}
}

// Stop stops sending, and waits for the replies.
func (l *Load) Stop() {
	if l.cancel != nil {
		l.cancel()
	}
	l.work.Wait()
	l.client.CloseIdleConnections()
}

func (l *Load) send(ctx context.Context) {
	random := rand.New(rand.NewPCG(l.cfg.Seed, 1))
	nextKey := l.countedKeys(random)
	atRate(ctx, l.cfg.Rate, func() {
		var key int
		if l.cfg.Written > 0 && random.IntN(100) < l.cfg.Share {
			key = l.cfg.Counted + random.IntN(l.cfg.Written)
		} else {
			key = nextKey()
		}
		if target, ok := l.pick(random); ok {
			l.getInBackground(target, key)
		}
	})
}

// atRate calls send rate times a second until ctx ends. If it is late, it catches up.
func atRate(ctx context.Context, rate int, send func()) {
	tick := time.NewTicker(sendTick)
	defer tick.Stop()
	began, sent := time.Now(), 0
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
		for due := int(time.Since(began).Seconds() * float64(rate)); sent < due; sent++ {
			send()
		}
	}
}

// countedKeys returns a function that returns the counted key for the next Get.
func (l *Load) countedKeys(random *rand.Rand) (next func() int) {
	if !l.cfg.Sweep {
		zipf := rand.NewZipf(random, zipfExponent, 1, uint64(l.cfg.Counted-1))
		return func() int { return int(zipf.Uint64()) }
	}
	key := -1
	return func() int {
		key = (key + 1) % l.cfg.Counted
		return key
	}
}

// pick returns a random target. ok is false if there is none.
func (l *Load) pick(random *rand.Rand) (t Target, ok bool) {
	targets := l.cfg.Targets()
	if len(targets) == 0 {
		return Target{}, false
	}
	return targets[random.IntN(len(targets))], true
}

func (l *Load) getInBackground(from Target, key int) {
	select {
	case l.slots <- struct{}{}:
	default:
		l.skipped.Add(1)
		return
	}
	l.work.Go(func() {
		defer func() { <-l.slots }()
		ctx, cancel := context.WithTimeout(from.Alive, l.cfg.Deadline)
		defer cancel()
		_ = l.Get(ctx, from, key) // is recorded
	})
}

// Get asks a node for a key, and checks and records the reply like those of the load.
func (l *Load) Get(ctx context.Context, from Target, key int) error {
	began, ended := time.Now(), l.beginLookup(key)
	outcome, err := l.get(ctx, from, key)
	if l.cfg.Overload {
		outcome = inOverload(outcome, err, time.Since(began) > l.cfg.Deadline)
	}
	ended(outcome)
	if from.Alive.Err() != nil || outcome == timeline.Failed && l.isExcused(began, key, err) {
		outcome = timeline.Lost
	}
	l.cfg.Timeline.AddGet(began, outcome)
	if outcome == timeline.Failed || outcome == timeline.Wrong {
		l.cfg.Timeline.Complain("%s: key %s after %v: %v", from.Name, oracle.Key(key), time.Since(began).Round(time.Millisecond), err)
	}
	return err
}

// inOverload returns the outcome of a Get while the origin is overloaded on purpose.
func inOverload(o timeline.Outcome, err error, isLate bool) timeline.Outcome {
	switch {
	case errors.Is(err, errOverloaded):
		return timeline.Refused
	case errors.Is(err, context.DeadlineExceeded), isLate && o != timeline.Wrong:
		return timeline.TimedOut
	}
	return o
}

// beginLookup returns a function that records whether a Get that begins now was a hit.
func (l *Load) beginLookup(key int) (ended func(timeline.Outcome)) {
	if l.cfg.Loads == nil || key >= l.cfg.Counted {
		return func(timeline.Outcome) {}
	}
	began, loads := time.Now(), l.cfg.Loads(key)
	return func(o timeline.Outcome) {
		l.cfg.Timeline.AddLookup(began, o == timeline.Served, l.cfg.Loads(key) != loads)
	}
}

func (l *Load) get(ctx context.Context, from Target, key int) (timeline.Outcome, error) {
	l.asked[key].Store(true)
	read, removed := l.cfg.Oracle.BeginRead(key), l.removed[key].Load()
	value, err := l.do(ctx, http.MethodGet, from, key, nil)
	if errors.Is(err, errNotFound) && (removed || l.removed[key].Load()) {
		return timeline.Served, nil
	}
	if err != nil {
		return timeline.Failed, err
	}
	if err := read.Check(value); err != nil {
		return timeline.Wrong, err
	}
	return timeline.Served, nil
}

// do reads, sets or removes a key by the target's protocol.
func (l *Load) do(ctx context.Context, method string, to Target, key int, body []byte) ([]byte, error) {
	if to.Memcached != nil {
		return l.doMemcached(to.Memcached, method, oracle.Key(key), body)
	}
	return l.doHTTP(ctx, method, to.Base+oracle.Key(key), body)
}

// doHTTP sends a request. Any status except 200 and 204 is an error.
func (l *Load) doHTTP(ctx context.Context, method, url string, body []byte) ([]byte, error) {
	req, err := http.NewRequestWithContext(ctx, method, url, bytes.NewReader(body))
	if err != nil {
		return nil, err
	}
	if method == http.MethodPut && l.cfg.TTL > 0 {
		req.Header.Set("Cache-Control", fmt.Sprintf("max-age=%d", int(l.cfg.TTL.Seconds())))
	}
	if l.cfg.Token != "" {
		req.Header.Set("Authorization", "Bearer "+l.cfg.Token)
	}
	reply, err := l.client.Do(req)
	if err != nil {
		return nil, err
	}
	defer reply.Body.Close()
	value, err := io.ReadAll(reply.Body)
	switch {
	case err != nil:
		return nil, err
	case reply.StatusCode == http.StatusNotFound:
		return nil, errNotFound
	case reply.Header.Get("Gocache-Error") == "overloaded":
		return nil, fmt.Errorf("%w: %s: %s", errOverloaded, reply.Status, bytes.TrimSpace(value))
	case reply.StatusCode != http.StatusOK && reply.StatusCode != http.StatusNoContent:
		return nil, fmt.Errorf("%s: %s", reply.Status, bytes.TrimSpace(value))
	}
	return value, nil
}
