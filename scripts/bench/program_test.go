package bench

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/rpc"
	"os"
	"sync/atomic"
	"time"

	"github.com/redis/rueidis"
	"golang.org/x/sync/errgroup"

	"github.com/p2pcache/p2pcache/node"
)

// The kinds of programs that BenchmarkNear starts.
const (
	nodeProgram    = "node-program"
	rueidisProgram = "rueidis-program"
)

const (
	nearLength = 200 // of a value, in bytes
	// nearSkew stands for an exponent of 1 in Zipf's law. Package rand takes only greater ones.
	nearSkew = 1.000001
)

// Workload is what each program does. Package rpc needs it exported, like Counts and Program.
type Workload struct{ Keys, WritePercent, Callers int }

// Counts say what has happened in a program since its start.
type Counts struct {
	Calls      uint64 // Gets and Sets in turns
	Gets, Hits uint64 // a hit is a Get that was answered in the process
	Messages   uint64 // between processes; a request and its reply are two
}

// nearCache is a cache that keeps values in the process that uses it.
type nearCache interface {
	// address is what the next program needs to use the same cache.
	address() string
	// isComplete reports whether the cache knows all programs that it needs to know.
	isComplete() bool
	// get returns the length of a value.
	get(ctx context.Context, key string) (int, error)
	set(ctx context.Context, key string, value []byte) error
	// counts leaves Calls zero.
	counts() Counts
}

// Program uses a cache, as the benchmark in another process tells it.
type Program struct {
	cache nearCache
	keys  []string // from the most to the least popular; set by GetAll
	calls atomic.Uint64
}

// serveProgram writes the cache's address, and serves a Program on standard input and output.
func serveProgram(newCache func(address string) (nearCache, error), address string) error {
	ballast = make([]byte, *heapFlag<<20)
	cache, err := newCache(address)
	if err != nil {
		return err
	}
	if err := rpc.Register(&Program{cache: cache}); err != nil {
		return err
	}
	fmt.Println(cache.address())
	rpc.ServeConn(child{Reader: os.Stdin, WriteCloser: os.Stdout})
	return nil
}

// AwaitOthers waits until the cache knows the other programs.
func (p *Program) AwaitOthers(Workload, *struct{}) error {
	for end := time.Now().Add(startTimeout); !p.cache.isComplete(); {
		if time.Now().After(end) {
			return fmt.Errorf("the programs do not know each other after %v", startTimeout)
		}
		time.Sleep(10 * time.Millisecond)
	}
	return nil
}

// SetAll sets each key.
func (p *Program) SetAll(w Workload, _ *struct{}) error {
	for _, key := range keyNames(0, w.Keys) {
		if err := p.set(key); err != nil {
			return err
		}
	}
	return nil
}

// GetAll gets each key.
func (p *Program) GetAll(w Workload, _ *struct{}) error {
	p.keys = keyNames(0, w.Keys)
	for _, key := range p.keys {
		if err := p.get(key); err != nil {
			return err
		}
	}
	return nil
}

// Run makes calls without a pause for one turn. It must follow GetAll.
func (p *Program) Run(w Workload, _ *struct{}) error {
	var over atomic.Bool
	defer time.AfterFunc(turnTime, func() { over.Store(true) }).Stop()
	var callers errgroup.Group
	for range w.Callers {
		callers.Go(func() error { return p.repeat(w, &over) })
	}
	return callers.Wait()
}

// repeat draws its own keys. If callers followed one sequence, one would fetch for the others.
func (p *Program) repeat(w Workload, over *atomic.Bool) (err error) {
	random := rand.New(rand.NewPCG(rand.Uint64(), rand.Uint64()))
	zipf := rand.NewZipf(random, nearSkew, 1, uint64(len(p.keys)-1))
	var calls uint64
	for ; err == nil && !over.Load(); calls++ {
		if key := p.keys[zipf.Uint64()]; random.IntN(100) < w.WritePercent {
			err = p.set(key)
		} else {
			err = p.get(key)
		}
	}
	p.calls.Add(calls)
	return err
}

func (p *Program) get(key string) error {
	return check(p.cache.get(context.Background(), key))(nearLength)
}

func (p *Program) set(key string) error {
	return p.cache.set(context.Background(), key, make([]byte, nearLength))
}

// Count returns the counts so far.
func (p *Program) Count(_ struct{}, counts *Counts) error {
	*counts = p.cache.counts()
	counts.Calls = p.calls.Load()
	return nil
}

// nodeCache is a group without an origin. It has the default settings, and as much memory as
// rueidis has for each connection.
type nodeCache struct{ nodePeer }

func newNodeCache(seed string) (nearCache, error) {
	n, err := node.New(node.Config{Listen: "127.0.0.1:0", Gossip: "127.0.0.1:0"})
	if err != nil {
		return nil, err
	}
	g, err := n.NewGroup(remoteGroup, node.GroupConfig{MaxBytes: rueidis.DefaultCacheBytes})
	if err == nil && seed != "" {
		err = n.Join(context.Background(), seed)
	}
	if err != nil {
		return nil, errors.Join(err, n.Close())
	}
	return nodeCache{nodePeer{n, g}}, nil
}

func (c nodeCache) isComplete() bool {
	s := c.node.Stats()
	return s.Members == nearPrograms && s.Settled
}

func (c nodeCache) set(ctx context.Context, key string, value []byte) error {
	return c.group.Set(ctx, key, node.Value{Data: value})
}

// counts has two messages for each request that the group has sent to a peer. Gossip is left out.
func (c nodeCache) counts() Counts {
	s := c.group.Stats()
	counts := Counts{Hits: s.Gets[node.SourceLocal] + s.Gets[node.SourceHot]}
	for _, gets := range s.Gets {
		counts.Gets += gets
	}
	for _, requests := range s.PeerRequests {
		counts.Messages += 2 * requests.Count
	}
	return counts
}

// rueidisCache is Redis behind the client-side cache of rueidis, with the default settings.
type rueidisCache struct {
	server string
	client rueidis.Client

	hits, misses, sets, invalidations atomic.Uint64
}

func newRueidisCache(server string) (_ nearCache, err error) {
	c := &rueidisCache{server: server}
	c.client, err = rueidis.NewClient(rueidis.ClientOption{
		InitAddress:     []string{server},
		OnInvalidations: func([]rueidis.RedisMessage) { c.invalidations.Add(1) },
	})
	return c, err
}

func (c *rueidisCache) address() string  { return c.server }
func (c *rueidisCache) isComplete() bool { return true }

// get also counts a hit if it has waited for the fetch of another caller, because rueidis does not
// tell the two apart. So its hits are exact only with one caller, and too many otherwise.
func (c *rueidisCache) get(ctx context.Context, key string) (int, error) {
	reply := c.client.DoCache(ctx, c.client.B().Get().Key(key).Cache(), time.Hour)
	if reply.IsCacheHit() {
		c.hits.Add(1)
	} else {
		c.misses.Add(1)
	}
	value, err := reply.AsBytes()
	return len(value), err
}

func (c *rueidisCache) set(ctx context.Context, key string, value []byte) error {
	c.sets.Add(1)
	command := c.client.B().Set().Key(key).Value(rueidis.BinaryString(value)).Build()
	return c.client.Do(ctx, command).Error()
}

// counts has two messages for a SET, and two for a miss, whose five commands travel together. An
// invalidation is one message, because nobody answers it. PINGs are left out.
func (c *rueidisCache) counts() Counts {
	hits, misses := c.hits.Load(), c.misses.Load()
	messages := 2*(misses+c.sets.Load()) + c.invalidations.Load()
	return Counts{Gets: hits + misses, Hits: hits, Messages: messages}
}
