package bench

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"net/http"
	"net/rpc"
	"os"
	"runtime"
	"runtime/pprof"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/redis/rueidis"
	"golang.org/x/sync/errgroup"

	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/scripts/internal/metrics"
)

// appProgram is the kind of program that serves an App.
const appProgram = "app"

// App sends Traffic to a cache, as the benchmark in another process tells it.
type App struct {
	client    client
	replica   *replica   // nil unless the App is part of a shop
	rows      operations // nil unless the App does Jobs
	generator atomic.Pointer[generator]
	writes    atomic.Pointer[writeHistory] // nil in a shop, which has a ledger
	profile   *os.File
}

// Setup says which cache an App uses.
type Setup struct {
	Client  string   // the name of a system
	Name    string   // of an embedded node; if empty, its address
	IP      string   // of the App's host
	Servers []string // that the client connects to
	Members []string // the HTTP addresses of the servers, if they are members of p2pcache

	MemberBytes int64  // the size of each member's group
	Secret      string // of embedded nodes; empty if they have none
	Encrypt     bool   // with the Secret, which otherwise only authenticates
}

// Turn is a time in which an App makes requests.
type Turn struct {
	Begin, End time.Time
	Callers    int     // that make requests without a pause
	Rate       float64 // if not 0: requests a second, which begin whether or not others have ended
}

// Share is the keys whose numbers leave the remainder Index if they are divided by Of.
type Share struct{ Index, Of, Callers int }

// Tally says what has happened in some turns.
type Tally struct {
	Operations, Gets, Hits int
	Stale                  int // hits that returned a value older than a confirmed write
	Updates                int // of a shop's products

	// These are of the requests at a fixed rate. A shop's updates are only in the second.
	Latencies, UpdateLatencies []time.Duration
}

func (t *Tally) add(other Tally) {
	t.Operations, t.Gets, t.Hits = t.Operations+other.Operations, t.Gets+other.Gets, t.Hits+other.Hits
	t.Stale += other.Stale
	t.Updates += other.Updates
	t.Latencies = append(t.Latencies, other.Latencies...)
	t.UpdateLatencies = append(t.UpdateLatencies, other.UpdateLatencies...)
}

// addPercentiles adds those of the latencies to some figures, if there are any.
func (t *Tally) addPercentiles(figures map[string]float64) {
	if len(t.Latencies) > 0 {
		figures["p50-ns"] = percentile(t.Latencies, 50)
		figures["p99-ns"] = percentile(t.Latencies, 99)
	}
}

// percentile returns nanoseconds. There must be at least one latency.
func percentile(latencies []time.Duration, percent int) float64 {
	sorted := slices.Sorted(slices.Values(latencies))
	return float64(sorted[len(sorted)*percent/100])
}

func serveApp() error {
	ballast = make([]byte, *heapFlag<<20)
	if err := rpc.Register(&App{}); err != nil {
		return err
	}
	fmt.Println("ready")
	rpc.ServeConn(child{Reader: os.Stdin, WriteCloser: os.Stdout})
	return nil
}

// await calls check until it returns nil, and returns its last error if that takes too long.
func await(check func() error) error {
	for end := time.Now().Add(startTimeout); ; time.Sleep(20 * time.Millisecond) {
		if err := check(); err == nil || time.Now().After(end) {
			return err
		}
	}
}

// Open makes the client. If the App is a member itself, Open returns its address.
func (a *App) Open(s Setup, address *string) error {
	if err := await(s.checkServers); err != nil {
		return err
	}
	switch s.Client {
	case p2pcache:
		c, err := newNodeClient(s)
		if err != nil {
			return err
		}
		a.client, *address = c, c.node.Self().GossipAddr
	case "groupcache":
		c, err := newGroupcacheClient(s, func(i int) []byte { return a.newCaller().value(i, 0) })
		if err != nil {
			return err
		}
		a.client, *address = c, c.url
	case "rueidis":
		c, err := rueidis.NewClient(rueidis.ClientOption{InitAddress: s.Servers})
		a.client = redisClient{c}
		return err
	case goRedisCSC:
		c, err := newGoRedisClient(s.Servers[0])
		a.client = c
		return err
	default:
		a.client = shardingClient{newMemcachedClient(s.Servers...)}
	}
	return nil
}

// Echo returns the fields of a Setup that this build knows. Package rpc drops the others silently.
func (a *App) Echo(s Setup, known *Setup) error {
	*known = s
	return nil
}

// checkServers runs in the App, because the benchmark cannot reach hosts of another network.
func (s Setup) checkServers() error {
	for _, address := range s.Servers {
		conn, err := net.Dial("tcp", address)
		if err != nil {
			return err
		}
		conn.Close()
	}
	var pages []metrics.Page
	for _, address := range s.Members {
		reply, err := (&http.Client{Timeout: startTimeout}).Get("http://" + address + "/metrics")
		if err != nil {
			return err
		}
		page, err := metrics.Parse(reply.Body)
		reply.Body.Close()
		if err != nil {
			return err
		}
		pages = append(pages, page)
	}
	if !haveFullRing(pages) {
		return fmt.Errorf("the %d members do not have one ring", len(pages))
	}
	return nil
}

// Join returns when an App that is a member knows all members.
func (a *App) Join(addresses []string, _ *struct{}) error {
	switch c := a.client.(type) {
	case *groupcacheClient:
		c.pool.Set(addresses...)
	case *nodeClient:
		if err := c.node.Join(context.Background(), addresses...); err != nil {
			return err
		}
		return await(func() error {
			if s := c.node.Stats(); s.Members != len(addresses) || !s.Settled {
				return fmt.Errorf("the ring has not settled, with %d of %d members", s.Members, len(addresses))
			}
			return nil
		})
	}
	return nil
}

// Use sets the Traffic of the following calls.
func (a *App) Use(t Traffic, _ *struct{}) error {
	a.generator.Store(newGenerator(t))
	return nil
}

// ShareWrites maps the writeHistory of the Traffic from a file. It must follow Use.
func (a *App) ShareWrites(file string, _ *struct{}) error {
	h, err := mapWriteHistory(file, a.generator.Load().Keys)
	a.writes.Store(h)
	return err
}

// Fill sets some keys, and fails unless it finds each of them then.
func (a *App) Fill(s Share, _ *struct{}) error {
	_, loads := a.client.(*groupcacheClient)
	var callers errgroup.Group
	if c := a.newCaller(); c.Delete > 0 {
		callers.Go(func() error { return c.checkRemove(c.key(uint64(c.Keys + s.Index))) })
	}
	for n := range s.Callers {
		callers.Go(func() (err error) {
			c := a.newCaller()
			for i := s.Index + n*s.Of; i < c.Keys && err == nil; i += s.Of * s.Callers {
				if !loads {
					err = c.set(i)
				}
				if err == nil {
					err = c.find(i)
				}
			}
			return err
		})
	}
	return callers.Wait()
}

// Sources counts the Gets of an embedded node.
type Sources struct {
	All   uint64
	Local uint64 // answered in the process, as the owner or from a copy
}

// Sources returns the counts since Open. They are zero unless the App embeds a node.
func (a *App) Sources(_ struct{}, s *Sources) error {
	if c, ok := a.client.(*nodeClient); ok {
		gets := c.group.Stats().Gets
		s.Local = gets[node.SourceLocal] + gets[node.SourceHot]
		for _, n := range gets {
			s.All += n
		}
	}
	return nil
}

// Profile begins a CPU profile in a file. It ends the profile if the name is empty.
func (a *App) Profile(file string, _ *struct{}) (err error) {
	if file == "" {
		pprof.StopCPUProfile()
		return a.profile.Close()
	}
	if a.profile, err = os.Create(file); err != nil {
		return err
	}
	return pprof.StartCPUProfile(a.profile)
}

// WriteAllocations writes a profile of all allocations since the start of the process.
func (a *App) WriteAllocations(file string, _ *struct{}) error {
	f, err := os.Create(file)
	if err != nil {
		return err
	}
	runtime.GC() // the profile ends at the last collection
	err = pprof.Lookup("allocs").WriteTo(f, 0)
	return errors.Join(err, f.Close())
}

// Run makes requests for one turn.
func (a *App) Run(t Turn, tally *Tally) error {
	if t.Rate > 0 {
		return a.runAtRate(t, tally)
	}
	var over atomic.Bool
	defer time.AfterFunc(time.Until(t.End), func() { over.Store(true) }).Stop()
	var callers errgroup.Group
	var adding sync.Mutex // guards tally
	for range t.Callers {
		callers.Go(func() (err error) {
			c := a.newRequester()
			for err == nil && !over.Load() {
				err = c.request()
			}
			adding.Lock()
			defer adding.Unlock()
			tally.add(c.counts())
			return err
		})
	}
	return callers.Wait()
}

// runAtRate begins requests at random times. A latency counts from the time at which the request
// was due. So a stall counts for each request that it delays.
func (a *App) runAtRate(t Turn, tally *Tally) error {
	timer, err := newPreciseTimer()
	if err != nil {
		return err
	}
	defer timer.Close()
	var requests errgroup.Group
	var adding sync.Mutex // guards tally
	pause := func() time.Duration { return time.Duration(rand.ExpFloat64() / t.Rate * float64(time.Second)) }
	for due := t.Begin.Add(pause()); due.Before(t.End); due = due.Add(pause()) {
		c, began := a.newRequester(), due
		if err := timer.sleepUntil(due); err != nil {
			return err
		}
		requests.Go(func() error {
			err := c.request()
			latency := time.Since(began)
			adding.Lock()
			defer adding.Unlock()
			if c.counts().Updates > 0 {
				tally.UpdateLatencies = append(tally.UpdateLatencies, latency)
			} else {
				tally.Latencies = append(tally.Latencies, latency)
			}
			return err
		})
	}
	return requests.Wait()
}

// requester makes one request at a time.
type requester interface {
	request() error
	counts() Tally
}

func (a *App) newRequester() requester {
	if a.replica != nil {
		return a.replica.newVisitor(a.generator.Load())
	}
	return a.newCaller()
}

// caller makes one request of a client at a time.
type caller struct {
	*generator
	client client
	writes *writeHistory
	buffer []byte
	tally  Tally
}

func (a *App) newCaller() *caller {
	return &caller{generator: a.generator.Load(), client: a.client, writes: a.writes.Load()}
}

func (c *caller) counts() Tally { return c.tally }

// value returns a new value for key i, which is valid until the next call.
func (c *caller) value(i int, stamp uint32) []byte {
	c.buffer = slices.Grow(c.buffer[:0], c.ValueBytes)
	c.buffer = append(binary.LittleEndian.AppendUint64(c.buffer, uint64(stamp)), c.body(i)...)
	return c.buffer
}

func (c *caller) find(i int) error {
	value, err := c.client.get(context.Background(), c.keys[i])
	if err != nil {
		return err
	}
	return c.verify(i, value)
}

// checkRemove fails if a key is still there after a delete. Such a cache would have more hits.
func (c *caller) checkRemove(key string) error {
	ctx := context.Background()
	if err := errors.Join(c.client.set(ctx, key, c.value(0, 0), c.TTL), c.client.remove(ctx, key)); err != nil {
		return err
	}
	value, err := c.client.get(ctx, key)
	if value != nil {
		return fmt.Errorf("key %s has a value after a delete", key)
	}
	return err
}

// request makes a random request. No set follows a miss, because the weights include those sets.
func (c *caller) request() error {
	i := c.draw()
	c.tally.Operations++
	switch n := rand.IntN(c.Get + c.Set + c.Delete + c.Add + c.Swap); {
	case n < c.Get:
		return c.get(i)
	case n < c.Get+c.Set:
		return c.set(i)
	case n < c.Get+c.Set+c.Delete:
		return c.remove(i)
	case n < c.Get+c.Set+c.Delete+c.Add: // of a new key, because all others would refuse it
		return c.client.add(context.Background(), c.key(1<<56|rand.Uint64N(1<<56)), c.value(i, 0), c.TTL)
	}
	return c.swap(i)
}

func (c *caller) get(i int) error {
	confirmed := c.writes.lastConfirmed(i)
	value, err := c.client.get(context.Background(), c.keys[i])
	if err != nil {
		return err
	}
	return c.count(i, value, confirmed)
}

func (c *caller) set(i int) error {
	number := c.writes.begin()
	if err := c.client.set(context.Background(), c.keys[i], c.value(i, number), c.TTL); err != nil {
		return err
	}
	c.writes.confirm(i, number)
	return nil
}

func (c *caller) remove(i int) error {
	number := c.writes.begin()
	if err := c.client.remove(context.Background(), c.keys[i]); err != nil {
		return err
	}
	c.writes.confirm(i, number)
	return nil
}

func (c *caller) swap(i int) error {
	confirmed := c.writes.lastConfirmed(i)
	number := c.writes.begin()
	result, err := c.client.swap(context.Background(), c.keys[i], c.value(i, number), c.TTL)
	if err != nil {
		return err
	}
	if result.swapped {
		c.writes.confirm(i, number)
	}
	if result.old != nil {
		c.tally.Operations++
	}
	return c.count(i, result.old, confirmed)
}

// count counts a get of key i that began after a confirmed write, and verifies its value. A miss is
// never stale, because a cache may drop any value.
func (c *caller) count(i int, value []byte, confirmed uint32) error {
	c.tally.Gets++
	if value == nil {
		return nil
	}
	c.tally.Hits++
	if err := c.verify(i, value); err != nil {
		return err
	}
	stamp := uint32(binary.LittleEndian.Uint64(value))
	if c.writes.isStale(stamp, confirmed) {
		c.tally.Stale++
	}
	return nil
}
