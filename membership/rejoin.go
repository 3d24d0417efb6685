package membership

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/rs/zerolog"
)

const (
	// The first attempt to rejoin follows minRejoinPause after a seed or failed member was added.
	// Each further pause is half as long again, up to maxRejoinPause. Jitter keeps members from
	// acting in step.
	minRejoinPause = time.Second
	maxRejoinPause = 4 * time.Second

	// An attempt contacts this many seeds and failed members. One that answers is enough: it knows
	// all others on its side of a partition. Half of the failed members are those that failed last,
	// because the other side of a partition fails all at once. Without that, few of them would be
	// picked if many others are dead.
	seedsPerAttempt  = 16
	failedPerAttempt = 8

	// All members know the same failed ones, so only about rejoinersPerAttempt of them contact
	// these at a time. A member that was only slow would otherwise get a push-pull from each other
	// member, and be taken for dead again.
	rejoinersPerAttempt = 8

	// rejoinTimeout limits an attempt, in case a DNS server does not answer.
	rejoinTimeout = 10 * time.Second
)

// rejoinLoop looks for members that gossip cannot find, until Close: seeds that did not answer yet,
// members that are back at their address, and the other side of a partition.
func (c *Cluster) rejoinLoop() {
	pause := minRejoinPause
	timer := time.NewTimer(jitter(pause))
	defer timer.Stop()
	for {
		select {
		case <-c.ctx.Done():
			return
		case <-c.addressBook.wake:
			if pause > minRejoinPause { // otherwise an attempt is due soon anyway
				pause = minRejoinPause
				timer.Reset(jitter(pause))
			}
		case <-timer.C:
			c.rejoinOnce()
			pause = min(pause*3/2, maxRejoinPause)
			timer.Reset(jitter(pause))
		}
	}
}

func (c *Cluster) rejoinOnce() {
	ctx, cancel := context.WithTimeout(c.ctx, rejoinTimeout)
	defer cancel()
	seeds, failed := c.addressBook.sampleSeeds(seedsPerAttempt), c.sampleFailed()
	if rand.N(c.table.size()) >= rejoinersPerAttempt {
		seeds, failed = slices.DeleteFunc(seeds, c.addressBook.hasFailed), nil
	}
	fromSeeds := c.forEach(len(seeds), func(i int) error { return c.joinSeed(ctx, seeds[i]) })
	fromFailed := c.pushPull(ctx, knownMember, failed...)
	if c.awaitPushPulls(fromSeeds, len(seeds)) {
		newFirstContact(c).logFailure(ctx)
	}
	c.awaitPushPulls(fromFailed, len(failed))
}

// awaitPushPulls waits for n results, logs errors, and reports whether a member has answered. Later
// attempts include members that were not reached.
func (c *Cluster) awaitPushPulls(results <-chan error, n int) (answered bool) {
	for range n {
		switch err := <-results; {
		case err == nil:
			answered = true
		case !errors.Is(err, errSelf):
			const text = "failed to contact a seed or member; retrying"
			c.log.line(zerolog.DebugLevel, text, manyLines, func(e *zerolog.Event) { e.Err(printableError(err)).Msg(text) })
		}
	}
	return answered
}

// sampleFailed returns addresses of failed members at which no member gossips now.
func (c *Cluster) sampleFailed() []netip.AddrPort {
	failed, _ := c.unknownAddrs(c.addressBook.failedAddrs(time.Now()))
	shuffle(failed[min(failedPerAttempt/2, len(failed)):]) // those that failed last stay first
	failed = slices.DeleteFunc(failed[:min(failedPerAttempt, len(failed))], c.isOwnAddr)
	if len(failed) > 1 && c.lag.IsHigh() { // push-pulls are the costliest messages
		return []netip.AddrPort{failed[rand.N(len(failed))]}
	}
	return failed
}

func shuffle[T any](s []T) { rand.Shuffle(len(s), func(i, j int) { s[i], s[j] = s[j], s[i] }) }

// jitter returns a random duration from 3/4 d to 5/4 d.
func jitter(d time.Duration) time.Duration {
	return d*3/4 + rand.N(d/2)
}

const (
	// MaxSeeds is how many seeds a Cluster remembers.
	MaxSeeds = 1024

	// An addressBook forgets a failed member after failedMemberTTL, or when more than
	// maxFailedMembers have failed later.
	failedMemberTTL  = 24 * time.Hour
	maxFailedMembers = 1024
)

// addressBook remembers where there are, or may be, members to rejoin: seeds and failed members.
type addressBook struct {
	// wake has an element after a seed or a failed member was added.
	wake chan struct{}

	// seedIsAsAdvertised is set once a seed has answered at an address that a member advertises.
	seedIsAsAdvertised atomic.Bool

	mu       sync.Mutex // guards the fields below
	seeds    []seed
	resolved map[seed][]netip.AddrPort // last addresses of each seed, without this member's
	failed   map[string]failedMember   // by name

	// See joinState for these.
	attempts    map[seed]seedAttempt
	invalid     error
	firstJoinAt time.Time
	rejectedAt  time.Time // when a seed last rejected this member
	isOwnSeed   bool
	noCluster   *Isolation
	company     company
}

// failedMember is a member that this one takes for dead. It may be alive on the other side of a
// partition.
type failedMember struct {
	name     string
	addr     netip.AddrPort
	failedAt time.Time
}

func newAddressBook() *addressBook {
	return &addressBook{
		wake: make(chan struct{}, 1), resolved: make(map[seed][]netip.AddrPort),
		failed: make(map[string]failedMember), attempts: make(map[seed]seedAttempt),
	}
}

// addSeeds adds all seeds, or none if that would be too many. invalid says why further ones cannot
// be used, and may be nil.
func (b *addressBook) addSeeds(seeds []seed, invalid error) error {
	b.mu.Lock()
	defer b.mu.Unlock()
	if len(b.seeds) == 0 {
		b.firstJoinAt = time.Now()
	}
	all := b.seeds
	for _, s := range seeds {
		if !slices.Contains(all, s) {
			all = append(all, s)
		}
	}
	if len(all) > MaxSeeds {
		b.invalid = fmt.Errorf("too many seeds: got %d, the limit is %d", len(all), MaxSeeds)
		return b.invalid
	}
	b.seeds, b.invalid = all, cmp.Or(b.invalid, invalid)
	signal(b.wake)
	return nil
}

// sampleSeeds returns up to n random seeds.
func (b *addressBook) sampleSeeds(n int) []seed {
	b.mu.Lock()
	defer b.mu.Unlock()
	seeds := slices.Clone(b.seeds)
	shuffle(seeds)
	return seeds[:min(n, len(seeds))]
}

// setResolved records the addresses of a seed. The caller must not modify them afterwards.
func (b *addressBook) setResolved(s seed, addrs []netip.AddrPort) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.resolved[s] = addrs
}

// hasFailed reports whether a seed stood for failed members alone when it was last resolved.
func (b *addressBook) hasFailed(s seed) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	others := slices.Clone(b.resolved[s])
	for _, m := range b.failed {
		others = slices.DeleteFunc(others, func(addr netip.AddrPort) bool { return addr == m.addr })
	}
	return len(others) == 0 && len(b.resolved[s]) > 0
}

// seedAddrs returns the known addresses of the seeds. given reports whether there are seeds.
func (b *addressBook) seedAddrs() (addrs []netip.AddrPort, given bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, s := range b.seeds {
		addrs = append(addrs, b.resolved[s]...)
	}
	return addrs, len(b.seeds) > 0
}

// update adds members that have failed, and removes those that are back or have left.
func (b *addressBook) update(diff []change, now time.Time) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.noteCompanyLocked(diff)
	for _, ch := range diff {
		if ch.kind != memberFailed {
			delete(b.failed, ch.member.Name)
			continue
		}
		if len(b.failed) >= maxFailedMembers {
			delete(b.failed, slices.MaxFunc(slices.Collect(maps.Values(b.failed)), latestFirst).name)
		}
		b.failed[ch.member.Name] = failedMember{ch.member.Name, ch.member.addr(), now}
		signal(b.wake)
	}
}

func latestFirst(a, b failedMember) int { return b.failedAt.Compare(a.failedAt) }

// failedAddrs returns the addresses of the failed members, latest first. It forgets those that
// failed more than failedMemberTTL before now.
func (b *addressBook) failedAddrs(now time.Time) []netip.AddrPort {
	b.mu.Lock()
	defer b.mu.Unlock()
	maps.DeleteFunc(b.failed, func(_ string, m failedMember) bool { return now.Sub(m.failedAt) > failedMemberTTL })
	addrs := make([]netip.AddrPort, 0, len(b.failed))
	for _, m := range slices.SortedFunc(maps.Values(b.failed), latestFirst) {
		addrs = append(addrs, m.addr)
	}
	return addrs
}
