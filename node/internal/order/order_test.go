package order_test

import (
	"context"
	"errors"
	"sync"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/lru"
	"github.com/p2pcache/p2pcache/node/internal/authority"
	"github.com/p2pcache/p2pcache/node/internal/expiry"
	"github.com/p2pcache/p2pcache/node/internal/hlc"
	"github.com/p2pcache/p2pcache/node/internal/keystate"
	"github.com/p2pcache/p2pcache/node/internal/message"
	"github.com/p2pcache/p2pcache/node/internal/meter"
	"github.com/p2pcache/p2pcache/node/internal/nearcache"
	"github.com/p2pcache/p2pcache/node/internal/order"
	"github.com/p2pcache/p2pcache/node/internal/task"
	"github.com/p2pcache/p2pcache/transport"
)

const (
	key      = "user/1"
	patience = 10 * time.Second
)

// member has a group whose requests are calls of functions. Tests set its fields before they write.
type member struct {
	order.Sequencer
	name  string
	node  *order.Node
	store order.Store

	mustTell func() bool // nil: always
	lend     func()      // is called for each reply to a write that has succeeded; may be nil

	mu     sync.Mutex                                       // guards following
	owner  *member                                          // of all keys
	link   link                                             // to the owner
	refuse error                                            // what Begin returns
	tell   func(context.Context, message.Propagation) error // may be nil
	told   []message.Propagation

	borrows int // how many attempts have not ended
}

// link carries a request. deliver hands it to the owner.
type link func(ctx context.Context, r *transport.Request, deliver func() transport.Response) (transport.Response, error)

func direct(_ context.Context, _ *transport.Request, deliver func() transport.Response) (transport.Response, error) {
	return deliver(), nil
}

func hash(key string) uint64 { return uint64(len(key)) }

func newMember(t *testing.T, name string, configure ...func(*order.Config)) *member {
	t.Helper()
	cache, err := lru.New(lru.Config{MaxBytes: 8 << 20})
	if err != nil {
		t.Fatal(err)
	}
	m, node := &member{name: name, link: direct}, new(order.Node)
	node.Init()
	m.node = node
	m.owner = m
	t.Cleanup(func() {
		if m.borrows != 0 {
			t.Errorf("%s has begun %d more attempts than it has ended", name, m.borrows)
		}
	})
	clock := new(hlc.Clock)
	m.store = order.Store{
		Cache: cache, KeyState: new(keystate.Table), Clock: clock, Expiry: &expiry.Policy{Clock: clock}, Sizes: new(meter.Sizes), MaxValueBytes: 4 << 20,
		MaxKeyBytes: 250, Authority: new(authority.Node), Record: func(string, uint64, bool) {},
	}
	m.store.Expiry.SetTimes(expiry.Times{})
	m.store.KeyState.Init(keystate.Config{Context: t.Context(), Tasks: new(task.Scope), Authority: m.store.Authority, Clock: m.store.Clock, Cache: cache, Hash: hash})
	t.Cleanup(node.Close)
	near := new(nearcache.Node)
	near.Init(nearcache.Config{})
	loans := near.NewCoordinator(nearcache.CoordinatorConfig{KeyState: m.store.KeyState})
	cfg := order.Config{
		Name: "users", Context: t.Context(), Tasks: new(task.Scope), Node: node, Store: &m.store, Cluster: m,
		Find: func(ctx context.Context, _ uint64, key string) (message.Item, bool, error) {
			item, found := m.item(key)
			if item.Flags == unsure {
				task.Sleep(ctx, time.Second)
			}
			return item, found, nil
		},
		FindHere: func(_ uint64, key string) (message.Item, bool, bool) {
			item, found := m.item(key)
			return item, found, item.Flags != unsure
		},
		Propagate: m.tellOthers, MustPropagate: func(uint64) bool { return m.mustTell == nil || m.mustTell() },
		Post:   func(uint64, message.Propagation, func(bool)) bool { return false },
		Gather: func() func() { return func() {} },
		Copies: m, Near: loans,
	}
	for _, change := range configure {
		change(&cfg)
	}
	m.Init(cfg)
	return m
}

// pair returns a writer that knows the clock of the owner.
func pair(t *testing.T) (writer, owner *member) {
	t.Helper()
	writer, owner = newMember(t, "writer"), newMember(t, "owner")
	writer.owner = owner
	writer.must(t, message.Change{Op: message.Remove})
	return writer, owner
}

// set changes the fields of a member while writes may be running.
func (m *member) set(change func()) {
	m.mu.Lock()
	defer m.mu.Unlock()
	change()
}

func (m *member) Owner(uint64) (order.Member, error) {
	m.mu.Lock()
	defer m.mu.Unlock()
	owner, link := m.owner, m.link
	if owner == m {
		return order.Member{}, nil
	}
	return order.Member{Name: owner.name, Link: linkTo{owner, link}}, nil
}

// linkTo implements message.Link.
type linkTo struct {
	owner *member
	carry link
}

func (l linkTo) String() string { return l.owner.name }

func (l linkTo) DoInto(ctx context.Context, r *transport.Request, resp *transport.Response) (err error) {
	sent := *r
	sent.Change = new(*r.Change)
	*resp, err = l.carry(ctx, &sent, func() transport.Response { return l.owner.serve(&sent) })
	return err
}

func (m *member) ReturnCopy(nearcache.Writing) (message.Borrow, nearcache.Reborrow) {
	m.set(func() { m.borrows++ })
	return message.Borrow{}, nearcache.Reborrow{}
}

func (m *member) EndReborrow(nearcache.Reborrow, message.Item, nearcache.Receipt) bool {
	m.set(func() { m.borrows-- })
	return false
}

func (m *member) LendValue(message.Borrow, uint64, string, uint64) nearcache.Receipt {
	if m.lend != nil {
		m.lend()
	}
	return 0
}

func (m *member) Begin(context.Context, uint64) (_ authority.Running, err error) {
	m.set(func() { err = m.refuse })
	return authority.Running{}, err
}

func (m *member) TryBegin(uint64) (_ authority.Running, ok bool) {
	m.set(func() { ok = m.refuse == nil })
	return authority.Running{}, ok
}

// replies takes the reply to a request that was started.
type replies chan transport.Response

func (c replies) Reply(resp transport.Response) { c <- resp }
func (c replies) Panicked(any)                  { c <- transport.Response{Code: transport.Internal} }
func (replies) OnCancel(transport.Canceler)     {}

// unsure are the flags of an item that other members may know better. They answer in a second.
const unsure = 77

// serve answers a request as package transport has it answered.
func (m *member) serve(r *transport.Request) transport.Response {
	r.Peer, r.At = true, time.Now()
	if message.KindOf(r) == message.KindClock {
		return transport.Response{Clock: m.node.Clock()}
	}
	var write message.Write
	message.ReadWrite(r, &write)
	started := make(replies, 1)
	if m.Start(&write, started) {
		return <-started
	}
	reply := m.Serve(context.Background(), &write)
	return reply.Encode()
}

// write applies a change through the member.
func (m *member) write(ctx context.Context, key string, c *message.Change) (message.Item, error) {
	result := m.Write(ctx, key, c, time.Now(), patience)
	return result.Item, result.Err
}

func (m *member) AwaitWritable(context.Context) error { return nil }

func (m *member) tellOthers(ctx context.Context, _ uint64, applied message.Propagation) error {
	var tell func(context.Context, message.Propagation) error
	if m.set(func() { m.told, tell = append(m.told, applied), m.tell }); tell != nil {
		return tell(ctx, applied)
	}
	return nil
}

func (m *member) item(key string) (message.Item, bool) {
	e, ok := m.store.Cache.Get(key)
	if !ok || m.store.KeyState.Prefixes.Hides(key, e.Version) {
		return message.Item{}, false
	}
	flags, touched := keystate.FlagsOf(&e)
	return message.Item{Data: e.Value, TTL: e.TTL, Version: e.Version, Flags: flags, Touched: touched}, true
}

// holds fails unless the member has a value for the key. "" stands for none.
func (m *member) holds(t *testing.T, want string) {
	t.Helper()
	if item, _ := m.item(key); string(item.Data) != want {
		t.Errorf("%s holds %q, want %q", m.name, item.Data, want)
	}
}

func (m *member) must(t *testing.T, c message.Change) message.Item {
	t.Helper()
	item, err := m.write(t.Context(), key, &c)
	if err != nil {
		t.Error(err)
	}
	return item
}

func set(value string) message.Change {
	return message.Change{Op: message.Set, Data: []byte(value)}
}

func increment() message.Change {
	return message.Change{Op: message.Increment, Delta: 1, Create: true, Initial: 1}
}

func isUnknown(item message.Item, err error) bool {
	_, unreachable := errors.AsType[*message.UnreachableError](err)
	return unreachable && item.Version == 0
}
