package membership

import (
	"errors"
	"fmt"
	"net"
	"time"

	"github.com/p2pcache/p2pcache/internal/seedfault"
)

// seedGrace is how long after the first Join a seed may still be starting, or be missing from DNS.
const seedGrace = 30 * time.Second

// Isolation says why a member is not on the ring of its cluster, and what to do about it.
type Isolation struct {
	// Unreachable is set if this member has found the others, but they cannot connect to it.
	// Otherwise it has not joined them, or has lost them.
	Unreachable bool

	// Critical is false if the cause may be harmless, such as seeds that have not started yet, or
	// if the member can still send its requests to the others.
	Critical bool

	// Cause and Remedy are human-readable text that may change between releases.
	Cause, Remedy string
}

func (i Isolation) asError() error { return errors.New(i.Cause + "; " + i.Remedy) }

// Isolation reports whether this member is cut off from its cluster. That is not so during an
// ordinary join, after [Cluster.Drain], or if the member is alone and has no seed but itself. It is
// fast, and does not use the network.
func (c *Cluster) Isolation() (_ Isolation, isolated bool) {
	if c.ctx.Err() != nil || c.table.isLeaving() {
		return Isolation{}, false
	}
	if claimant, _, taken := c.table.nameConflict(); taken {
		return nameTaken(c.Self(), claimant), true
	}
	if found, ok := c.aloneAtTakenAddr(); ok {
		return found, true
	}
	isAlone := c.isAlone()
	if unreached := c.unreached.Load(); unreached != nil && c.table.size() > 1 {
		found := *unreached
		found.Critical = isAlone // then it cannot use the others either
		return found, true
	}
	if !isAlone {
		return Isolation{}, false
	}
	return c.addressBook.joinState().isolation()
}

// IsRejected reports whether a seed has rejected this member, for example for its key or its label:
// at its last attempt to join, or within 30 s. So one attempt that times out changes nothing.
func (c *Cluster) IsRejected() bool {
	s := c.addressBook.joinState()
	return isRejection(s.err) || time.Since(s.rejectedAt) < seedGrace
}

func nameTaken(self, claimant Member) Isolation {
	remedy := "give each member a unique name, or stop the other member"
	if claimant.GossipAddr == self.GossipAddr { // its settings are a copy of the other's
		remedy = "give each member a unique name and advertised address"
	}
	return Isolation{
		Critical: true,
		Cause: fmt.Sprintf("cannot join the cluster: member name %q is already in use by a live member at %s, so this member owns no keys",
			claimant.Name, claimant.GossipAddr),
		Remedy: remedy,
	}
}

// seedAttempt is the result of the last attempt to join through a seed.
type seedAttempt struct {
	err        error // nil if another member has answered, or errSelf
	isResolved bool  // the lookup has found an address
	hasSelf    bool  // one of the seed's addresses is this member
}

// joinState is what a member without others on the ring knows of its attempts to join.
type joinState struct {
	firstJoinAt time.Time
	rejectedAt  time.Time
	err         error      // the most telling error of the seeds, which may be an invalid one
	answered    bool       // another member has answered at a seed
	isOwnSeed   bool       // so this may be the first member of its cluster
	noCluster   *Isolation // see firstContact; may be nil
	company     company
}

// company says what has become of the other members on the ring, if there are none now.
type company uint8

const (
	neverMet company = iota
	lastLeft
	lastFailed
)

func (s joinState) isolation() (_ Isolation, isolated bool) {
	switch {
	case s.answered && s.noCluster != nil:
		return *s.noCluster, true
	case s.answered, s.err == nil:
		return Isolation{}, false
	}
	found := Isolation{
		Cause:  "cannot join the cluster: " + printable(s.err.Error(), maxLoggedError),
		Remedy: seedRemedy(s.err),
	}
	isStarting := time.Since(s.firstJoinAt) < seedGrace
	switch {
	case isRejection(s.err): // another member is running, so there are two clusters
		found.Critical = true
	case s.company == lastLeft: // the cluster was scaled down to this member
		return Isolation{}, false
	case s.company == lastFailed: // nobody can tell a crash of the others from a partition
		found.Cause = "lost contact with all other members: " + printable(s.err.Error(), maxLoggedError)
		found.Remedy = "restart the other members, or repair the network between them and this member"
	case s.isOwnSeed && isStarting && !errors.Is(s.err, seedfault.ErrMemberHTTP):
		return Isolation{}, false
	case s.isOwnSeed:
	default: // the name of a service appears in DNS only after its first member has started
		found.Critical = !isStarting || !isNotFound(s.err)
	}
	return found, true
}

func seedRemedy(err error) string {
	if _, ok := errors.AsType[*net.DNSError](err); ok {
		return "check the seed's host name and its DNS records"
	}
	switch {
	case errors.Is(err, errInvalidSeed):
		return "correct the list of seeds"
	case errors.Is(err, seedfault.ErrMemberHTTP):
		return "use the seed's gossip port instead of its HTTP port"
	case errors.Is(err, ErrSpeaksHTTP):
		return "check that the address is the seed's gossip port; if a proxy or sidecar answers there, check that the seed is running"
	case errors.Is(err, errOtherSecret):
		return "give all members the same secret; the seed logs the exact cause"
	case errors.Is(err, errOtherLabel):
		return "give all members the same cluster name; the seed logs the exact cause"
	}
	return "check that the seed is running, that the address is its gossip address, and that no firewall blocks it"
}

// noteAttempt records the result of an attempt to join through a seed.
func (b *addressBook) noteAttempt(s seed, attempt seedAttempt) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.attempts[s] = attempt
	b.isOwnSeed = b.isOwnSeed || attempt.hasSelf
	if isRejection(attempt.err) {
		b.rejectedAt = time.Now()
	}
}

// noteContact records why no cluster has formed although a seed has answered, or nil.
func (b *addressBook) noteContact(noCluster *Isolation) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.noCluster = noCluster
}

// noteCompanyLocked records how members have left the ring. A failure outweighs the graceful
// shutdowns that are noticed with it.
func (b *addressBook) noteCompanyLocked(diff []change) {
	now := neverMet
	for _, ch := range diff {
		switch {
		case ch.kind == memberFailed:
			now = lastFailed
		case ch.kind == memberLeft && ch.member.onRing():
			now = max(now, lastLeft)
		}
	}
	if now != neverMet {
		b.company, b.noCluster = now, nil
	}
}

func (b *addressBook) joinState() joinState {
	b.mu.Lock()
	defer b.mu.Unlock()
	state := joinState{
		firstJoinAt: b.firstJoinAt, rejectedAt: b.rejectedAt, err: b.invalid,
		isOwnSeed: b.isOwnSeed, noCluster: b.noCluster, company: b.company,
	}
	for _, s := range b.seeds {
		attempt, tried := b.attempts[s]
		switch {
		case !tried, errors.Is(attempt.err, errSelf):
		case attempt.err == nil:
			state.answered = true
		default:
			state.err = moreTelling(state.err, attempt.err)
		}
	}
	return state
}
