package membership

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/rs/zerolog"

	"github.com/p2pcache/p2pcache/membership/internal/filter"
	"github.com/p2pcache/p2pcache/membership/internal/gossipnet"
)

const (
	// maxPushPulls limits the push-pulls with other members that are under way at a time.
	maxPushPulls = 16

	// Join waits up to maxAckWait until the others have acknowledged this member. If they know
	// another member by its name, usually its previous run, they must first detect that one's
	// failure. That takes too long, so Join then waits only for maxConflictWait.
	maxAckWait      = time.Second
	maxConflictWait = 200 * time.Millisecond
)

// Join contacts the seeds, and returns nil as soon as one member has answered. The snapshot then
// contains the members that this one knew, unless ctx expired in the meantime. Join also waits up
// to a second for them to acknowledge c, which usually suffices: see [Standing].
//
// A seed is a host:port or IP:port; the port defaults to [DefaultPort]. DNS names are resolved on
// each attempt, and all of their addresses are tried. Seeds that refer to this member are ignored,
// and if there are no others, Join returns nil.
//
// A name may also have SRV records, which give each member its own port:
//
//	_gossip._tcp.example.com   SRV and address records
//	cache.service.consul       the same, for a name with the label "service" or "query"
//	cache.example.com          SRV records only if the name has no address
//	dnssrv+cache.example.com   only SRV records; dnssrvnoa+ means the same
//	dns+cache.service.consul   only address records
//
// A port after the first and the fourth form replaces those of the records. With a port, the other
// forms use only address records.
//
// Even if Join fails, c remembers the seeds, and keeps retrying those that are not members until it
// is closed. The exception is a seed that cannot be parsed: Join then returns an error and
// remembers none of them.
//
// Other errors are [ErrClosed], ctx's error, the reason why no seed was reached, such as
// [ErrSpeaksHTTP], and a [*NameTakenError] if another live member has this member's name. Join also
// fails if the only other member has the address that this one advertises, or if a seed answers but
// no cluster forms because nobody answers at the advertised addresses: see [Config.AdvertisePort].
func (c *Cluster) Join(ctx context.Context, seeds ...string) error {
	return callError("join", c.join(ctx, seeds))
}

func (c *Cluster) join(ctx context.Context, texts []string) error {
	seeds, err := parseSeeds(texts)
	if err != nil {
		return err
	}
	if c.ctx.Err() != nil {
		return ErrClosed
	}
	if err := c.addressBook.addSeeds(seeds); err != nil {
		return err
	}
	ctx, cancel := c.untilClosed(ctx)
	defer cancel()
	results := c.forEach(len(seeds), func(i int) error { return c.joinSeed(ctx, seeds[i]) })
	if err := firstSuccess(ctx, results, len(seeds)); err != nil {
		return err
	}
	// If ctx has ended, a seed has answered all the same.
	if err := c.flush(ctx); errors.Is(err, ErrClosed) {
		return err
	}
	if err := c.checkName(ctx); err != nil {
		return err
	}
	contact := newFirstContact(c)
	c.awaitSettled(ctx)
	if err := c.checkNotAloneAtTakenAddr(); err != nil {
		return err
	}
	return contact.check(ctx)
}

// untilClosed returns a copy of ctx that also ends at Close, with ErrClosed as its cause.
func (c *Cluster) untilClosed(ctx context.Context) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithCancelCause(ctx)
	stop := context.AfterFunc(c.ctx, func() { cancel(ErrClosed) })
	return ctx, func() { stop(); cancel(nil) }
}

// awaitSettled waits a moment until the others have acknowledged this member.
func (c *Cluster) awaitSettled(ctx context.Context) {
	limit := maxAckWait
	if _, contested, _ := c.table.nameConflict(); contested {
		limit = maxConflictWait
	}
	select {
	case <-c.Settled():
	case <-time.After(limit):
	case <-ctx.Done():
	}
}

// joinSeed returns nil once it has reached a member at an address of s. It may still be trying
// other addresses then.
func (c *Cluster) joinSeed(ctx context.Context, s seed) error {
	found, err := s.resolve(ctx)
	if err != nil {
		return err
	}
	if found.targetErr != nil && ctx.Err() == nil {
		c.log.once("targets "+s.String(), logEvent{
			level: zerolog.WarnLevel, text: "cannot resolve some SRV targets of a seed; using the others", err: found.targetErr,
			fields: func(e *zerolog.Event) { e.Stringer("seed", s) },
		})
	}
	addrs, err := found.choose(ctx, c)
	if err != nil {
		return err
	}
	others, err := c.otherAddrs(ctx, s.sampleAddrs(addrs, c.log))
	if err != nil {
		return err
	}
	c.addressBook.setResolved(s, others)
	if len(others) == 0 {
		return cmp.Or(found.targetErr, errSelf)
	}
	unknown, known := c.unknownAddrs(others)
	results := c.forEach(len(unknown), func(i int) error { return contactSeed(ctx, c, unknown[i]) })
	if known {
		return nil
	}
	if err := firstSuccess(ctx, results, len(unknown)); err != nil {
		return err
	}
	if !hasAnswerOfOther(c) {
		return errSelf
	}
	return nil
}

// errSelf says that a seed stands for this member alone.
var errSelf = errors.New("the seed is this member")

// otherAddrs is withoutOwnAddrs, but does not rely on the advertised address before that was
// checked. If it was copied from the seed's settings, this member would otherwise serve alone.
func (c *Cluster) otherAddrs(ctx context.Context, addrs []netip.AddrPort) ([]netip.AddrPort, error) {
	others, advertised := c.withoutOwnAddrs(addrs), c.transport.Advertised()
	if len(others) > 0 || advertised == c.transport.Bound() || !slices.Contains(addrs, advertised) {
		return others, nil
	}
	if _, err := c.ownAddr.await(ctx); err != nil {
		return nil, err
	}
	return c.withoutOwnAddrs(addrs), nil
}

// withoutOwnAddrs returns those addresses of a seed that do not lead to this member. A name such as
// localhost often has an IPv4 and an IPv6 address. If one of them is this member's, the other one
// is ignored too, because this member need not listen there.
func (c *Cluster) withoutOwnAddrs(addrs []netip.AddrPort) []netip.AddrPort {
	others := slices.DeleteFunc(slices.Clone(addrs), c.isOwnAddr)
	if len(others) == len(addrs) {
		return others
	}
	return slices.DeleteFunc(others, func(a netip.AddrPort) bool {
		return a.Addr().Is4() != c.transport.Bound().Addr().Is4() && isLocalIP(a.Addr())
	})
}

// unknownAddrs returns those of addrs at which no member gossips. known reports whether one
// gossips at any. Neither this member nor one off the ring counts: its address may be another's.
func (c *Cluster) unknownAddrs(addrs []netip.AddrPort) (unknown []netip.AddrPort, known bool) {
	isMember := make(map[string]bool) // by address, for all addresses seen so far
	self := c.Self().Name
	for _, m := range c.Snapshot().Members {
		if m.onRing() && m.Name != self {
			isMember[m.GossipAddr] = true
		}
	}
	for _, addr := range addrs {
		member, seen := isMember[addr.String()]
		known = known || member
		if !seen {
			isMember[addr.String()] = false
			unknown = append(unknown, addr)
		}
	}
	return unknown, known
}

// pushPull exchanges the full state with the member at each of addrs. The channel receives a result
// for each. Exchanges that have not begun when ctx ends are skipped.
//
// name is knownMember, thisMember or anyMember. With anyMember, the members may be of another
// cluster, which then merges with this one.
func (c *Cluster) pushPull(ctx context.Context, name string, addrs ...netip.AddrPort) <-chan error {
	return c.forEach(len(addrs), func(i int) error {
		select {
		case c.pushPullSlots <- struct{}{}:
			defer func() { <-c.pushPullSlots }()
		case <-ctx.Done():
			return context.Cause(ctx)
		}
		_, err := c.list.Join([]string{name + "/" + addrs[i].String()})
		return explainJoinError(ctx, c.cfg.Network, addrs[i], err)
	})
}

// forEach calls f with 0 to n-1 concurrently, in goroutines that Close waits for. The channel has
// room for all results, so they need not be received.
func (c *Cluster) forEach(n int, f func(int) error) <-chan error {
	results := make(chan error, n)
	for i := range n {
		if err := c.spawn(func() { results <- f(i) }); err != nil {
			results <- err
		}
	}
	return results
}

// firstSuccess returns nil once one of n results is nil, or if all of them are errSelf. Otherwise
// it returns an error when all have arrived or ctx has ended.
func firstSuccess(ctx context.Context, results <-chan error, n int) error {
	var first error
	failed := 0
	for range n {
		select {
		case err := <-results:
			if err == nil {
				return nil
			}
			if errors.Is(err, ErrSpeaksHTTP) { // prefer this one: a retry does not help
				first = err
			}
			if !errors.Is(err, errSelf) {
				first = cmp.Or(first, err)
				failed++
			}
		case <-ctx.Done():
			if cause := context.Cause(ctx); !errors.Is(first, ErrSpeaksHTTP) || errors.Is(cause, ErrClosed) {
				return cause
			}
			return fmt.Errorf("%w; %w", first, context.Cause(ctx))
		}
	}
	if failed > 1 {
		return fmt.Errorf("none of %d addresses answered, for example: %w", failed, first)
	}
	return first
}

// ErrSpeaksHTTP is wrapped in the error from [Cluster.Join] if a seed's address belongs to an HTTP
// server instead of a gossip port.
var ErrSpeaksHTTP = gossipnet.ErrSpeaksHTTP

// errHungUp says that a server has closed a stream without an answer, as members do if they refuse
// it.
var errHungUp = errors.New("it closed the connection")

// explainJoinError returns an error that wraps ErrSpeaksHTTP, gossipnet.ErrOtherCluster or
// errHungUp if that is the cause of err, and otherwise the printable text of err. It has to compare
// texts, because memberlist does not wrap errors.
func explainJoinError(ctx context.Context, network Network, addr netip.AddrPort, err error) error {
	if err == nil {
		return nil
	}
	if list, ok := err.(interface{ WrappedErrors() []error }); ok && len(list.WrappedErrors()) > 0 {
		err = list.WrappedErrors()[0] // memberlist joins the errors of all addresses
	}
	err = printableError(err)
	hungUp := slices.ContainsFunc([]string{io.EOF.Error(), "connection reset", "broken pipe"}, func(text string) bool {
		return strings.Contains(err.Error(), text)
	})
	if strings.Contains(err.Error(), ErrSpeaksHTTP.Error()) || (hungUp && speaksHTTP(ctx, network, addr)) {
		return fmt.Errorf("%s: %w", addr, ErrSpeaksHTTP)
	}
	if strings.Contains(err.Error(), gossipnet.ErrOtherCluster.Error()) {
		return fmt.Errorf("%s: %w", addr, gossipnet.ErrOtherCluster)
	}
	if hungUp {
		return fmt.Errorf("%w: %w", err, errHungUp)
	}
	return err
}

// httpProbeTimeout limits speaksHTTP.
const httpProbeTimeout = time.Second

// speaksHTTP sends an HTTP request to addr. It is for a port that hangs up on gossip. An HTTPS
// server does that, and answers even plain HTTP; a member that refuses this one does it too.
func speaksHTTP(ctx context.Context, network Network, addr netip.AddrPort) bool {
	ctx, cancel := context.WithTimeout(ctx, httpProbeTimeout)
	defer cancel()
	conn, err := network.Dial(ctx, addr)
	if err != nil {
		return false
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	if _, err := io.WriteString(conn, "HEAD / HTTP/1.0\r\n\r\n"); err != nil {
		return false
	}
	var first [1]byte
	_, err = io.ReadFull(conn, first[:])
	return err == nil && filter.IsHTTP(first[0])
}

// httpLineEnd is added to the state that a joining member sends. An HTTP server answers garbage
// only after the end of a line, and its answer shows that it is one. Members ignore it, because it
// is an unknown field of a News message.
const httpLineEnd = "\x7a\x04\r\n\r\n" // field 15 with four bytes
