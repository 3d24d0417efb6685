package nearcache_test

import (
	"context"
	"errors"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/cespare/xxhash/v2"
	"google.golang.org/protobuf/proto"

	"github.com/p2pcache/p2pcache/internal/uptime"
	"github.com/p2pcache/p2pcache/lru"
	"github.com/p2pcache/p2pcache/node/internal/authority"
	"github.com/p2pcache/p2pcache/node/internal/hlc"
	"github.com/p2pcache/p2pcache/node/internal/keystate"
	"github.com/p2pcache/p2pcache/node/internal/nearcache"
	"github.com/p2pcache/p2pcache/node/internal/nearcache/internal/pb"
	"github.com/p2pcache/p2pcache/node/internal/recheck"
	"github.com/p2pcache/p2pcache/node/internal/task"
)

const (
	lease          = time.Second
	moment         = time.Millisecond
	lost           = 1000 * time.Hour // as the delay of a message
	directoryBytes = 1 << 20
)

// cluster has members that call each other without a network. It runs in simulated time.
type cluster struct {
	t       *testing.T
	members []*member

	mu     sync.Mutex // guards following
	delays func(request) (there, back time.Duration)
	sent   map[pb.Kind]int
	hits   []string // that borrowers have reported
}

// request is a request of package nearcache on its way.
type request struct {
	from, to *member
	*pb.Message
}

// viewLease implements nearcache.Authority.
type viewLease struct{ isOver atomic.Bool }

func (l *viewLease) ID() uint64   { return 0 }
func (l *viewLease) Serves() bool { return !l.isOver.Load() }

// member is a Node with one group, and a tiny store. A value is the number of its key's writes.
type member struct {
	nearcache.Node
	*nearcache.Coordinator

	cluster *cluster
	id      nearcache.ID
	lease   viewLease
	recheck recheck.Signal
	keys    *keystate.Table // of the group that was opened last
	store   *lru.Cache      // likewise; it counts the hits that borrowers report
	clock   atomic.Uint64   // for nearcache.Request.Sent

	changing sync.Mutex // see revokeAnd

	mu      sync.Mutex // guards following
	values  map[string]int
	fetches map[string]*fetch // the last one of each key
}

// entry is a copy.
type entry struct {
	value int
	tag   nearcache.Tag
}

// inCluster runs a test with members that know each other. The first one is the usual owner.
func inCluster(t *testing.T, size int, test func(c *cluster, owner *member, others []*member)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		c := &cluster{t: t, sent: make(map[pb.Kind]int)}
		for range size {
			c.start()
		}
		for _, m := range c.members {
			m.know(c.members...)
		}
		time.Sleep(moment)
		test(c, c.members[0], c.members[1:])
	})
}

// inPair is inCluster for an owner and one borrower.
func inPair(t *testing.T, test func(c *cluster, owner, b *member)) {
	t.Helper()
	inCluster(t, 2, func(c *cluster, owner *member, others []*member) { test(c, owner, others[0]) })
}

func (c *cluster) start() *member {
	m := &member{
		cluster: c, id: nearcache.ID(len(c.members) + 1),
		values:  make(map[string]int),
		fetches: make(map[string]*fetch),
	}
	tasks := new(task.Scope)
	c.t.Cleanup(func() { tasks.Close(time.Hour) })
	m.Init(nearcache.Config{
		Context: c.t.Context(), Tasks: tasks, Lease: lease, Authority: &m.lease, Recheck: &m.recheck,
	})
	m.Coordinator = m.open("group", directoryBytes)
	c.members = append(c.members, m)
	return m
}

// open opens a group that uses the member's store.
func (m *member) open(name string, directoryBytes int64) *nearcache.Coordinator {
	store, err := lru.New(lru.Config{MaxBytes: 8 * directoryBytes, IgnoreOverhead: true})
	if err != nil {
		m.cluster.t.Fatal(err)
	}
	m.keys, m.store = new(keystate.Table), store
	m.keys.Init(keystate.Config{
		Authority: new(authority.Node), Context: m.cluster.t.Context(), Storing: m.cluster.t.Context(),
		Clock: new(hlc.Clock), Cache: store, Hash: xxhash.Sum64String,
	})
	c := m.NewCoordinator(nearcache.CoordinatorConfig{
		Name: name, KeyState: m.keys, Cache: store, MinDirectoryBytes: directoryBytes,
	})
	c.Open()
	return c
}

// know sets the members that a member knows.
func (m *member) know(all ...*member) {
	var others []nearcache.Member
	for _, to := range all {
		if to != m {
			others = append(others, nearcache.Member{ID: to.id, Link: link{m, to}})
		}
	}
	m.SetMembers(m.id, others)
}

// link implements nearcache.Link.
type link struct{ from, to *member }

func (l link) Send(ctx context.Context, _ string, b []byte) ([]byte, error) {
	return l.from.cluster.send(ctx, l.from, l.to, b)
}

// Post finds no connection to the member with the ID 3, so that both ways are tested.
func (l link) Post(group string, b []byte, timeout time.Duration, done func(bool)) bool {
	if l.to.id == 3 {
		return false
	}
	go func() {
		ctx, cancel := context.WithTimeout(l.from.cluster.t.Context(), timeout)
		defer cancel()
		_, err := l.Send(ctx, group, b)
		done(err == nil)
	}()
	return true
}

// delay sets how long requests and their replies take from now on. With nil, they take no time.
func (c *cluster) delay(delays func(request) (there, back time.Duration)) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.delays = delays
}

// delayKind delays the requests of one kind, and their replies.
func (c *cluster) delayKind(kind pb.Kind, there, back time.Duration) {
	c.delay(func(r request) (time.Duration, time.Duration) {
		if r.Kind != kind {
			return 0, 0
		}
		return there, back
	})
}

// cut loses all requests.
func (c *cluster) cut() { c.delay(func(request) (there, back time.Duration) { return lost, 0 }) }

// send carries a request. One that is late still arrives, though its sender has given up.
func (c *cluster) send(ctx context.Context, from, to *member, b []byte) ([]byte, error) {
	r := request{from, to, new(pb.Message)}
	if err := proto.Unmarshal(b, r.Message); err != nil || len(b) > nearcache.MaxMessageBytes {
		c.t.Errorf("a request of %d bytes: %v", len(b), err)
	}
	var there, back time.Duration
	c.mu.Lock()
	for _, hit := range r.Hits {
		c.hits = append(c.hits, string(hit.Key))
	}
	if c.sent[r.Kind]++; c.delays != nil {
		there, back = c.delays(r)
	}
	c.mu.Unlock()
	replied := make(chan []byte, 1)
	go func() {
		if !c.sleep(there) {
			return
		}
		reply, err := to.Serve(b)
		if err != nil {
			c.t.Errorf("Serve: %v", err)
		}
		if c.sleep(back) {
			replied <- reply
		}
	}()
	select {
	case reply := <-replied:
		return reply, nil
	case <-ctx.Done():
		return nil, errors.New("no reply")
	}
}

// sleep returns false if the test ends first.
func (c *cluster) sleep(d time.Duration) bool {
	select {
	case <-time.After(d):
		return true
	case <-c.t.Context().Done():
		return false
	}
}

// requests returns how many requests of a kind were sent since the last call.
func (c *cluster) requests(kind pb.Kind) int {
	synctest.Wait()
	c.mu.Lock()
	defer c.mu.Unlock()
	defer delete(c.sent, kind)
	return c.sent[kind]
}

func (m *member) value(key string) int {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.values[key]
}

func (m *member) change(key string) (value int) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.values[key]++
	return m.values[key]
}

// write writes a key that the member owns, and returns how long that took.
func (m *member) write(key string) time.Duration { return m.writeFor(nearcache.Request{}, key) }

// writeFor is write for the request of another member.
func (m *member) writeFor(r nearcache.Request, key string) time.Duration {
	return timed(func() { m.revokeAnd(m.cluster.t.Context(), r, key, func() { m.change(key) }) })
}

// revokeAnd calls change once no member serves a copy of a key any more, unless ctx ends first.
func (m *member) revokeAnd(ctx context.Context, r nearcache.Request, key string, change func()) bool {
	w := &nearcache.Write{Write: keystate.Write{Hash: m.keys.Hash(key), Key: key, Action: keystate.Revoke, OutOfTurn: true}, Writer: r}
	defer m.keys.Writes.End(&w.Write)
	for {
		// The member's own lock stands in for that of the shard, under which a real write is
		// stored.
		m.changing.Lock()
		progress := m.Advance(w)
		if progress == keystate.Done {
			change()
		}
		if m.changing.Unlock(); progress != keystate.Waits {
			return progress == keystate.Done
		}
		select {
		case <-w.Resumed():
		case <-ctx.Done():
			return false
		}
	}
}

// request returns a request that the member sends now.
func (m *member) request() nearcache.Request {
	return nearcache.Request{From: m.id, Sent: m.clock.Add(1)}
}

// beginWrite returns the request with which a borrower writes a key.
func (m *member) beginWrite(key string) nearcache.Request {
	defer m.keys.DropCopy(m.keys.Hash(key), key)
	return m.request()
}

func timed(f func()) time.Duration {
	began := time.Now()
	f()
	return time.Since(began)
}

// copyOf returns the store's copy of a key. Its tag is 0 if there is none.
func (m *member) copyOf(key string) entry {
	e, _ := m.store.Get(key)
	value, _ := strconv.Atoi(string(e.Value))
	return entry{value, nearcache.Tag(e.Tag)}
}

// hit returns the value of a copy, if that may be served.
func (m *member) hit(key string) (value int, ok bool) {
	revealed := m.recheck.Revealed()
	e := m.copyOf(key)
	return e.value, m.mayServe(key, e, revealed)
}

// mayServe is what package visibility asks of a copy that was read after a count of reveals.
func (m *member) mayServe(key string, e entry, revealed uint64) bool {
	return m.LoanOf(new(uptime.Instant), key, e.tag) != nil && m.recheck.Revealed() == revealed
}

func (m *member) serves(key string) bool {
	_, ok := m.hit(key)
	return ok
}

// servesSoon is serves for a copy that may have to wait for a heartbeat.
func (m *member) servesSoon(key string) bool {
	m.AwaitLease(m.cluster.t.Context(), m.copyOf(key).tag)
	return m.serves(key)
}

// keepsServing reads a copy for a while, and reports whether each read was a hit.
func (m *member) keepsServing(key string, d time.Duration) (always bool) {
	always = true
	for range d / (lease / 10) {
		always = m.serves(key) && always
		time.Sleep(lease / 10)
	}
	return always
}

func (c *cluster) reportedHits() []string {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Clone(c.hits)
}

// fetch is a Get at the owner. Tests take its steps one by one: ask, answer and finish.
type fetch struct {
	by, owner *member
	key       string
	flight    [1]keystate.Flight
	loan      *nearcache.Loan
	asked     time.Time
	request   nearcache.Request

	value   int
	receipt nearcache.Receipt

	lent     bool
	covered  time.Time
	finished chan struct{}
}

func (m *member) ask(owner *member, key string) *fetch {
	f, _ := m.askOrJoin(owner, key, false)
	return f
}

// askOrJoin begins a fetch, or else returns the one that is under way if the caller would join it.
func (m *member) askOrJoin(owner *member, key string, join bool) (f *fetch, joined bool) {
	f = &fetch{by: m, owner: owner, key: key, asked: time.Now(), finished: make(chan struct{})}
	mode := keystate.InBatch | keystate.Again // it takes the place of the one that is under way
	if join {
		mode = keystate.InBatch
	}
	f.flight[0].SetKey(m.keys.Hash(key), key, mode)
	var other [1]*keystate.Flight
	m.mu.Lock()
	if m.keys.Fetches.BeginAll(f.flight[:], m.keys.StampAt(f.asked), other[:]); other[0] != nil {
		defer m.mu.Unlock()
		return m.fetches[key], true
	}
	m.fetches[key] = f
	m.mu.Unlock()
	f.loan, f.request = m.From(owner.id), m.request()
	return f, false
}

func (f *fetch) answer() *fetch {
	if f.value = f.owner.value(f.key); f.loan != nil {
		stillOwns := func() bool {
			f.owner.changing.Lock()
			defer f.owner.changing.Unlock()
			return f.owner.value(f.key) == f.value
		}
		f.receipt = f.owner.Lend(f.request, f.key, stillOwns)
	}
	return f
}

func (f *fetch) take() *fetch {
	if f.loan != nil {
		f.lent, f.covered = f.loan.Take(f.receipt, f.asked)
	}
	return f
}

func (f *fetch) store() *fetch {
	var out keystate.Outcome
	if f.lent {
		out.Keep = &lru.Entry{Kind: lru.Hot, Value: []byte(strconv.Itoa(f.value)), Tag: uint64(f.loan.Tag(0, 0))}
	}
	f.by.keys.Fetches.FinishAll([]keystate.Ending{{Flight: &f.flight[0], Outcome: &out}})
	close(f.finished)
	return f
}

func (f *fetch) finish() *fetch { return f.take().store() }

// borrows fetches a key, and reports whether it was lent.
func (m *member) borrows(owner *member, key string) bool {
	return m.ask(owner, key).answer().finish().lent
}

// borrow fetches keys that must be lent.
func (m *member) borrow(owner *member, keys ...string) {
	m.cluster.t.Helper()
	for _, key := range keys {
		if !m.borrows(owner, key) {
			m.cluster.t.Fatalf("%.20q is not lent to member %d", key, m.id)
		}
	}
}

func TestCloseRevokesAllAndEndsLending(t *testing.T) {
	inPair(t, func(c *cluster, owner, b *member) {
		b.borrow(owner, "k")
		c.cut()
		took := timed(owner.Close)
		if took != lease || b.serves("k") || owner.keys.Directory.Bytes() != 0 {
			t.Errorf("Close took %v, and leaves %d bytes, or a copy", took, owner.keys.Directory.Bytes())
		}
	})
	inPair(t, func(_ *cluster, owner, b *member) {
		if owner.Close(); b.borrows(owner, "k") {
			t.Error("a closed group lends")
		}
	})
}

func TestCloseLeavesNoCopyAndDelaysNoWrite(t *testing.T) {
	inPair(t, func(_ *cluster, owner, b *member) {
		b.borrow(owner, "k")
		if b.Close(); b.serves("k") || b.From(owner.id) != nil {
			t.Error("it serves a copy, or has a loan")
		}
		if took := owner.write("k"); took != 0 {
			t.Errorf("the write took %v", took)
		}
	})
}

func TestCloseLeavesTheNextGroupOfTheSameName(t *testing.T) {
	inPair(t, func(_ *cluster, owner, b *member) {
		earlier := b.Coordinator
		b.Coordinator = b.open("group", directoryBytes)
		earlier.Close()
		b.borrow(owner, "k")
		if owner.write("k"); b.serves("k") {
			t.Error("the new group gets no revocations")
		}
	})
}
