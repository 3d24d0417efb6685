package view

import (
	"cmp"
	"slices"
	"time"
)

// A process finds other clusters by greeting its seeds and contacts. It joins one like this:
//
//  1. It greets the leader, which shows that it can connect.
//  2. The leader invites it if its own cluster ranks higher, which shows the other direction.
//  3. It gives up its cluster, and sends a Join. Its identity is now bound to that leader's
//     cluster.
//  4. The leader admits it to the next view. See merge.go for what the members drop then.

const (
	// greetInterval is how often strangers are greeted. It is well below any Config.FoundDelay.
	greetInterval = 400 * time.Millisecond

	// maxGreeted limits the greetings of one interval.
	maxGreeted = 16

	// maxHops ends a chain of greetings, each of which an earlier one has caused.
	maxHops = 4

	// newsTerms is for how long an answer or an invitation counts.
	newsTerms = 2
)

// discovery is what a process knows of others. It outlasts the identities of the process.
type discovery struct {
	seeds, contacts []string
	contactsAt      Time // when a contact was last added

	known         History // of an established cluster that this process is not in; or nil
	establishedAt Time    // when a member of such a cluster was last heard
	workingAt     Time    // likewise, if its lease rounds succeeded

	answered map[string]Time // when each address last sent a Hello
	greetAt  Time            // when to greet next
	applied  application
}

// application is the last Join of this identity.
type application struct {
	to Standing
	at Time // zero if there is none
}

// SetContacts says where other processes may be. The node keeps the slices.
//
// seeds has an element for each seed, with this process if it is one: its address, or "" if that is
// unknown. contacts has the addresses of the other processes that are expected to run.
func (n *Node) SetContacts(now Time, seeds, contacts []string) {
	n.setClock(now)
	isNew := func(addr string) bool {
		return addr != "" && !slices.Contains(n.contacts, addr) && !slices.Contains(n.seeds, addr)
	}
	if slices.ContainsFunc(contacts, isNew) || slices.ContainsFunc(seeds, isNew) {
		n.contactsAt, n.greetAt = now, 0
	}
	n.seeds, n.contacts = seeds, contacts
	if slices.ContainsFunc(seeds, func(addr string) bool { return addr != n.profile.Addr }) {
		n.retract()
	} else if len(seeds) > 0 {
		n.isTentative = false
	}
	n.tickDiscovery()
	n.settle()
}

// Known returns the views of a cluster that this process is not a member of, or nil. It also
// returns until when that cluster counts as working. The process can be its client meanwhile.
func (n *Node) Known() (h History, until Time) {
	if n.known == nil || n.workingAt == 0 { // a greeting may say that it works, but lack its views
		return n.known, 0
	}
	return n.known, n.workingAt + newsTerms*n.profile.Term
}

// Answers reports whether a process at an address has lately sent a greeting, or answered one.
func (n *Node) Answers(addr string) bool {
	rounds := Time(len(n.seeds)+len(n.contacts)+len(n.shared().Last().Members)) / maxGreeted
	at := n.answered[addr]
	return addr == n.profile.Addr || (at != 0 && n.now <= at+newsTerms*n.profile.Term+2*rounds*greetInterval)
}

func (n *Node) hasRecent(at Time) bool { return at != 0 && n.now <= at+newsTerms*n.profile.Term }

func (n *Node) isApplying() bool { return n.applied.at != 0 }

// shared returns the history that matters most to others: this process's own, unless it knows that
// of a cluster which may be serving.
func (n *Node) shared() History {
	switch {
	case n.known != nil:
		return n.known
	case n.former != nil && n.former.Last().Cluster != n.view.Cluster:
		return n.former
	}
	return n.history
}

func (n *Node) tickDiscovery() {
	if n.shouldGiveUp() {
		n.renew()
	}
	if n.now < n.greetAt {
		return
	}
	n.greetAt = n.now + greetInterval
	if n.IsFounded() && n.isWorking() && !n.leads() { // together, they greet as often as a few
		n.greetAt += greetInterval * Time(len(n.view.Members)/8)
	}
	targets := n.targets()
	n.rand.Shuffle(len(targets), func(i, j int) { targets[i], targets[j] = targets[j], targets[i] })
	for _, to := range targets[:min(len(targets), maxGreeted)] {
		n.greet(to, 0)
	}
	for addr, at := range n.answered {
		if n.now > at+time.Minute {
			delete(n.answered, addr)
		}
	}
}

// shouldGiveUp reports whether this identity has no future in its cluster.
func (n *Node) shouldGiveUp() bool {
	if n.isApplying() { // a slow leader may have admitted it, and would have to exclude it
		return n.now > n.applied.at+excludeTerms*n.profile.Term
	}
	if n.isWorking() || n.now <= n.awake+n.term {
		return false
	}
	if !n.IsFounded() {
		return n.now > n.granted+newsTerms*n.term
	}
	dead := n.view.count(n.isDead)
	hasNoQuorum := n.view.isMajority(dead) && dead > len(n.exitedIn(n.view.Members))
	return hasNoQuorum || n.hasGivenUp()
}

// strangers returns the seeds and contacts that are not in the view.
func (n *Node) strangers() (addrs []string) {
	for _, addr := range slices.Concat(n.seeds, n.contacts) {
		if addr != "" && addr != n.profile.Addr && !n.addrs[addr] {
			addrs = append(addrs, addr)
		}
	}
	slices.Sort(addrs)
	return slices.Compact(addrs)
}

// targets returns whom to greet: to find a cluster to join, a second cluster, or a later view.
func (n *Node) targets() (targets []Peer) {
	isServing := n.IsFounded() && n.isWorking()
	if n.known != nil && n.hasRecent(n.workingAt) {
		v := n.known.Last()
		return []Peer{v.Member(v.Leader).peer(), v.Members[n.rand.IntN(len(v.Members))].peer()}
	}
	for _, addr := range n.strangers() {
		if !isServing || n.leads() || slices.Contains(n.seeds, addr) {
			targets = append(targets, Peer{Addr: addr})
		}
	}
	if isServing {
		return targets
	}
	for _, m := range n.Watched() {
		if !slices.Contains(targets, Peer{Addr: m.Addr}) && (n.IsFounded() || !n.view.Has(m.ID)) {
			targets = append(targets, m.peer())
		}
	}
	return targets
}

func (n *Node) standing() Standing {
	v := n.view
	return Standing{
		Cluster: v.Cluster, Number: v.Number, Born: v.Born, Size: len(v.Members), Leader: n.leaderPeer(),
		Established: n.isEstablished(),
		HasPast:     n.IsFounded() || n.former != nil,
		Working:     n.isWorking() && n.now < n.until,
		Stuck:       !n.isWorking() && n.now > max(n.granted, n.awake)+excludeTerms*n.term,
		Applying:    n.isApplying(),
	}
}

// outranks reports whether the processes of the other cluster should join this one.
func (s Standing) outranks(other Standing) bool {
	switch {
	case s.Applying || s.Cluster == other.Cluster:
		return false
	case other.Applying:
		return true
	case s.Established != other.Established:
		return s.Established
	case s.HasPast != other.HasPast: // a tentative cluster may have entries, and a new process has none
		return s.HasPast
	case s.Established && s.Stuck != other.Stuck:
		return other.Stuck
	case s.Established && s.Size != other.Size:
		return s.Size > other.Size
	}
	return cmp.Or(cmp.Compare(s.Born, other.Born), cmp.Compare(s.Cluster, other.Cluster)) < 0
}

func (n *Node) hello() *Hello {
	return &Hello{Standing: n.standing(), Knows: n.shared().Last().Tag, Exited: n.exitedIn(n.relevant())}
}

// greet asks a process for a Hello.
func (n *Node) greet(to Peer, hops int) {
	if hops <= maxHops && to.Addr != n.profile.Addr {
		h := n.hello()
		h.Asks, h.Hops = true, hops
		n.send(to, Message{Hello: h})
	}
}

// tell sends a Hello to a process that knows the view with a tag.
func (n *Node) tell(to Peer, knows uint64) { n.send(to, Message{Hello: n.helloFor(to.ID, knows)}) }

func (n *Node) helloFor(to ID, knows uint64) *Hello {
	h := n.hello()
	switch {
	case n.view.Has(to) || n.isEstablished():
		h.Log, h.Progress = n.history.log(knows), n.progressForPeer()
	case n.known != nil:
		h.Log = n.known.log(knows)
	}
	return h
}

func (n *Node) onHello(from Peer, h *Hello) {
	if n.answered == nil {
		n.answered = make(map[string]Time)
	}
	n.answered[from.Addr] = n.now
	isIgnored := n.isDead(from.ID) || (n.profile.omits(from.Addr) && !n.view.Has(from.ID))
	if h.Log != nil && !isIgnored {
		n.onLog(from, h)
	}
	if !isIgnored {
		for _, id := range h.Exited {
			n.bury(id)
		}
		n.onStanding(from, h)
	}
	if !h.Asks {
		return
	}
	answer := n.helloFor(from.ID, h.Knows)
	answer.Answers, answer.Hops = true, h.Hops
	n.send(from, Message{Hello: answer})
	mine := n.standing()
	if n.leads() && mine.Working && mine.outranks(h.Standing) && !n.addrs[from.Addr] && !n.view.omits(from.Addr) {
		n.send(from, Message{Invite: &mine})
	}
}

// onLog acts on the views that another process has sent.
func (n *Node) onLog(from Peer, h *Hello) {
	views := n.history.decode(h.Log)
	if views == nil {
		views = n.shared().decode(h.Log)
	}
	if views == nil {
		n.greet(from, h.Hops+1)
		return
	}
	last := views.Last()
	isSameCluster := last.Cluster == n.view.Cluster || (h.Standing.Established && n.view.Has(from.ID))
	switch at := views.index(n.view.Tag); {
	case at >= 0:
		n.advance(views[at+1:])
	case n.history.index(last.Tag) >= 0: // the sender is behind
		return
	case n.isApplying() && last.Has(n.self):
		n.restart(views)
	case isSameCluster && last.Number >= n.view.Number:
		n.renew() // it was excluded so long ago that the views between are forgotten
	}
	switch {
	case n.view.Tag == last.Tag:
		n.learnFromPeer(h.Progress)
	case h.Standing.Established && !n.isEstablished():
		n.rememberIfNewer(views, h.Standing)
	}
}

func (n *Node) rememberIfNewer(views History, theirs Standing) {
	last := views.Last()
	isNewer := n.known == nil
	if !isNewer {
		known := n.known.Last()
		isNewer = theirs.Working || !n.hasRecent(n.workingAt)
		if known.Cluster == last.Cluster {
			isNewer = last.Number >= known.Number
		}
	}
	if isNewer {
		n.known = views
	}
}

// onStanding compares the cluster of another process with this one's.
func (n *Node) onStanding(from Peer, h *Hello) {
	theirs := h.Standing
	if theirs.Cluster == n.view.Cluster || n.view.Has(from.ID) {
		if theirs.Number > n.view.Number && h.Log == nil {
			n.greet(from, h.Hops+1)
		}
		return
	}
	if n.isInvitationVoid(from.ID, theirs) {
		n.renew()
	}
	// A late Hello from a member that has died since is of another cluster if it was half of the
	// view.
	isBehind := n.history.index(h.Knows) >= 0
	if n.isEstablished() && theirs.Working && !isBehind && theirs.outranks(n.standing()) {
		n.renew()
	}
	if theirs.Established && !n.isEstablished() {
		n.retract()
		n.establishedAt = n.now
		if theirs.Working {
			n.workingAt = n.now
		}
		n.departed = n.departed || (n.leaving && from.ID == theirs.Leader.ID)
	}
	wasInvited := h.Answers && from.ID == theirs.Leader.ID // if the leader wants this process
	if !n.isEstablished() && !wasInvited && theirs.outranks(n.standingIfFree()) {
		n.greet(theirs.Leader, h.Hops+1)
	}
}

// isInvitationVoid reports whether a process is the leader that this one has applied to, and has
// given up its cluster. If two invitations cross, each process would otherwise wait for the other.
func (n *Node) isInvitationVoid(id ID, theirs Standing) bool {
	leader := n.applied.to.Leader.ID
	return n.isApplying() && id.Process == leader.Process && (theirs.Applying || id.Run > leader.Run)
}

// standingIfFree returns the standing that another cluster must outrank to win this process.
func (n *Node) standingIfFree() Standing {
	if n.isApplying() {
		return n.applied.to
	}
	return n.standing()
}

func (n *Node) onInvite(from Peer, theirs Standing) {
	isRepeated := n.isApplying() && n.applied.to.Cluster == theirs.Cluster
	isWanted := isRepeated || theirs.outranks(n.standingIfFree())
	if !isWanted || n.leaving || n.isEstablished() || n.profile.omits(from.Addr) {
		return
	}
	// One identity must never be in two clusters, which could both admit it.
	if !isRepeated && (n.isApplying() || n.isUsed || len(n.view.Members) > 1) {
		n.renew()
	}
	n.applied = application{theirs, n.now}
	n.send(from, Message{Join: &Join{Cluster: theirs.Cluster, Profile: n.profile, Wrote: n.wrote.olderBy(n.now)}})
}
