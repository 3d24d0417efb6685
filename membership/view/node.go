package view

import (
	"math/rand/v2"
	"slices"
	"time"
)

// Config is the configuration of a [Node].
type Config struct {
	Process uint64 // see ID; it also seeds the node's random numbers
	Profile Profile

	// Born is the wall-clock time at which the process started. If nothing else decides between two
	// clusters, the older one wins. No guarantee depends on it.
	Born int64

	// FoundDelay is how long a new process waits before it founds a cluster. If it is the seed of
	// a cluster that already runs, the members of that find it meanwhile.
	FoundDelay time.Duration

	// FoundAfter, unless zero, lets a process that has had no lease for so long found a cluster
	// without evidence. Both sides of a partition then serve, and reads may be stale.
	FoundAfter time.Duration

	// Seeds is the first argument of Node.SetContacts.
	Seeds []string

	// Wrote is from Node.LastWrite of this member's previous process, if that has saved it.
	Wrote Moment
}

// Node is the part of one process in the protocol. It is not safe for concurrent use.
type Node struct {
	cfg     Config
	rand    *rand.Rand
	now     Time
	started Time
	awake   Time // since when the process has run without a pause

	self    ID
	profile Profile
	history History // from the last settled view to the current one; never empty
	view    *View   // the last of history; self is a member

	term         time.Duration // the longest of the members
	beatInterval time.Duration
	addrs        map[string]bool // of the members
	isOmitting   bool            // some member omits an address
	serial       uint64          // of the last Status
	silent       []knownSilent   // the oldest first

	leaving  bool // Leave was called
	departed bool // it has left a view, and the leader of the next one knows that

	paxos
	lease
	progress
	leader
	evidence
	founding
	discovery

	out   []Message
	local []Message // to this process itself
}

// New returns a node in a provisional cluster of its own. now must be positive.
func New(now Time, cfg Config) *Node {
	n := &Node{cfg: cfg, now: now, started: now, awake: now, profile: cfg.Profile}
	n.rand = rand.New(rand.NewPCG(cfg.Process, 0))
	n.self.Process = cfg.Process
	n.seeds, n.wrote = cfg.Seeds, cfg.Wrote.olderBy(-now)
	n.renew()
	n.settle()
	return n
}

// Self returns the current identity. When it changes, the host must consider all entries stale.
func (n *Node) Self() ID { return n.self }

// History returns the views from the last settled one to the current one. Members may have entries
// by the ring of each of them.
func (n *Node) History() History { return n.history }

// Drain returns the messages to send. The host must first act on what the node reports.
func (n *Node) Drain() []Message {
	out := n.out
	n.out = nil
	return out
}

// Tick advances the timers.
func (n *Node) Tick(now Time) {
	n.setClock(now)
	n.tickLease()
	n.tickDiscovery()
	n.settle()
}

// IsIdle reports whether the node needs no Tick before its next input: it is alone, serves, and
// knows no other process.
func (n *Node) IsIdle() bool {
	return len(n.view.Members) == 1 && n.isOpen() && len(n.strangers()) == 0
}

// Step handles a message.
func (n *Node) Step(now Time, m Message) {
	n.setClock(now)
	n.handle(m)
	n.settle()
}

// SetProfile changes what the process says about itself. A later view has the change. A member of a
// larger view takes a new identity if its name or address changes.
func (n *Node) SetProfile(now Time, p Profile) {
	n.setClock(now)
	isMoved := p.Name != n.profile.Name || p.Addr != n.profile.Addr
	n.profile = p
	if isMoved && (len(n.view.Members) > 1 || n.isApplying()) {
		n.renew()
	}
	n.settle()
}

// Leave begins a graceful leave. The process joins no cluster afterwards.
func (n *Node) Leave(now Time) {
	n.setClock(now)
	n.leaving = true
	n.settle()
}

// HasLeft reports whether the process may exit after Leave, without costing a cluster a vote. The
// host should first deliver what Drain has returned, or the others may take the exit for a crash.
func (n *Node) HasLeft() bool {
	isNeeded := n.IsFounded() && len(n.view.Members) > 1
	isAwaited := n.former != nil && n.known != nil && !n.departed && n.hasRecent(n.renewed)
	return n.leaving && !isNeeded && !isAwaited
}

// setClock notices pauses. A process that was paused cannot blame others for their silence.
func (n *Node) setClock(now Time) {
	if passed := now - n.now; passed > n.profile.Term {
		n.awake = now
	} else {
		n.countWithoutLease(passed)
	}
	n.now = now
}

// settle does all that has become possible, so that no step of a change waits for a tick.
func (n *Node) settle() {
	for {
		n.noteWitnessed()
		n.reportStatus()
		if len(n.local) == 0 {
			n.advanceProgress()
			n.maybePropose()
		}
		if len(n.local) == 0 {
			return
		}
		m := n.local[0]
		n.local = slices.Delete(n.local, 0, 1)
		n.handle(m)
	}
}

func (n *Node) handle(m Message) {
	if m.To.ID.Process != 0 && m.To.ID.Process != n.self.Process {
		return
	}
	isOwn := m.From.ID.Process == n.self.Process
	if isOwn && (m.View != n.view.Tag || m.From.ID != n.self) {
		return
	}
	n.noteRun(m.From.ID)
	switch {
	case m.Hello != nil:
		n.onHello(m.From, m.Hello)
	case n.isDead(m.From.ID):
		n.tell(m.From, 0) // it must take a new identity
	case m.Invite != nil:
		n.onInvite(m.From, *m.Invite)
	case m.Join != nil:
		n.onJoin(m.From, m.Join)
	case m.View == n.view.Tag && n.view.Has(m.From.ID):
		n.handleInView(m)
	case m.Beat != nil, m.Prepare != nil: // one of the two has missed a view
		n.greet(m.From, 1)
	}
}

func (n *Node) handleInView(m Message) {
	n.learnFromPeer(m.Progress)
	from := m.From
	switch {
	case m.Beat != nil && from.ID == n.view.Leader:
		n.onBeat(m.Beat)
	case m.Grant != nil && from.ID == n.view.Leader:
		n.onGrant(m.Grant)
	case m.Ack != nil && n.leads():
		n.onAck(from, m.Ack)
	case m.Status != nil && n.leads():
		n.onStatus(from, m.Status)
	case m.Prepare != nil:
		n.onPrepare(from, *m.Prepare)
	case m.Promise != nil:
		n.onPromise(from, m.Promise)
	case m.Outbid != nil:
		n.highest = max(n.highest, m.Outbid.Round)
	case m.Accept != nil:
		n.onAccept(from, m.Accept)
	case m.Accepted != nil:
		n.onAccepted(from, *m.Accepted)
	}
}

// advance moves through the views that follow the current one. It stops at one without this
// identity, and gives that up.
func (n *Node) advance(later History) {
	for i, v := range later {
		if !v.Has(n.self) {
			known, wasServing := slices.Concat(n.history, later), n.isEstablished()
			n.renew()
			if wasServing {
				n.known = known
			}
			return
		}
		n.install(v, i == len(later)-1)
	}
}

// install moves to a view that has this identity. isLast is false if a later one follows at once.
func (n *Node) install(v *View, isLast bool) {
	previous := n.view
	n.view = v
	n.history = append(slices.Clip(n.history), v)
	shortest := v.Members[0].Term
	n.term, n.isOmitting = 0, false
	n.addrs = make(map[string]bool, len(v.Members))
	for _, m := range v.Members {
		n.addrs[m.Addr] = true
		shortest, n.term = min(shortest, m.Term), max(n.term, m.Term)
		n.isOmitting = n.isOmitting || m.Omits != ""
	}
	n.beatInterval = shortest * 2 / 5
	n.paxos = paxos{}
	n.committed = false
	n.beginProgress()
	n.beginLeading(previous)
	n.beginLease(previous)
	n.pruneEvidence()
	if n.IsFounded() {
		n.noteFounded()
	}
	if isLast && n.leads() {
		n.beat()
	}
}

// renew gives up this identity, with its votes and its lease, and begins a provisional
// cluster.
func (n *Node) renew() {
	if n.Wrote {
		n.wrote = Moment{Cluster: n.view.Cluster, IsOngoing: true}
	}
	if n.view != nil && n.isEstablished() {
		n.former, n.known = n.history, n.history
	}
	n.self.Run++
	n.renewed = n.now
	n.greetAt = 0
	first := &View{
		Header:  Header{Tag: n.newTag(), Cluster: n.newTag(), Number: 1, Born: n.cfg.Born, Leader: n.self},
		Members: Members{{ID: n.self, Profile: n.profile, Joined: 1}},
	}
	n.restart(History{first})
}

// restart replaces the history by that of another cluster, whose last view has this identity.
func (n *Node) restart(h History) {
	n.history, n.view = nil, nil
	n.lease = lease{ended: max(n.ended, min(n.confirmedUntil(), n.now))}
	n.progress, n.leader = progress{}, leader{}
	n.applied, n.isUsed, n.isTentative, n.witnessed = application{}, false, false, false
	for i, v := range h {
		n.install(v, i == len(h)-1)
	}
}

func (n *Node) send(to Peer, m Message) {
	m.From, m.To = Peer{n.self, n.profile.Addr}, to
	if to.ID == n.self {
		n.local = append(n.local, m)
	} else {
		n.out = append(n.out, m)
	}
}

// sendInView sends a message that is valid only in the current view.
func (n *Node) sendInView(to Peer, m Message) {
	m.View, m.Progress = n.view.Tag, n.progressForPeer()
	n.send(to, m)
}

func (n *Node) broadcast(m Message) {
	for _, to := range n.view.Members {
		n.sendInView(to.peer(), m)
	}
}

func (n *Node) leads() bool { return n.view.Leader == n.self }

func (n *Node) leaderPeer() Peer { return n.view.Member(n.view.Leader).peer() }

func (n *Node) newTag() uint64 { return n.rand.Uint64() | 1 }
