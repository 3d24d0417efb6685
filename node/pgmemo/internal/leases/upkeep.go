package leases

import (
	"context"
	"maps"
	"slices"
	"sync"
	"time"
)

// This file has a List's background work, which gets the member a lease and keeps writers from
// waiting for unreachable instances. Correctness does not depend on when it runs.

// problemAfter is for how long an instance may be unreachable before that is reported. Gossip needs
// a moment to spread the news of a new member.
const problemAfter = 2 * time.Second

func (l *List) signal() {
	select {
	case l.wake <- struct{}{}:
	default:
	}
}

func (l *List) run() {
	var renewedAt time.Time
	var probes sync.WaitGroup
	defer probes.Wait()
	isProbing := make(chan struct{}, 1)
	for l.pause() {
		if l.rests() {
			continue
		}
		if r, isDue := l.nextRenewal(renewedAt); isDue {
			renewedAt = time.Now()
			if !l.renew(l.life, r) {
				l.sleep(tendEvery)
			}
		}
		select {
		case isProbing <- struct{}{}: // a hung instance must not delay the renewals
			probes.Go(func() {
				l.probe()
				<-isProbing
			})
		default:
		}
	}
}

// pause waits until there may be work, and reports whether the List is still running.
func (l *List) pause() bool {
	l.mu.Lock()
	isActive := l.isEnlisted || len(l.renewalLocked().Unreachable) > 0
	l.mu.Unlock()
	var tick <-chan time.Time
	if isActive {
		tick = time.After(tendEvery)
	}
	select {
	case <-l.life.Done():
	case <-l.wake:
	case <-tick:
	}
	return l.life.Err() == nil
}

func (l *List) rests() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.isResting
}

func (l *List) sleep(d time.Duration) {
	select {
	case <-l.life.Done():
	case <-time.After(d):
	}
}

// observeLocked records the list of instances. Renewals and polls may deliver lists out of order.
func (l *List) observeLocked(instances []Instance) {
	now := time.Now()
	l.instances, l.observedAt = instances, now
	isObjectedTo := false
	for _, i := range instances {
		if _, isKnown := l.withdrawnAt[i.Term]; i.Lease == Withdrawn && !isKnown {
			l.withdrawnAt[i.Term] = now
		}
		isObjectedTo = isObjectedTo || l.isObjector(i)
	}
	switch {
	case !isObjectedTo:
		l.objectedAt = time.Time{}
	case l.objectedAt.IsZero():
		l.objectedAt = now
	}
	maps.DeleteFunc(l.withdrawnAt, func(_ string, at time.Time) bool { return now.Sub(at) > time.Minute })
	maps.DeleteFunc(l.contacts, func(id string, _ *contact) bool {
		_, isListed := l.findLocked(id)
		return !isListed
	})
}

func (l *List) isObjector(i Instance) bool {
	return slices.Contains(i.Unreachable, l.id) && i.isNewerThan(objectionAge)
}

func (l *List) noteContact(to Instance, err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.life.Err() != nil {
		return
	}
	c := l.contacts[to.ID]
	if c == nil {
		c = new(contact)
		l.contacts[to.ID] = c
	}
	if (c.err == nil) != (err == nil) {
		c.failedAt = time.Now()
		l.signal()
	}
	c.err = err
	if isProblem := c.isProblem(); isProblem && !c.isLogged {
		l.cfg.Log.Warn().Str("member", to.Member).Err(err).Str("remedy", l.Remedy()).
			Msg("cannot reach an instance of the SQL cache; it has lost its lease, and polls the database for each hit unless it has stopped")
	}
	c.isLogged = c.isProblem()
}

func (c *contact) isProblem() bool { return c.err != nil && time.Since(c.failedAt) >= problemAfter }

// probe sends an empty message to each new or unreachable instance, so that an unreachable instance
// usually loses its lease before a write has to wait for it.
func (l *List) probe() {
	var doubtful []Instance
	l.mu.Lock()
	for _, i := range l.instances {
		isNew := l.contacts[i.ID] == nil && i.Lease != Unwanted && i.ID != l.id
		if isNew || l.isUnreachableLocked(i.ID) {
			doubtful = append(doubtful, i)
		}
	}
	l.mu.Unlock()

	ctx, cancel := context.WithTimeout(l.life, Duration)
	defer cancel()
	var sends sync.WaitGroup
	for _, to := range doubtful {
		sends.Go(func() { l.noteContact(to, l.cfg.Send(ctx, to, nil)) })
	}
	sends.Wait()
}

func (l *List) renewalLocked() Renewal {
	r := Renewal{ID: l.id, Member: l.cfg.Member, Address: l.cfg.Address, WantsLease: l.wantsLease, Unreachable: []string{}, WaitedOut: []string{}}
	for _, i := range l.instances {
		if l.isUnreachableLocked(i.ID) {
			r.Unreachable = append(r.Unreachable, i.ID)
		}
		if at, isKnown := l.withdrawnAt[i.Term]; isKnown && i.Lease == Withdrawn && time.Since(at) >= WaitOut {
			r.WaitedOut = append(r.WaitedOut, i.Term)
		}
	}
	slices.Sort(r.Unreachable)
	return r
}

// nextRenewal returns a renewal, and whether it would change the list or keep the row from
// expiring.
func (l *List) nextRenewal(renewedAt time.Time) (r Renewal, isDue bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	r = l.renewalLocked()
	own, isListed := l.findLocked(l.id)
	needsRow := l.isEnlisted || len(r.Unreachable) > 0
	isUnwithdrawn := func(id string) bool {
		other, _ := l.findLocked(id)
		return other.Lease == Held
	}
	switch {
	case !slices.Equal(own.Unreachable, r.Unreachable), slices.ContainsFunc(r.Unreachable, isUnwithdrawn):
		return r, true
	case !needsRow:
		return r, false
	case l.wantsLease && own.Lease != Held && l.objectedAt.IsZero():
		return r, true
	case (len(r.Unreachable) > 0 || !l.objectedAt.IsZero()) && time.Since(renewedAt) >= objectEvery:
		return r, true
	}
	return r, !isListed || len(r.WaitedOut) > 0 || time.Since(renewedAt) >= renewEvery
}

func (l *List) renew(ctx context.Context, r Renewal) (ok bool) {
	ctx, cancel := context.WithTimeout(ctx, databaseTimeout)
	defer cancel()
	instances, err := l.cfg.Database.Renew(ctx, r)
	l.mu.Lock()
	defer l.mu.Unlock()
	l.hasRow = true
	if err != nil { // only a debug message, because the polls report a database outage
		l.cfg.Log.Debug().Err(err).Msg("failed to renew the lease of the SQL cache; retrying")
		return false
	}
	l.observeLocked(instances)
	return true
}

// Trouble says which members have been unable to exchange messages with this one for some time.
type Trouble struct {
	Unreachable []string // members whose instances this member cannot reach
	Cause       error    // the last error for one of the Unreachable members
	Objectors   []string // members that cannot reach this instance
}

// Trouble returns the lasting connectivity problems, or the zero value if there are none.
func (l *List) Trouble() (t Trouble) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.isResting { // nothing would end them
		return t
	}
	for _, i := range l.instances {
		if c := l.contacts[i.ID]; c != nil && c.isProblem() {
			t.Unreachable = append(t.Unreachable, i.Member)
			t.Cause = c.err
		}
		if l.isObjector(i) && l.observedAt.Sub(l.objectedAt) >= problemAfter { // an idle member's list is old
			t.Objectors = append(t.Objectors, i.Member)
		}
	}
	slices.Sort(t.Unreachable)
	slices.Sort(t.Objectors)
	return t
}

// Remedy says what to do about Trouble.
func (l *List) Remedy() string {
	if l.cfg.Address == "" {
		return "give all instances the same secret in P2PCACHE_SECRET_FILE; once they form a cluster, they share their results, and most hits need no poll"
	}
	return "check that all instances on this database are running, have the same secret, have joined one cluster, and can reach each other"
}
