package membership

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"time"

	"github.com/rs/zerolog"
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
// to a second for them to acknowledge c, which usually takes a few round trips.
//
// A seed is a host:port or IP:port; the port defaults to [DefaultPort]. Each argument may list any
// number of seeds, separated by commas, semicolons or white space. DNS names are resolved on each
// attempt, and all of their addresses are tried, without waiting for an IP family whose lookup is
// slow. Seeds that refer to this member are ignored, and if there are no others, Join returns nil.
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
// is closed. [Cluster.Isolation] has the result of the retries. If a seed cannot be parsed, Join
// uses the valid ones, and returns an error even if one of them has answered.
//
// Other errors are [ErrClosed], ctx's error, the reason why no seed was reached, such as
// [ErrSpeaksHTTP], and a [*NameTakenError] if another live member has this member's name. Join also
// fails if the only other member has the address that this one advertises, or if a seed answers but
// no cluster forms because nobody answers at the advertised addresses: see [Config.AdvertisePort].
func (c *Cluster) Join(ctx context.Context, seeds ...string) error {
	return callError("join the cluster", c.join(ctx, seeds))
}

// JoinOnce is like [Cluster.Join], but its addresses do not become seeds: they are not tried again,
// and do not count for [Config.OnSeeds]. Each must be an IP address with a port. Use it with your
// own discovery, if members get new addresses all the time.
func (c *Cluster) JoinOnce(ctx context.Context, addrs ...string) error {
	return callError("join the cluster", c.joinBy(ctx, len(addrs), func(ctx context.Context, i int) error {
		addr, err := netip.ParseAddrPort(addrs[i])
		switch {
		case err != nil:
			return fmt.Errorf("invalid address %q: must be an IP address with a port", addrs[i])
		case c.isOwnAddr(addr):
			return errSelf
		}
		return c.joinAddrs(ctx, []netip.AddrPort{addr})
	}))
}

func (c *Cluster) join(ctx context.Context, lists []string) error {
	if c.ctx.Err() != nil {
		return ErrClosed
	}
	seeds, invalid := parseSeeds(lists...)
	if err := c.addressBook.addSeeds(seeds, invalid); err != nil {
		c.listSeeds(ctx, nil, []string{err.Error()}) // together they count as one invalid seed
		return err
	}
	c.listSeeds(ctx, seeds, invalidSeeds(lists))
	err := c.joinBy(ctx, len(seeds), func(ctx context.Context, i int) error { return c.joinSeed(ctx, seeds[i]) })
	if err != nil && invalid != nil {
		return fmt.Errorf("%w; %w", invalid, err)
	}
	return cmp.Or(err, invalid)
}

// joinBy makes some attempts at once, and completes the join after the first that succeeds.
func (c *Cluster) joinBy(ctx context.Context, count int, attempt func(context.Context, int) error) error {
	ctx, cancel := c.untilClosed(ctx)
	defer cancel()
	results := c.forEach(count, func(i int) error { return attempt(ctx, i) })
	if err := firstSuccess(ctx, results, count); err != nil {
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
	c.awaitFollowers(ctx)
	if found, ok := c.aloneAtTakenAddr(); ok {
		return found.asError()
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
	case <-c.table.settled():
	case <-time.After(limit):
	case <-ctx.Done():
	}
}

// joinSeed returns nil once it has reached a member at an address of s. It may still be trying
// other addresses then. It records the result for Isolation.
func (c *Cluster) joinSeed(ctx context.Context, s seed) error {
	attempt := c.trySeed(ctx, s)
	recorded := attempt
	if errors.Is(attempt.err, context.DeadlineExceeded) && !isAnswer(attempt.err) {
		recorded.err = fmt.Errorf("seed %s: %w", s, attempt.err)
	}
	// An attempt that was canceled says nothing about its seed.
	if attempt.err == nil || !errors.Is(context.Cause(ctx), context.Canceled) {
		c.addressBook.noteAttempt(s, recorded)
	}
	return attempt.err
}

// trySeed looks up s, and tries its addresses. The resolver returns nothing until it has the
// answers for both IP families, and some firewalls drop the queries for one. So if the lookup is
// slow, each family is also tried alone.
func (c *Cluster) trySeed(ctx context.Context, s seed) seedAttempt {
	both, lookedUp := c.startAttempt(ctx, s, bothFamilies)
	select {
	case <-lookedUp:
		return <-both
	case <-time.After(bothFamiliesWait):
	}
	own, _ := c.startAttempt(ctx, s, onlyIPv4)
	other, _ := c.startAttempt(ctx, s, onlyIPv6)
	if !c.transport.Advertised().Addr().Is4() {
		own, other = other, own
	}
	var failed seedAttempt
	for both != nil || own != nil {
		var attempt seedAttempt
		select {
		case attempt = <-both:
			if attempt.isResolved {
				return attempt
			}
			both = nil
		case attempt = <-own:
			own = nil
		case attempt = <-other:
			if attempt.err != nil {
				continue // running members may refuse connections in a family that they do not use
			}
		}
		if attempt.err == nil {
			return attempt
		}
		if !failed.isResolved {
			failed = attempt
		}
	}
	return failed
}

// startAttempt tries the addresses of s in a family. lookedUp is closed when their lookup has
// ended. The result need not be received.
func (c *Cluster) startAttempt(ctx context.Context, s seed, f family) (_ <-chan seedAttempt, lookedUp <-chan struct{}) {
	result, ended := make(chan seedAttempt, 1), make(chan struct{})
	err := c.spawn(func() {
		found, err := s.resolve(ctx, f)
		close(ended)
		if err != nil {
			result <- seedAttempt{err: err}
			return
		}
		attempt := c.tryAddrs(ctx, s, found)
		attempt.isResolved = true
		result <- attempt
	})
	if err != nil {
		close(ended)
		result <- seedAttempt{err: err}
	}
	return result, ended
}

func (c *Cluster) tryAddrs(ctx context.Context, s seed, found seedAddrs) seedAttempt {
	if found.targetErr != nil && ctx.Err() == nil {
		c.log.once("targets "+s.String(), logEvent{
			level: zerolog.WarnLevel, text: "cannot resolve some SRV targets of a seed; using the remaining targets", err: found.targetErr,
			fields: func(e *zerolog.Event) { e.Stringer("seed", s) },
		})
	}
	addrs, err := found.choose(ctx, c)
	if err != nil {
		return seedAttempt{err: err}
	}
	addrs = s.sampleAddrs(addrs, c.log)
	others, err := c.otherAddrs(ctx, addrs)
	if err != nil {
		return seedAttempt{err: err}
	}
	c.addressBook.setResolved(s, others)
	if len(others) == 0 {
		return seedAttempt{err: cmp.Or(found.targetErr, errSelf), hasSelf: true}
	}
	err = c.joinAddrs(ctx, others)
	if errors.Is(err, errRefused) {
		err = cmp.Or(found.targetErr, err) // a member may run at the target that is unknown
	}
	return seedAttempt{err: err, hasSelf: len(others) < len(addrs) || errors.Is(err, errSelf)}
}

// joinAddrs is joinSeed for the addresses of a seed, without those of this member.
func (c *Cluster) joinAddrs(ctx context.Context, others []netip.AddrPort) error {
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
var errSelf = errors.New("cannot join through the seed: its address is this member's own")

// otherAddrs is withoutOwnAddrs, but does not rely on the advertised address before that was
// checked. If it was copied from the seed's settings, this member would otherwise serve alone.
func (c *Cluster) otherAddrs(ctx context.Context, addrs []netip.AddrPort) ([]netip.AddrPort, error) {
	others, advertised := c.withoutOwnAddrs(addrs), c.transport.Advertised()
	if advertised == c.transport.Bound() || !slices.Contains(addrs, advertised) {
		return others, nil
	}
	if c.isAlone() { // the seed may have been down during the last check; the next attempt will know
		c.ownAddr.checkAgainIfSilent()
	}
	if len(others) > 0 {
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
	var failed attemptsError
	for range n {
		select {
		case err := <-results:
			if err == nil {
				return nil
			}
			if !errors.Is(err, errSelf) {
				failed = failed.with(err)
			}
		case <-ctx.Done():
			cause := context.Cause(ctx)
			switch {
			case errors.Is(cause, ErrClosed):
				return cause
			case isAnswer(failed.example):
				return fmt.Errorf("%w; no response from the other addresses: %w", failed.example, cause)
			case errors.Is(cause, context.DeadlineExceeded):
				return fmt.Errorf("timed out waiting for a response: %w", cause)
			}
			return cause
		}
	}
	if failed.count > 1 {
		return failed
	}
	return failed.example
}
