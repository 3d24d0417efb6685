package handoff_test

import (
	"context"
	"io"
	"maps"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/p2pcache/p2pcache/lru"
	"github.com/p2pcache/p2pcache/membership"
	"github.com/p2pcache/p2pcache/membership/simnet"
	"github.com/p2pcache/p2pcache/node/internal/expiry"
	"github.com/p2pcache/p2pcache/node/internal/handoff"
	"github.com/p2pcache/p2pcache/node/internal/hlc"
	"github.com/p2pcache/p2pcache/node/internal/keystate"
	"github.com/p2pcache/p2pcache/node/internal/memberstate"
	"github.com/p2pcache/p2pcache/node/internal/nearcache"
	"github.com/p2pcache/p2pcache/node/internal/order"
	"github.com/p2pcache/p2pcache/node/internal/peers"
	"github.com/p2pcache/p2pcache/node/internal/peerstest"
	"github.com/p2pcache/p2pcache/node/internal/task"
	"github.com/p2pcache/p2pcache/node/internal/tenure"
	"github.com/p2pcache/p2pcache/node/internal/visibility"
	"github.com/p2pcache/p2pcache/transport"
)

const (
	hotTTL = 10 * time.Minute

	// moment is enough for a hand-over of a few keys, and too short for a hint to be due.
	moment = 100 * time.Millisecond
)

var refusal = transport.Response{Code: transport.Unavailable}

// pass lets time pass, and waits until all goroutines are idle.
func pass(d time.Duration) {
	time.Sleep(d)
	synctest.Wait()
}

// member is the member "a", with one group.
type member struct {
	handoff.Manager
	t          *testing.T
	rebalancer handoff.Rebalancer
	set        peers.Set
	peers      map[rune]*peerstest.Peer
	tenures    map[rune]*tenure.Node
	version    uint64 // of the last snapshot

	static  bool        // the members are set by hand, so they lend no copies
	unheard atomic.Bool // the questions of package tenure are lost
}

// asMember runs a test with a member that is alone. Its group has an origin and one replica.
func asMember(t *testing.T, test func(t *testing.T, m *member)) {
	synctest.Test(t, func(t *testing.T) {
		m := &member{t: t, peers: make(map[rune]*peerstest.Peer), tenures: make(map[rune]*tenure.Node)}
		host := simnet.New(simnet.Config{}).Host(peerstest.Loopback)
		for _, name := range "abcd" {
			m.peers[name] = peerstest.Listen(t, host, name)
			m.peers[name].Unpack = unpack
		}
		m.start(host)
		test(t, m)
	})
}

func (m *member) start(host membership.Network) {
	ctx, rb := m.t.Context(), &m.rebalancer
	nothing := func() {}
	cache, err := lru.New(lru.Config{MaxBytes: 64 << 20})
	if err != nil {
		m.t.Fatal(err)
	}
	rb.Store = &visibility.Store{
		Raw: cache, Name: "g", Space: peerstest.Space, Replicas: 1, HasOrigin: true, Expiry: new(expiry.Policy),
		KeyState: new(keystate.Table), Clock: new(hlc.Clock), MemberState: new(memberstate.Node),
		Near: new(nearcache.Node).NewCoordinator(nearcache.CoordinatorConfig{}),
	}
	rb.Clocks = new(order.Node)
	rb.Clocks.Init()
	rb.Store.Expiry.SetTimes(expiry.Times{HotTTL: hotTTL})
	rb.Store.KeyState.Init(keystate.Config{
		Context: ctx, Tasks: new(task.Scope), MemberState: new(memberstate.Node), Clock: rb.Store.Clock, Timeout: time.Minute, Cache: cache, Hash: peerstest.Space.Hash,
		Stored: func(uint64, string) {},
	})
	for name := range m.peers {
		m.tenures[name] = new(tenure.Node)
		m.tenures[name].Init(tenure.Config{
			Context: ctx, Tasks: new(task.Scope), Clock: rb.Store.Clock, Timing: tenure.Timing{Pause: time.Second, Term: time.Second},
		})
		go m.tenures[name].Run(nil)
	}
	rb.Store.Tenure = m.tenures['a']
	m.Init()
	m.set.Init(peers.Config{
		Self: peers.Member{Name: "a", Weight: 1}, Context: ctx, Tasks: new(task.Scope), Clock: rb.Store.Clock, Connect: peerstest.Connect(host),
		Patience: time.Second,
		OnChange: m.noteView, OnUp: nothing,
	})
	m.t.Cleanup(m.set.Close)
	rb.Store.Members = m.set.NewGroupRing(ctx, rb.Store.Name, rb.Store.Replicas, nothing)
	rb.Init()
	m.Add(rb)
	m.Start(handoff.Config{Context: ctx, Tasks: new(task.Scope), Tenure: rb.Store.Tenure})
}

func (m *member) noteView(v *peers.View) {
	var all []tenure.Member
	for _, known := range v.Members {
		name := rune(known.Name[0])
		ask := func(ctx context.Context, question []byte) ([]byte, error) {
			if m.unheard.Load() {
				return nil, io.EOF
			}
			return m.tenures[name].Answer(ctx, question)
		}
		all = append(all, tenure.Member{ID: tenure.ID(name), Name: known.Name, Addr: known.HTTPAddr, Weight: 1, OnRing: !known.Draining, Ask: ask})
	}
	for i, self := range all {
		m.tenures[rune(self.ID)].SetView(tenure.View{Serial: v.Serial, Self: self, Others: slices.Concat(all[:i], all[i+1:]), Lends: v.Lends()})
	}
	m.rebalancer.Store.MarkStrays()
	m.ViewChanged()
}

// sees gives the member a ring, and a moment to act on it. Each letter is a member.
func (m *member) sees(ring string) {
	var members []membership.Member
	for _, name := range ring {
		members = append(members, m.peers[name].Member)
	}
	if m.version++; m.static {
		m.set.SetStatic("a", members)
	} else {
		m.set.Apply(membership.Snapshot{Version: m.version, Members: members})
	}
	pass(moment)
}

// hides says whether the member must give no entry to others.
func (m *member) hides(all bool) {
	if m.rebalancer.Store.MemberState.SetOffRing(all); all {
		pass(memberstate.DropAfter + moment)
	}
}

// loads stores loaded values that do not expire.
func (m *member) loads(keys ...string) {
	for _, key := range keys {
		m.rebalancer.Store.Raw.Set(key, lru.Entry{Value: []byte("v"), Version: m.rebalancer.Store.Clock.Now()})
	}
}

func (m *member) holds(key string) bool {
	_, ok := m.rebalancer.Store.Raw.Get(key)
	return ok
}

// hasSent checks which keys a peer has got since the last check.
func (m *member) hasSent(to rune, want ...string) {
	m.t.Helper()
	if got, want := m.peers[to].Keys(), slices.Sorted(slices.Values(want)); !slices.Equal(got, want) {
		m.t.Errorf("%c has got the keys %q, want %q", to, got, want)
	}
}

func TestEachNewOwnerGetsItsKeysAndNoOthers(t *testing.T) {
	asMember(t, func(t *testing.T, m *member) {
		own, ofB, ofC := peerstest.KeysOf("abc", "a", 5), peerstest.KeysOf("abc", "b", 5), peerstest.KeysOf("abc", "c", 5)
		m.loads(slices.Concat(own, ofB, ofC)...)
		m.sees("abc")
		m.hasSent('b', ofB...)
		m.hasSent('c', ofC...)
		if p := m.Progress(); p.Running || p.Entries != 15 || p.Seen != 15 || p.Given != 10 || p.Refused != 0 {
			t.Errorf("the progress is %+v", p)
		}
		if held := slices.Sorted(maps.Keys(maps.Collect(m.rebalancer.Store.Raw.Scan()))); !slices.Equal(held, slices.Sorted(slices.Values(own))) {
			t.Errorf("the member still holds %q, want %q", held, own)
		}
	})
}

func TestHandoffCompletesOnNewOwnersReply(t *testing.T) {
	asMember(t, func(t *testing.T, m *member) {
		m.loads(peerstest.KeyOf("ab", "b"))
		m.peers['b'].Answers(transport.Response{}, 2*moment)
		if m.sees("ab"); m.IsDone() {
			t.Error("done before the answer")
		}
		if pass(2 * moment); !m.IsDone() {
			t.Error("not done after the answer")
		}
	})
}

func TestHandoffStaysActiveFiveSecondsAfterLastOffer(t *testing.T) {
	asMember(t, func(t *testing.T, m *member) {
		m.loads(peerstest.KeyOf("abc", "ca"))
		if m.sees("ab"); m.rebalancer.IsHandingOff() {
			t.Error("handing over, though no key has moved")
		}
		m.sees("abc")
		if pass(4 * time.Second); !m.rebalancer.IsHandingOff() {
			t.Error("not handing over 4 s after an offer")
		}
		if pass(time.Second); m.rebalancer.IsHandingOff() {
			t.Error("still handing over after 5 s")
		}
	})
}

func TestALeavingMemberAcceptsNoCopy(t *testing.T) {
	asMember(t, func(t *testing.T, m *member) {
		stored := 0
		before := m.Accept(func() { stored++ })
		m.StopAccepting()
		if after := m.Accept(func() { stored++ }); !before || after || stored != 1 || !m.IsLeaving() {
			t.Errorf("accepted before: %v, after: %v; %d were stored", before, after, stored)
		}
	})
}

func TestOnlyTheOwnerReplicatesAKey(t *testing.T) {
	asMember(t, func(t *testing.T, m *member) {
		m.rebalancer.Store.Replicas = 2
		m.sees("abc")
		own, other := peerstest.KeyOf("abc", "ab"), peerstest.KeyOf("abc", "ba")
		m.loads(own, other)
		if !m.Replicate(t.Context(), &m.rebalancer, peerstest.Space.Hash(own), own) || m.Replicate(t.Context(), &m.rebalancer, peerstest.Space.Hash(other), other) {
			t.Error("Replicate must succeed for the member's own key alone")
		}
		m.hasSent('b', own)
		m.hasSent('c')
	})
}
