// Package leases lets a writer know that no instance of sqlcache serves a result from before its
// commit.
//
// An instance that holds a lease may serve hits for [Duration] after the start of a poll that read
// the lease. Without a lease, it polls for each hit. The list of leases is in the database, and a
// writer reads it after its commit. So for each instance, one of these cases applies:
//
//   - It is not listed with a lease. Any poll that reads a later grant sees the commit too.
//   - It acknowledges the writer's message.
//   - The writer waits for Duration. Each later hit needs a poll that has begun after the commit.
//
// The last case is slow, so the writer withdraws the lease. Once a member has seen the withdrawal
// and waited for Duration, writers no longer wait for the instance. It gets a new lease when all
// members can reach it again. The rest of the protocol is in sql/instances.sql.
package leases

import (
	"context"
	"crypto/rand"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/rs/zerolog"
)

const (
	// Duration is how long an instance with a lease may serve hits after the start of a poll.
	Duration = 200 * time.Millisecond

	// WaitOut is how long others wait for a lease to expire. It adds 5% for clock drift.
	WaitOut = Duration + Duration/20

	// FirstAfter is how old an epoch must be before its leases are valid. So a program that finds
	// no epoch, perhaps because the schema is missing, need not confirm its writes for that long.
	FirstAfter = 1500 * time.Millisecond

	// These intervals and maximum ages must match sql/instances.sql, which explains them.
	renewEvery   = 10 * time.Second
	objectEvery  = 3 * time.Second
	objectionAge = 8 * time.Second
	maxHolderAge = 15 * time.Second

	// tendEvery is the pause between the attempts to reach an instance, or to change the list.
	tendEvery = 250 * time.Millisecond

	databaseTimeout = 3 * time.Second
)

// State is the state of an instance's lease: see sql/instances.sql.
type State string

// The states.
const (
	Held      State = "held"
	Withdrawn State = "withdrawn"
	Ended     State = "ended"
	Unwanted  State = "unwanted"
)

// Instance is a row of the table p2pcache.instances.
type Instance struct {
	// ID addresses messages to the instance. It is a random secret, so a sender needs a database
	// role that can read the list. It must not be logged.
	ID string

	Member      string
	Address     string // where its member gossips, or empty
	Lease       State
	Term        string
	Unreachable []string // the IDs of the instances that it cannot reach
	Age         float64  // seconds since the row was last renewed
}

func (i Instance) isNewerThan(age time.Duration) bool { return i.Age < age.Seconds() }

// Listing is what a poll has read of the list.
type Listing struct {
	Instances []Instance
	EpochAge  float64 // seconds; below WaitOut, the previous epoch may have unlisted leases
}

// Renewal has the arguments of p2pcache.renew_instance.
type Renewal struct {
	ID, Member  string
	Address     string
	WantsLease  bool
	Unreachable []string // IDs
	WaitedOut   []string // the terms of withdrawn leases that have certainly expired
}

// Database writes to the table p2pcache.instances.
type Database interface {
	Renew(ctx context.Context, r Renewal) ([]Instance, error)
	Remove(ctx context.Context, id string) error
}

// Config configures a List.
type Config struct {
	Member   string
	Address  string // see Instance.Address
	Database Database
	Log      zerolog.Logger

	// Send returns nil once an instance has applied a message.
	Send func(ctx context.Context, to Instance, message []byte) error
}

// List tracks the table p2pcache.instances, and maintains this member's row in it. It is safe for
// concurrent use.
type List struct {
	cfg Config
	id  string

	life    context.Context
	stop    context.CancelFunc
	running sync.WaitGroup
	wake    chan struct{} // has a signal if the row may have to be renewed

	mu          sync.Mutex // guards following, and orders the start of goroutines with Close
	isEnlisted  bool
	wantsLease  bool
	isResting   bool
	hasRow      bool       // a renewal was attempted
	instances   []Instance // of the last listing
	observedAt  time.Time
	contacts    map[string]*contact  // by ID
	withdrawnAt map[string]time.Time // when each term was first seen withdrawn
	objectedAt  time.Time            // since when others report us unreachable, or zero
}

// contact has the outcome of the last message to an instance.
type contact struct {
	err      error
	failedAt time.Time // when the current run of failures began
	isLogged bool
}

// Start returns a List that holds no lease. The member gets a row only while it cannot reach an
// instance, or after Enlist.
func Start(cfg Config) *List {
	l := &List{
		cfg: cfg, id: rand.Text(), wake: make(chan struct{}, 1),
		contacts: make(map[string]*contact), withdrawnAt: make(map[string]time.Time),
	}
	l.life, l.stop = context.WithCancel(context.Background())
	l.running.Go(l.run)
	return l
}

// ID returns this member's Instance.ID. The member must handle messages to it before Enlist.
func (l *List) ID() string { return l.id }

// Enlist adds the member's row, and renews it until Close. Failures are retried in the background.
func (l *List) Enlist(ctx context.Context, wantsLease bool) {
	l.mu.Lock()
	l.isEnlisted, l.wantsLease = true, wantsLease
	r := l.renewalLocked()
	l.mu.Unlock()
	l.renew(ctx, r)
	l.signal()
}

// SetResting stops or resumes the renewals. Meanwhile the row expires, as if the member had paused.
func (l *List) SetResting(isResting bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.isResting && !isResting {
		l.signal()
	}
	l.isResting = isResting
}

// Close removes the member's row. The member must have stopped serving hits. Close is idempotent.
func (l *List) Close() {
	l.mu.Lock()
	l.stop()
	l.mu.Unlock()
	l.running.Wait()

	l.mu.Lock()
	hasRow := l.hasRow
	l.hasRow = false
	l.mu.Unlock()
	if hasRow {
		ctx, cancel := context.WithTimeout(context.Background(), databaseTimeout/3)
		defer cancel()
		_ = l.cfg.Database.Remove(ctx, l.id) // otherwise the next writer withdraws the lease
	}
}

// Observe records a listing, and reports whether it grants this member a valid lease. It must be
// called after each poll that reads one.
func (l *List) Observe(listing Listing) (hasLease bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.observeLocked(listing.Instances)
	own, _ := l.findLocked(l.id)
	isAllowed := listing.EpochAge >= FirstAfter.Seconds()
	return isAllowed && own.Lease == Held && own.isNewerThan(maxHolderAge)
}

func (l *List) findLocked(id string) (_ Instance, ok bool) {
	for _, i := range l.instances {
		if i.ID == id {
			return i, true
		}
	}
	return Instance{}, false
}

// Announce sends message to the other listed instances that may hold a lease. The returned channel
// is closed once each has applied the message or its lease has expired. Call Observe first.
func (l *List) Announce(listing Listing, message []byte) <-chan struct{} {
	listing.Instances = slices.DeleteFunc(slices.Clone(listing.Instances), func(i Instance) bool { return i.ID == l.id })
	return l.notify(listing, message)
}

// AskToPoll makes the next hit on each instance that may hold a lease, including this one, wait for
// a poll. The returned channel is closed as described for Announce.
func (l *List) AskToPoll(listing Listing) <-chan struct{} { return l.notify(listing, nil) }

func (l *List) notify(listing Listing, message []byte) <-chan struct{} {
	now, done := time.Now(), make(chan struct{})
	var waits atomic.Int32
	waits.Store(1)
	endWait := func() {
		if waits.Add(-1) == 0 {
			close(done)
		}
	}
	defer endWait()

	l.mu.Lock()
	defer l.mu.Unlock()
	if epochAge := time.Duration(listing.EpochAge * float64(time.Second)); epochAge < WaitOut {
		waits.Add(1)
		time.AfterFunc(WaitOut-max(epochAge, 0), endWait)
	}
	for _, to := range listing.Instances {
		end := l.endOfLeaseLocked(to, now)
		if !end.After(now) {
			continue
		}
		waits.Add(1)
		if l.life.Err() != nil {
			time.AfterFunc(time.Until(end), endWait)
			continue
		}
		l.running.Go(func() {
			if l.send(to, message, end) == nil {
				endWait()
			} else {
				time.AfterFunc(time.Until(end), endWait)
			}
		})
	}
	return done
}

// endOfLeaseLocked returns the latest time at which a lease listed at listedAt can expire.
func (l *List) endOfLeaseLocked(i Instance, listedAt time.Time) time.Time {
	withdrawnAt, isKnown := l.withdrawnAt[i.Term]
	switch {
	case i.Lease == Ended, i.Lease == Unwanted:
		return listedAt
	case i.Lease == Withdrawn && isKnown:
		return withdrawnAt.Add(WaitOut)
	}
	return listedAt.Add(WaitOut)
}

// send sends message to an instance. It times out at end, when that instance's lease expires.
func (l *List) send(to Instance, message []byte, end time.Time) error {
	ctx, cancel := context.WithDeadline(l.life, end)
	defer cancel()
	err := l.cfg.Send(ctx, to, message)
	if to.Lease == Held { // a withdrawn lease may leave too little time to judge reachability
		l.noteContact(to, err)
	}
	return err
}

// Instances returns the last list that this member has read. The caller must not change it.
func (l *List) Instances() []Instance {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.instances
}

// Reachable returns the other instances, except those to which the last send failed.
func (l *List) Reachable() (all []Instance) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, i := range l.instances {
		if i.ID != l.id && !l.isUnreachableLocked(i.ID) {
			all = append(all, i)
		}
	}
	return all
}

func (l *List) isUnreachableLocked(id string) bool {
	c := l.contacts[id]
	return c != nil && c.err != nil
}
