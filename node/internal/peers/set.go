// Package peers knows the other members of the cluster: who they are, who of them owns a key, and
// whether they answer. A Set turns the snapshots of package membership into Views, and keeps the
// connections.
package peers

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/rs/zerolog"

	"github.com/p2pcache/p2pcache/hashring"
	"github.com/p2pcache/p2pcache/membership"
	"github.com/p2pcache/p2pcache/node/internal/hlc"
	"github.com/p2pcache/p2pcache/node/internal/relay"
	"github.com/p2pcache/p2pcache/node/internal/task"
	"github.com/p2pcache/p2pcache/transport"
)

// Config is what a Set needs of its node.
type Config struct {
	Self    Member          // the node, as long as it knows no other member
	Context context.Context // ends when the node is closed
	Tasks   *task.Group
	Clock   *hlc.Clock
	Logger  zerolog.Logger

	// Connect returns a client for a member. static says that the member was set by hand, so that
	// only its address is known. Connect is called while the Set is locked.
	Connect func(m Member, as Process, static bool) *transport.Client

	// Patience is how long a member is silent, at least, before it counts as failed.
	Patience time.Duration

	// OnChange gets each new view while the Set is locked. It must not call the Set, nor block.
	OnChange func(v *View)

	// Groupcache says that members of a static list may run golang/groupcache.
	Groupcache bool

	// EncryptedOnly says that the node requires encryption.
	EncryptedOnly bool

	// NoRelays keeps the Set from looking for relays. Only tests set it.
	NoRelays bool

	// OnUp is called after a peer has answered that did not answer before.
	OnUp func()
}

// Set knows the members of the cluster. Its methods may be called concurrently.
type Set struct {
	cfg     Config
	view    atomic.Pointer[View]
	cluster atomic.Pointer[membership.Cluster]
	router  relay.Router
	offRing offRingLinks

	groups sync.Map // name to *Group

	isolationLogged atomic.Bool // it was logged that most peers do not answer

	mu sync.Mutex // guards following

	version uint64              // of the newest snapshot
	static  bool                // SetStatic was called: snapshots do not count any more
	members []membership.Member // of the view
	self    string              // this node's name among members; empty if it is not one
	closed  bool

	wasFirst bool // see View.WasFirst

	failures  map[string]failure       // the members that failed, by name
	unreached map[processKey]time.Time // when each process off the ring was first seen
	changed   chan struct{}            // closed when the view is replaced

	// deferred are functions that unlock calls once mu is unlocked, because they may take longer
	// than others should wait for mu.
	deferred []func()
}

// Init prepares a Set that knows no other member. Call it before any other method.
func (s *Set) Init(cfg Config) {
	s.cfg, s.changed = cfg, make(chan struct{})
	s.failures, s.unreached = make(map[string]failure), make(map[processKey]time.Time)
	s.initRouter()
	ring := hashring.New(hashring.Member{Name: cfg.Self.Name, Weight: cfg.Self.Weight, Zone: cfg.Self.Zone})
	s.view.Store(&View{Me: cfg.Self, Members: []Member{cfg.Self}, Ring: ring, owners: []*Peer{Self}})
}

// SetCluster is called once the node gossips.
func (s *Set) SetCluster(c *membership.Cluster) { s.cluster.Store(c) }

// View returns what is known of the cluster now.
func (s *Set) View() *View { return s.view.Load() }

// unlock unlocks mu, and then calls the deferred functions. They write to the log and close
// clients. To close a client takes time, because it waits for the client's goroutines.
func (s *Set) unlock() {
	after := s.deferred
	s.deferred = nil
	s.mu.Unlock()
	for _, do := range after {
		do()
	}
}

// DrainSelf takes this node off its own ring, so that it asks the next owners for the keys that it
// owned.
func (s *Set) DrainSelf() {
	s.mu.Lock()
	defer s.unlock()
	if s.self == "" {
		return // it never had a peer, or is not a member
	}
	members := slices.Clone(s.members)
	for i := range members {
		members[i].Draining = members[i].Draining || members[i].Name == s.self
	}
	s.setViewLocked(s.self, members)
}

// setViewLocked replaces the view. The members must be sorted by name. self is the name of this
// node among them, or empty if it is not one of them.
func (s *Set) setViewLocked(self string, all []membership.Member) {
	if s.closed {
		return
	}
	s.members, s.self = all, self
	old := s.View()
	// If self is empty, another member has this node's name, and gets the writes instead of this
	// node.
	v := &View{Me: old.Me, OffRing: self == "", WasFirst: s.wasFirst}
	var off []membership.Member
	for _, m := range all {
		v.Members = append(v.Members, memberOf(m))
		switch {
		case m.Name == self:
			v.Me, v.OffRing = memberOf(m), m.Reach == membership.Unreached && m.Draining
			v.Entered = processOf(m).Entered()
		case m.Reach == membership.Unreached:
			off, v.Unreached = append(off, m), append(v.Unreached, processOf(m).ID)
		default:
			p := s.peerLocked(m)
			v.Others = append(v.Others, p)
			if p.Draining {
				v.leaving = append(v.leaving, p)
			}
		}
	}
	v.Ring = ringOf(old.Ring, v.Members)
	v.findOwners(self)
	v.keepPrevious(old)
	v.failed = s.unreachedLocked(off, s.failedLocked(old, v))
	s.chooseModeLocked(old, v)
	v.Serial, v.Since = old.Serial+1, time.Now()
	s.view.Store(v)
	s.cfg.OnChange(v)
	for _, p := range old.Others {
		if !v.has(p) { // requests that wait for a stopped process fail, and go to the next owner
			s.deferred = append(s.deferred, p.link.Close)
		}
	}
	close(s.changed)
	s.changed = make(chan struct{})
	if v.Ring.Fingerprint() != old.Ring.Fingerprint() {
		s.deferred = append(s.deferred, func() { s.logRing(v.Ring) })
	}
}

// peerLocked returns the peer for a member. If there is a connection to the same process at the
// same address, the peer keeps it.
func (s *Set) peerLocked(m membership.Member) *Peer {
	p := s.find(m)
	switch {
	case p == nil:
		p = s.newPeerLocked(memberOf(m), processOf(m))
	case p.Member == memberOf(m):
		return p
	default:
		p = &Peer{memberOf(m), p.state}
	}
	p.draining.Store(m.Draining)
	return p
}

// newPeerLocked connects to a process of a member.
func (s *Set) newPeerLocked(m Member, as Process) *Peer {
	p := &Peer{m, &state{set: s, name: m.Name, Process: as, joinedAt: time.Now()}}
	p.link = s.router.NewLink(relay.Target{Name: m.Name, Process: as.Gossiped}, s.connectLocked(m, as), p.onRoute)
	p.NoteSpeaks(Current)
	return p
}

// ClientOf returns a client that connects to a member without a relay: the peer's, if the member is
// one, or a new one. Call done after use.
func (s *Set) ClientOf(m membership.Member) (client *transport.Client, done func()) {
	if p := s.find(m); p != nil {
		return p.link.Direct(), func() {}
	}
	client = s.connect(memberOf(m), processOf(m))
	return client, func() {
		s.offRing.note(s.View(), m.Name, client)
		client.Close()
	}
}

func (s *Set) connect(m Member, as Process) *transport.Client {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.connectLocked(m, as)
}

// find returns the peer that is the same process as a member, at the same address, or nil.
func (s *Set) find(m membership.Member) *Peer {
	if p := s.View().Find(m.Name); p != nil && p.boot == m.Boot && p.HTTPAddr == m.HTTPAddr {
		return p
	}
	return nil
}

func (s *Set) logRing(ring *hashring.Ring) {
	var names []string
	for _, m := range ring.Members() {
		names = append(names, m.Name)
	}
	s.cfg.Logger.Info().Strs("members", names).Uint64("ring_hash", ring.Fingerprint()).Msg("hash ring changed")
}

// Close closes the connections to all peers. The view stays as it is.
func (s *Set) Close() {
	s.mu.Lock()
	defer s.unlock()
	s.closed = true
	for _, p := range s.View().Others {
		s.deferred = append(s.deferred, p.link.Close)
	}
	for _, p := range s.View().failed {
		s.deferred = append(s.deferred, p.close)
	}
}

// ChangeKeys calls change, which changes the keys that Connect gives to new clients, and then give
// with each client that exists. It returns false, and calls neither, if the Set is closed.
func (s *Set) ChangeKeys(change func() error, give func(*transport.Client)) (ok bool, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed {
		return false, nil
	}
	if err := change(); err != nil {
		return true, err
	}
	for _, p := range s.View().Others {
		give(p.link.Direct())
	}
	for _, p := range s.View().failed {
		give(p.link.Direct())
	}
	return true, nil
}

// Changes returns a channel that is closed when the view is replaced.
func (s *Set) Changes() <-chan struct{} {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.changed
}

// noteLeft marks the peers that have announced that they leave, and are gone. There may have been
// no view that showed them as leaving, and they must not count as failed.
func (s *Set) noteLeft(members []membership.Member) {
	v := s.View()
	for _, m := range members {
		if p := v.Find(m.Name); p != nil && p.boot == m.Boot {
			p.draining.Store(true)
			p.left.Store(m.HasLeft)
		}
	}
}

// leftTimeout is how long HasLeft waits.
const leftTimeout = time.Second

// HasLeft reports whether a peer that a request did not reach has left. If the peer has announced
// that it leaves, HasLeft waits a moment for that.
func (s *Set) HasLeft(ctx context.Context, p *Peer) bool {
	ctx, cancel := context.WithTimeout(ctx, leftTimeout)
	defer cancel()
	for changed := s.Changes(); p.draining.Load() && s.View().has(p); changed = s.Changes() {
		select {
		case <-changed:
		case <-ctx.Done():
			return false
		case <-s.cfg.Context.Done():
			return false
		}
	}
	return !s.View().has(p) && p.draining.Load()
}
