package membership

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"

	"github.com/hashicorp/memberlist"
	"github.com/rs/zerolog"

	"github.com/p2pcache/p2pcache/membership/internal/filter"
	"github.com/p2pcache/p2pcache/membership/internal/gossipnet"
)

// ErrClosed is returned by calls on a [Cluster] that was closed before or during the call.
var ErrClosed = errors.New("membership: closed")

// How a Cluster works:
//
//   - A gossipnet.Transport carries packets and streams over a Network. Its filter drops what no
//     member of this cluster would send, before memberlist sees it.
//     It also drops what is meant for an earlier member at this address: see admission.go.
//   - memberlist reports members to the delegate, which copies them into the table. memberlist
//     holds its lock meanwhile, so the delegate must not call memberlist or wait.
//   - publishLoop turns the table into snapshots, and notifyLoop passes them to Config.OnSnapshot.
//   - announceLoop asks the other members to acknowledge this one: see joinack.go. ackLoop
//     acknowledges others, and forwardLoop passes both on for members whose link is cut.
//   - rejoinLoop contacts seeds and failed members.
//   - With Config.OnSeeds, a lookupLoop lists the addresses of each seed, and seedsLoop reports
//     them.
//   - With Config.Connect, reachLoop asks others to connect to this member, and puts it on the ring
//     or takes it off: see Reach. connectLoop connects to others on request. ownAddrLoop finds out
//     whether the advertised gossip address leads to this member.
//   - While answers are late, all of these wait longer and ask less: see package lag.
//   - boundedLog.writeLoop calls Config.Logger. No other goroutine does.
//
// Locks are taken in this order: Cluster.lifecycle, memberlist's lock, table.mu. Another order is
// the lock of the broadcast queue, table.mu; memberlist's lock is not held then. All other mutexes
// are leaves: while one is held, no other lock is taken, nothing is sent and no callback is called.

// Cluster is the local member of a cluster, together with its view of the other members. Create one
// with [Start]. It is safe for concurrent use.
type Cluster struct {
	*state
	keys        *keyring
	addressBook *addressBook
	seedLists   *seedLists
	transport   *gossipnet.Transport
	gossipLog   *gossipLog
	list        *memberlist.Memberlist

	snapshot      atomic.Pointer[Snapshot]
	unreached     atomic.Pointer[Isolation] // why others cannot reach this member; nil if not known
	hasJoined     atomic.Bool               // see noteJoined
	joined        chan struct{}             // closed once hasJoined is set
	published     chan struct{}             // has an element if notifyLoop must run
	flushRequests chan chan struct{}        // makes publishLoop publish now, then close the channel
	pushPullSlots chan struct{}             // has an element for each push-pull under way

	ctx       context.Context // ends at Close
	cancel    context.CancelFunc
	wg        sync.WaitGroup
	closeOnce sync.Once

	// lifecycle is held while Close cancels ctx, and during calls that must not follow that: see
	// whileOpen.
	lifecycle chanMutex
}

// Start binds cfg.Bind, and returns a cluster that contains only this member. Call [Cluster.Join]
// to find the others, and [Cluster.Leave] or [Cluster.Close] to stop. Start fails if a field of cfg
// is invalid, which the error names, or if the address is in use.
func Start(cfg Config) (*Cluster, error) {
	c, err := start(cfg.withDefaults())
	if err != nil {
		return nil, fmt.Errorf("membership: %w", err)
	}
	return c, nil
}

func start(cfg Config) (*Cluster, error) {
	at, err := cfg.validate()
	if err != nil {
		return nil, err
	}
	t, err := cfg.listen(at)
	if err != nil {
		return nil, err
	}
	c := newCluster(cfg, t)
	t.Start(gossipnet.Config{
		Filter:      filter.New(cfg.Label, &c.keys.filterKeys, cfg.MaxMembers),
		Lag:         c.lag,
		OnRefused:   c.noteStranger,
		OnDrop:      c.logDroppedStream,
		EnvelopeFor: c.envelopeFor, Admit: c.admit, Identify: c.id.identify,
		IsMember: c.table.isMemberAddr, CanTunnel: c.table.canTunnel,
		OnDial: c.noteTunnelDial, OnUDPChange: c.logUDPChange,
	})
	c.list, err = memberlist.Create(c.memberlistConfig())
	if err != nil {
		c.cancel()
		_ = t.Shutdown()
		return nil, err
	}
	go c.log.writeLoop() // Close waits for it, unless the logger blocks
	c.wg.Go(c.publishLoop)
	c.wg.Go(c.rejoinLoop)
	c.wg.Go(c.announceLoop)
	c.wg.Go(c.ackLoop)
	c.wg.Go(c.forwardLoop)
	if cfg.Connect != nil {
		c.wg.Go(c.reachLoop)
		c.wg.Go(c.connectLoop)
		c.wg.Go(c.ownAddrLoop)
	}
	if cfg.OnSnapshot != nil {
		c.wg.Go(c.notifyLoop)
	}
	if cfg.OnSeeds != nil {
		c.wg.Go(c.seedsLoop)
	}
	return c, nil
}

func newCluster(cfg Config, t *gossipnet.Transport) *Cluster {
	self := cfg.member(t.Advertised())
	id := newIdentity(self.Name)
	id.process = cmp.Or(cfg.Process, id.process)
	self.Boot, self.Process = newBootID(), id.process
	if cfg.Connect != nil {
		self.Reach, self.Draining = Unreached, true
	}
	s := newState(cfg, self, id)
	c := &Cluster{
		state:         s,
		keys:          newKeyring(cfg.Key),
		addressBook:   newAddressBook(),
		seedLists:     newSeedLists(),
		transport:     t,
		gossipLog:     &gossipLog{log: s.log},
		published:     make(chan struct{}, 1),
		joined:        make(chan struct{}),
		flushRequests: make(chan chan struct{}),
		pushPullSlots: make(chan struct{}, maxPushPulls),
		lifecycle:     make(chanMutex, 1),
	}
	c.snapshot.Store(&Snapshot{Version: 1, Members: []Member{c.Self()}})
	c.ctx, c.cancel = context.WithCancel(context.Background())
	return c
}

// newBootID returns an ID that is larger than those of earlier runs, if the clock is right: the
// time in milliseconds, then its microseconds in 10 bits, and 10 random bits.
func newBootID() uint64 {
	us := uint64(time.Now().UnixMicro())
	return us/1000<<20 | us%1000<<10 | rand.Uint64()>>54
}

// Close stops the member immediately without notifying the others, which detect it as failed,
// within a second or two with the [LAN] profile. Use [Cluster.Leave] for a graceful shutdown. Close
// waits for its goroutines and all callbacks, but at most a second for a blocked Logger, and closes
// all sockets. Further calls do nothing.
//
// Probe goroutines of memberlist can outlive Close by up to eight times [Profile.ProbeInterval]. A
// test that uses [testing/synctest] must let that much time pass.
func (c *Cluster) Close() error {
	c.closeOnce.Do(func() {
		c.lifecycle.Lock()
		c.cancel()
		c.gossipLog.silent.Store(true)
		_ = c.list.Shutdown() // always nil
		c.lifecycle.Unlock()
		c.wg.Wait()
		c.log.close()
	})
	return nil
}

// whileOpen calls f and keeps c open until f returns. If c is closed, it returns ErrClosed instead.
// f must be quick.
func (c *Cluster) whileOpen(f func()) error {
	c.lifecycle.Lock()
	defer c.lifecycle.Unlock()
	if c.ctx.Err() != nil {
		return ErrClosed
	}
	f()
	return nil
}

// spawn calls f in a goroutine that Close waits for. If c is closed, it returns ErrClosed instead.
func (c *Cluster) spawn(f func()) error {
	return c.whileOpen(func() { c.wg.Go(f) })
}

// await waits for an element of wake. It returns false if c is closed first.
func (c *Cluster) await(wake <-chan struct{}) bool {
	select {
	case <-wake:
		return true
	case <-c.ctx.Done():
		return false
	}
}

// callError adds what an exported method does to its error, unless that is nil or ErrClosed.
func callError(call string, err error) error {
	if err == nil || errors.Is(err, ErrClosed) {
		return err
	}
	return fmt.Errorf("membership: cannot %s: %w", call, err)
}

// chanMutex is a mutex made of a channel. Some calls to memberlist wait for a timer while it is
// held. In tests with simulated time, time stands still while a goroutine waits for a sync.Mutex,
// so that timer would never fire.
type chanMutex chan struct{}

func (m chanMutex) Lock() { m <- struct{}{} }

func (m chanMutex) Unlock() { <-m }

// Snapshot returns the newest snapshot. After Close, it returns the last one.
func (c *Cluster) Snapshot() Snapshot { return *c.snapshot.Load() }

// Self returns the local member. If [Config.Bind] has port 0, the result has the port that was
// chosen.
func (c *Cluster) Self() Member {
	c.table.mu.Lock()
	defer c.table.mu.Unlock()
	return c.table.selfInSnapshotLocked()
}

// isOwnAddr reports whether this member itself answers at addr.
func (c *Cluster) isOwnAddr(addr netip.AddrPort) bool {
	t := c.transport
	if addr == t.Advertised() || addr == t.Bound() {
		return addr == t.Bound() || c.ownAddr.state.Load() != ownAddrTaken
	}
	return addr.Port() == t.Bound().Port() && t.Bound().Addr().IsUnspecified() && isLocalIP(addr.Addr())
}

// isAlone reports whether c knows of no other member on the ring. Snapshots may reflect this a
// moment later.
func (c *Cluster) isAlone() bool {
	c.table.mu.Lock()
	defer c.table.mu.Unlock()
	return c.table.othersOnRing == 0
}

// Stats counts the messages that a [Cluster] has rejected since it started.
type Stats struct {
	// Refused counts announcements of members with an invalid name, address, metadata or protocol
	// version, and other invalid messages of members.
	Refused uint64

	// Conflicts counts announcements of a name that belongs to a member at another address.
	Conflicts uint64

	// Strangers counts packets and streams that no member of this cluster would send, such as those
	// with another label or key.
	Strangers uint64

	// Dropped counts packets that were too large, and streams that were closed because too many
	// were open.
	Dropped uint64
}

// Stats returns the current counts. It may be called after Close.
func (c *Cluster) Stats() Stats {
	return Stats{Refused: c.refused.Load(), Conflicts: c.conflicts.Load(), Strangers: c.strangers.Load(), Dropped: c.transport.Dropped()}
}

// noteStranger counts a packet or stream that the filter has refused. Those that repeat an earlier
// one are logged only as a number.
func (c *Cluster) noteStranger(from netip.Addr, why error) {
	c.strangers.Add(1)
	c.rejected.note(from, why, time.Now())
	e := logEvent{level: zerolog.WarnLevel, text: "rejected gossip", addr: from.String(), err: why, countRepeats: true}
	c.log.once("stranger "+e.addr+why.Error(), e)
}
