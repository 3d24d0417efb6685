// Package origin is the HTTP origin of the nodes. It counts the loads of each key, and can be slow,
// limited or fail.
package origin

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/p2pcache/p2pcache/scripts/chaos/internal/oracle"
)

// Config is the configuration of an Origin.
type Config struct {
	Addr   string // host:port; port 0 picks a free one
	Oracle *oracle.Oracle
	// TTL is that of the keys from number TTLFrom on, in whole seconds. The others do not expire.
	// If zero, none does.
	TTL     time.Duration
	TTLFrom int
}

// Origin serves GET /<group>/<key> with the newest value. It is safe for concurrent use.
type Origin struct {
	cfg    Config
	server *http.Server
	work   sync.WaitGroup

	delay  atomic.Int64 // ns before each reply
	status atomic.Int64 // of each reply; if zero, 200

	slots atomic.Pointer[chan struct{}] // one for each load that is served; if nil, no limit
	cores atomic.Pointer[processor]     // if nil, loads need no work

	loads      []atomic.Uint64 // by key, since ResetLoads
	running    atomic.Int64    // loads
	maxRunning atomic.Int64    // since ResetLoads
}

// Start starts an origin.
func Start(cfg Config) (*Origin, error) {
	listener, err := net.Listen("tcp", cfg.Addr)
	if err != nil {
		return nil, fmt.Errorf("origin: %w", err)
	}
	cfg.Addr = listener.Addr().String()
	o := &Origin{cfg: cfg, loads: make([]atomic.Uint64, cfg.Oracle.Keys())}
	o.server = &http.Server{Handler: o, ReadHeaderTimeout: time.Minute}
	o.work.Go(func() { _ = o.server.Serve(listener) }) // ends with Close
	return o, nil
}

// URL returns the nodes' flag --origin.
func (o *Origin) URL() string { return "http://" + o.cfg.Addr + "/{group}/{key}" }

// Close stops the server and closes all connections.
func (o *Origin) Close() {
	o.server.Close()
	if p := o.cores.Load(); p != nil {
		p.abort()
	}
	o.work.Wait()
}

// SetDelay delays each reply from now on.
func (o *Origin) SetDelay(d time.Duration) { o.delay.Store(int64(d)) }

// SetCapacity limits how many loads are served at a time from now on. It must be at least 1. Other
// loads wait before their delay begins. A load is counted when it arrives, not when it is served.
func (o *Origin) SetCapacity(loads int) {
	slots := make(chan struct{}, loads)
	o.slots.Store(&slots)
}

// ShareCores makes each load from now on need some work, and shares some cores equally among all
// loads that run. A load runs to its end even if its client has gone, as a query does in a database
// that notices this only when it sends the result. ShareCores may be called only once.
func (o *Origin) ShareCores(cores int, work time.Duration) {
	o.cores.Store(&processor{cores: cores, work: work})
}

// SetStatus sets the status of all replies from now on. With 0, they succeed.
func (o *Origin) SetStatus(code int) { o.status.Store(int64(code)) }

// ResetLoads sets the counts to zero.
func (o *Origin) ResetLoads() {
	for i := range o.loads {
		o.loads[i].Store(0)
	}
	o.maxRunning.Store(o.running.Load())
}

// Loads returns how often a key was loaded since ResetLoads.
func (o *Origin) Loads(key int) int { return int(o.loads[key].Load()) }

// MaxRunning returns the largest number of loads at a time since ResetLoads.
func (o *Origin) MaxRunning() int64 { return o.maxRunning.Load() }

// ServeHTTP implements http.Handler.
func (o *Origin) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	_, name, _ := strings.Cut(strings.TrimPrefix(r.URL.Path, "/"), "/")
	key, ok := o.cfg.Oracle.Index(name)
	if !ok {
		http.NotFound(w, r)
		return
	}
	value := o.cfg.Oracle.Value(key, o.cfg.Oracle.Newest(key)) // as before the delay
	o.count(key)
	defer o.running.Add(-1)
	if p := o.cores.Load(); p != nil {
		p.run()
	}
	if !o.wait(r.Context()) {
		return
	}
	if code := int(o.status.Load()); code != 0 {
		http.Error(w, "the origin is down", code)
		return
	}
	if o.cfg.TTL > 0 && key >= o.cfg.TTLFrom {
		w.Header().Set("Cache-Control", fmt.Sprintf("max-age=%d", int(o.cfg.TTL.Seconds())))
	}
	w.Write(value)
}

// wait waits for a slot, and holds it during the delay. It returns false if ctx ends first.
func (o *Origin) wait(ctx context.Context) bool {
	if slots := o.slots.Load(); slots != nil {
		select {
		case *slots <- struct{}{}:
			defer func() { <-*slots }()
		case <-ctx.Done():
			return false
		}
	}
	select {
	case <-time.After(time.Duration(o.delay.Load())):
		return true
	case <-ctx.Done():
		return false
	}
}

func (o *Origin) count(key int) {
	o.loads[key].Add(1)
	running := o.running.Add(1)
	for most := o.maxRunning.Load(); running > most && !o.maxRunning.CompareAndSwap(most, running); {
		most = o.maxRunning.Load()
	}
}
