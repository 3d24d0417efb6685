package bench

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net/rpc"
	"os"
	"runtime/debug"
	"runtime/metrics"
	"sync"
	"sync/atomic"
	"time"

	"github.com/p2pcache/p2pcache/node"
)

// handoffProgram is the kind of program that BenchmarkHandoff starts.
const handoffProgram = "handoff"

const (
	handoffGroup  = "rows"
	handoffLength = 200 // of a value, in bytes

	callEvery         = time.Millisecond
	getsPerSet        = 19
	sampleMemoryEvery = 10 * time.Millisecond
)

// HandoffSetup describes a member. Package rpc needs it exported, like the other types here.
type HandoffSetup struct {
	Name, IP, Seed string
	Secret         []byte
	Keys, Replicas int // of the whole cluster
}

// HandoffFigures say what a member has seen between Begin and End.
type HandoffFigures struct {
	Latencies  []time.Duration // from when each call was due
	Errors     int
	ExtraBytes uint64 // the peak of the process's memory, above what it had without garbage
}

// HandoffMember is an embedded member, as the benchmark in another process controls it.
type HandoffMember struct {
	setup HandoffSetup
	node  *node.Node
	group *node.Group
	loads atomic.Int64

	hasLeft, isOver atomic.Bool
	running         sync.WaitGroup
	mu              sync.Mutex // guards figures
	figures         HandoffFigures
}

func serveHandoffMember() error {
	if err := rpc.Register(&HandoffMember{}); err != nil {
		return err
	}
	fmt.Println("ready")
	rpc.ServeConn(child{Reader: os.Stdin, WriteCloser: os.Stdout})
	return nil
}

// Open starts the member, and returns its gossip address.
func (m *HandoffMember) Open(s HandoffSetup, address *string) (err error) {
	m.setup = s
	m.node, err = node.New(node.Config{Name: s.Name, Listen: s.IP + ":0", Gossip: s.IP + ":0", Secret: s.Secret})
	if err != nil {
		return err
	}
	m.group, err = m.node.NewGroup(handoffGroup, node.GroupConfig{MaxBytes: 1 << 30, TTL: time.Hour, Replicas: s.Replicas, LoadMany: m.load})
	if err != nil {
		return err
	}
	*address = m.node.Self().GossipAddr
	if s.Seed == "" {
		return nil
	}
	return m.node.Join(context.Background(), s.Seed)
}

func (m *HandoffMember) load(_ context.Context, keys []string) (map[string]node.Value, error) {
	m.loads.Add(int64(len(keys)))
	values := make(map[string]node.Value, len(keys))
	data := make([]byte, handoffLength)
	for _, key := range keys {
		values[key] = node.Value{Data: data}
	}
	return values, nil
}

// IsComplete reports whether the member knows so many members, and has nothing to send to them.
func (m *HandoffMember) IsComplete(members int, is *bool) error {
	s := m.node.Stats()
	*is = s.Members == members && s.Settled && len(s.Incomplete) == 0
	return nil
}

// GetOwned gets each key that this member owns, and returns its loads since the last call.
func (m *HandoffMember) GetOwned(_ struct{}, loads *int64) error {
	var owned []string
	for i := range m.setup.Keys {
		if key := keyName(i); m.node.Owners(handoffGroup, key, 1)[0].Name == m.setup.Name {
			owned = append(owned, key)
		}
		if len(owned) < node.DefaultMaxLoadKeys && i < m.setup.Keys-1 {
			continue
		}
		values, err := m.group.GetMany(context.Background(), owned)
		if err != nil {
			return err
		}
		if len(values) != len(owned) {
			return fmt.Errorf("got %d of %d values", len(values), len(owned))
		}
		owned = nil
	}
	return m.Loads(struct{}{}, loads)
}

// Loads returns the member's loads since the last call.
func (m *HandoffMember) Loads(_ struct{}, loads *int64) error {
	*loads = m.loads.Swap(0)
	return nil
}

// Begin starts the traffic and the measurements.
func (m *HandoffMember) Begin(struct{}, *struct{}) error {
	debug.FreeOSMemory()
	before := processBytes()
	m.running.Go(func() { m.watchMemory(before) })
	m.running.Go(m.sendTraffic)
	return nil
}

// processBytes returns the memory that Go has from the operating system, including garbage.
func processBytes() uint64 {
	samples := []metrics.Sample{{Name: "/memory/classes/total:bytes"}, {Name: "/memory/classes/heap/released:bytes"}}
	metrics.Read(samples)
	return samples[0].Value.Uint64() - samples[1].Value.Uint64()
}

func (m *HandoffMember) watchMemory(before uint64) {
	peak := before
	for !m.isOver.Load() {
		time.Sleep(sampleMemoryEvery)
		peak = max(peak, processBytes())
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.figures.ExtraBytes = peak - before
}

// sendTraffic starts calls at a steady rate, whether or not earlier ones have returned.
func (m *HandoffMember) sendTraffic() {
	for due := time.Now(); !m.isOver.Load() && !m.hasLeft.Load(); due = due.Add(callEvery) {
		time.Sleep(time.Until(due))
		m.running.Go(func() {
			err := m.call()
			m.note(time.Since(due), err)
		})
	}
}

func (m *HandoffMember) call() error {
	key := keyName(rand.IntN(m.setup.Keys))
	if rand.IntN(getsPerSet+1) == 0 {
		return m.group.Set(context.Background(), key, node.Value{Data: make([]byte, handoffLength)})
	}
	_, err := m.group.Get(context.Background(), key)
	return err
}

func (m *HandoffMember) note(took time.Duration, err error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.figures.Latencies = append(m.figures.Latencies, took)
	if err != nil {
		m.figures.Errors++
	}
}

// Leave ends this member's own calls, as a load balancer would, and shuts it down. A handoff that
// times out is no failure of the benchmark: it shows in the loads.
func (m *HandoffMember) Leave(struct{}, *struct{}) error {
	m.hasLeft.Store(true)
	if err := m.node.Leave(context.Background()); err != nil {
		fmt.Fprintln(os.Stderr, "bench:", err)
	}
	return nil
}

// End stops what Begin has started.
func (m *HandoffMember) End(_ struct{}, figures *HandoffFigures) error {
	m.isOver.Store(true)
	m.running.Wait()
	*figures = m.figures
	return nil
}
