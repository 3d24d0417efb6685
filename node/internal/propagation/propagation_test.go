package propagation_test

import (
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/p2pcache/p2pcache/lru"
	"github.com/p2pcache/p2pcache/membership"
	"github.com/p2pcache/p2pcache/membership/simnet"
	"github.com/p2pcache/p2pcache/node/internal/broadcast"
	"github.com/p2pcache/p2pcache/node/internal/expiry"
	"github.com/p2pcache/p2pcache/node/internal/handoff"
	"github.com/p2pcache/p2pcache/node/internal/hlc"
	"github.com/p2pcache/p2pcache/node/internal/keystate"
	"github.com/p2pcache/p2pcache/node/internal/memberstate"
	"github.com/p2pcache/p2pcache/node/internal/message"
	"github.com/p2pcache/p2pcache/node/internal/meter"
	"github.com/p2pcache/p2pcache/node/internal/nearcache"
	"github.com/p2pcache/p2pcache/node/internal/order"
	"github.com/p2pcache/p2pcache/node/internal/peers"
	"github.com/p2pcache/p2pcache/node/internal/peerstest"
	"github.com/p2pcache/p2pcache/node/internal/propagation"
	"github.com/p2pcache/p2pcache/node/internal/snapshot"
	"github.com/p2pcache/p2pcache/node/internal/task"
	"github.com/p2pcache/p2pcache/node/internal/tenure"
	"github.com/p2pcache/p2pcache/node/internal/visibility"
	"github.com/p2pcache/p2pcache/transport"
)

const (
	everyone = "abcde"

	// settled is how long it takes until no member counts as new, and all have confirmed.
	settled = 10 * time.Second
)

// pass lets time pass, and waits until all goroutines are idle.
func pass(d time.Duration) {
	time.Sleep(d)
	synctest.Wait()
}

// member is the member "a", with one group. The other members run only package tenure.
type member struct {
	propagation.Fanout
	t       *testing.T
	clock   hlc.Clock
	peers   map[rune]*peerstest.Peer
	tenures map[rune]*tenure.Node
	version uint64 // of the last snapshot
}

// asMember runs a test with a member of a cluster of five. Its group has an origin.
func asMember(t *testing.T, replicas int, test func(t *testing.T, m *member)) {
	synctest.Test(t, func(t *testing.T) {
		m := &member{t: t, peers: make(map[rune]*peerstest.Peer), tenures: make(map[rune]*tenure.Node)}
		host := simnet.New(simnet.Config{}).Host(peerstest.Loopback)
		for _, name := range everyone {
			m.peers[name], m.tenures[name] = peerstest.Listen(t, host, name), new(tenure.Node)
			m.tenures[name].Init(tenure.Config{
				Context: t.Context(), Tasks: new(task.Scope), Clock: &m.clock, Timing: tenure.Timing{Pause: time.Second, Term: time.Second},
			})
			go m.tenures[name].Run(nil)
		}
		m.initNode(host)
		m.initGroup(replicas)
		m.sees(everyone)
		pass(settled)
		test(t, m)
	})
}

func no() bool { return false }

func nothing() {}

func (m *member) initNode(host membership.Network) {
	m.Node = &propagation.Node{Peers: new(peers.Set), Tenure: m.tenures['a'], Handoff: new(handoff.Manager), MemberState: new(memberstate.Node)}
	m.Handoff.Init()
	m.Peers.Init(peers.Config{
		Self: peers.Member{Name: "a", Weight: 1}, Context: m.t.Context(), Tasks: new(task.Scope), Clock: &m.clock, Connect: peerstest.Connect(host),
		Patience: time.Second,
		OnChange: m.noteView, OnUp: nothing,
	})
	m.t.Cleanup(m.Peers.Close)
}

func (m *member) initGroup(replicas int) {
	cache, err := lru.New(lru.Config{MaxBytes: 1 << 20})
	if err != nil {
		m.t.Fatal(err)
	}
	flights, leases := new(keystate.Table), new(nearcache.Node)
	m.Context, m.Tasks, m.Order = m.t.Context(), new(task.Scope), new(order.Sequencer)
	flights.Init(keystate.Config{Context: m.Context, Tasks: new(task.Scope), MemberState: new(memberstate.Node), Clock: &m.clock, Cache: cache, Hash: peerstest.Space.Hash})
	leases.Init(nearcache.Config{Context: m.Context, Tasks: m.Tasks, MemberState: new(memberstate.Node)})
	m.Near = leases.NewCoordinator(nearcache.CoordinatorConfig{Name: "g", KeyState: flights, Cache: cache})
	m.Claim = m.Tenure.NewClaim(tenure.ClaimConfig{
		Name: "g", JournalBytes: tenure.JournalBytes(0), Store: &m.Fanout, Cache: cache, OnMember: func(string) {},
	})
	m.Store = &order.Store{
		Cache: cache, KeyState: flights, Clock: &m.clock, Expiry: &expiry.Policy{Clock: &m.clock}, Sizes: new(meter.Sizes), MaxValueBytes: 1 << 20,
	}
	m.Store.Expiry.SetTimes(expiry.Times{})
	m.Order.Init(order.Config{Store: m.Store})
	m.Rebalancer = &handoff.Rebalancer{Store: &visibility.Store{
		Raw: cache, Expiry: m.Store.Expiry, Name: "g", Space: peerstest.Space, KeyState: flights, Replicas: replicas, HasOrigin: true,
		Members: m.Peers.NewGroupRing(m.Context, "g", replicas, nothing), Tenure: m.Tenure, Clock: &m.clock, MemberState: new(memberstate.Node),
		Near: m.Near,
	}}
	m.Entries = m.Rebalancer.Store
	m.Everyone = broadcast.AllMembers{Fanout: &m.Fanout}
	m.Snapshot = &snapshot.Keeper{Node: new(snapshot.Node)}
	m.Rebalancer.Clocks = new(order.Node)
	m.Rebalancer.Clocks.Init()
	m.Rebalancer.Init()
	m.Entries.Members.Open()
	m.Claim.Open()
}

// noteView gives all members of a view that same view.
func (m *member) noteView(v *peers.View) {
	var all []tenure.Member
	for _, known := range v.Members {
		name := rune(known.Name[0])
		all = append(all, tenure.Member{
			ID: tenure.ID(name), Name: known.Name, Addr: known.HTTPAddr, Weight: 1, OnRing: !known.Draining, Ask: m.tenures[name].Answer,
		})
	}
	for i, self := range all {
		others := slices.Concat(all[:i], all[i+1:])
		m.tenures[rune(self.ID)].SetView(tenure.View{Serial: v.Serial, Self: self, Others: others, Lends: v.Lends()})
	}
}

// sees gives the member a view. Each letter is a member. Those that are missing have failed.
func (m *member) sees(names string) {
	var members []membership.Member
	for _, name := range names {
		members = append(members, m.peers[name].Member)
	}
	m.version++
	m.Peers.Apply(membership.Snapshot{Version: m.version, Members: members})
	pass(time.Second)
}

// seesStaticList gives the member a static list of everyone, so that it broadcasts.
func (m *member) seesStaticList() {
	var members []membership.Member
	for _, name := range everyone {
		members = append(members, m.peers[name].Member)
	}
	m.Peers.SetStatic("a", members)
	pass(time.Second)
}

// set returns a Set as its owner sends it.
func (m *member) set(key string) message.Propagation {
	entry := message.Entry{Data: []byte("v"), Version: m.clock.NowWrite()}
	return message.Propagation{Action: message.StoreKey, FromOwner: true, Key: key, Entry: entry}
}

// remove returns a Remove as its owner sends it.
func (m *member) remove(key string) message.Propagation {
	w := m.set(key)
	return w.AsRemoval()
}

// tells has the member tell the others of a write.
func (m *member) tells(w message.Propagation) {
	m.t.Helper()
	if _, err := m.Propagate(m.t.Context(), w); err != nil {
		m.t.Error(err)
	}
}

// serves has the member take another one's write.
func (m *member) serves(w message.Propagation) {
	m.t.Helper()
	if ack := m.Serve(m.t.Context(), w); ack.Err != nil {
		m.t.Error(ack.Err)
	}
}

// loads stores a loaded value.
func (m *member) loads(key string) {
	m.Store.Cache.Set(key, lru.Entry{Value: []byte("old"), Version: m.clock.Now()})
}

func (m *member) holds(key string) bool {
	_, ok := m.Store.Cache.Get(key)
	return ok
}

// hasSent checks the requests since the last check, such as "b:set c:remove".
func (m *member) hasSent(want string) {
	m.t.Helper()
	ops := map[transport.Op]string{
		transport.Set: "set", transport.Remove: "remove", transport.Purge: "purge", transport.RemovePrefix: "prefix", transport.Order: "hold",
	}
	var sent []string
	for _, name := range everyone {
		for _, r := range m.peers[name].Requests() {
			sent = append(sent, string(name)+":"+ops[r.Op])
		}
	}
	if got := strings.Join(sent, " "); got != want {
		m.t.Errorf("sent %q, want %q", got, want)
	}
}

func TestPropagationReachesHoldersFirstInRingOrder(t *testing.T) {
	asMember(t, 3, func(t *testing.T, m *member) {
		const delay = 10 * time.Millisecond
		m.seesStaticList()
		for _, p := range m.peers {
			p.Answers(transport.Response{}, delay)
		}
		began := time.Now()
		m.tells(m.set(peerstest.KeyOf(everyone, "adb")))
		for name, turn := range map[rune]time.Duration{'d': 0, 'b': 1, 'c': 2, 'e': 2} {
			if got := m.peers[name].Requests(); len(got) != 1 || got[0].At.Sub(began)/delay != turn {
				t.Errorf("%c has got %+v, want one request in turn %d", name, got, turn)
			}
		}
	})
}

func TestPropagationReplacesAReplicaThatLacksTheGroup(t *testing.T) {
	asMember(t, 2, func(t *testing.T, m *member) {
		m.peers['b'].Answers(transport.Response{Code: transport.UnknownGroup}, 0)
		m.tells(m.set(peerstest.KeyOf(everyone, "abc")))
		m.hasSent("b:set c:set")
	})
}

// Without b, the zones make d the replica. It may know that already, and serve the key.
func TestPropagationBroadcastsIfZoneReplicaLacksGroup(t *testing.T) {
	asMember(t, 2, func(t *testing.T, m *member) {
		for name, zone := range map[rune]string{'a': "x", 'b': "y", 'c': "x", 'd': "z"} {
			m.peers[name].Zone = zone
		}
		m.sees(everyone)
		pass(settled)
		m.peers['b'].Answers(transport.Response{Code: transport.UnknownGroup}, 0)
		m.tells(m.set(peerstest.KeyOf(everyone, "abcd")))
		m.hasSent("b:set c:set d:remove e:remove")
	})
}

// The replica tells of its other groups meanwhile, so the view ignores its reply.
func TestPropagationReplacesReplicaWithStaleRoster(t *testing.T) {
	asMember(t, 2, func(t *testing.T, m *member) {
		m.peers['b'].Answers(transport.Response{Code: transport.UnknownGroup}, 10*time.Millisecond)
		time.AfterFunc(5*time.Millisecond, func() { m.Peers.NewGroupRing(t.Context(), "other", 1, nothing).NoteHas("b") })
		m.tells(m.set(peerstest.KeyOf(everyone, "abc")))
		m.hasSent("b:set c:set")
	})
}

func TestPropagationReturnsTheNewestVersionInAReply(t *testing.T) {
	asMember(t, 2, func(t *testing.T, m *member) {
		r, newer := m.remove(peerstest.KeyOf(everyone, "ab")), m.clock.NowWrite()
		m.peers['b'].Answers(transport.Response{Version: newer}, 0)
		if newest, err := m.Propagate(t.Context(), r); newest != newer || err != nil {
			t.Errorf("version %d, error %v; want %d", newest, err, newer)
		}
	})
}
