package local

import (
	"cmp"
	"context"
	"math"
	"sync"
	"sync/atomic"
	"time"

	"github.com/p2pcache/p2pcache/node/pgmemo/internal/leases"
	"github.com/p2pcache/p2pcache/node/pgmemo/internal/xact"
)

// All polls of an instance run on one goroutine, and each serves all callers that were waiting when
// it began. After a write's poll, the instance sends the changed tags to the other instances. That
// advances their positions too, so most of their polls find nothing to read.
//
// Without Config.Poll, only queries and writes cause polls. After a long pause, the changes of a
// table may have been pruned, and the next poll invalidates all results of that table.

const (
	// maxPoll caps Config.Poll, the interval of background polls.
	maxPoll = 2 * time.Second

	// These limits are ages of the last catalog comparison, in units of News.ComparisonPause. From
	// age 1, a poll for a hit also compares the catalog. From pausesOfHits, hits wait for that.
	// Writes and misses depend on it less, and start a comparison only from pausesOfOthers.
	pausesOfHits   = 2
	pausesOfOthers = 4

	// retryPause is the delay after a failed poll, in which hits that need a poll use the database.
	retryPause = 100 * time.Millisecond

	// maxAnnounced limits the tags in a message. If more have changed, the receivers must poll.
	maxAnnounced = 4096
)

// Kind says how much a poll does. Each kind includes the ones before it.
type Kind int

// The kinds.
const (
	Check    Kind = iota // reads the changes only if a transaction has ended
	Read                 // reads the changes and the list of leases
	Maintain             // also checks for DDL, unless some member has done so recently
	Compare              // requires a check for DDL that begins after the poll does
)

// Database runs the polls. A Cache never calls Poll concurrently.
type Database interface {
	// Poll returns the changes that were committed after the snapshot since.
	Poll(ctx context.Context, since xact.Snapshot, kind Kind) (News, error)
}

// News is what a poll has found.
type News struct {
	Server string    // see analysis.ServerSQL
	Time   time.Time // the server's clock during the poll

	// Epoch and the fields below are zero if a Check has found that no transaction has ended.
	Epoch    string
	Snapshot xact.Snapshot
	Tags     []string
	IsReset  bool // all tags have changed
	HasDDL   bool
	Listing  leases.Listing

	HasTagged     bool // values with cluster tags may depend on some table
	ChangesTagged bool // a table with cluster tags has changed

	ComparisonAge   time.Duration // age of the last catalog comparison (check for DDL)
	ComparisonPause time.Duration // from that comparison to the next; if zero, maxPoll
}

// change has the tags that have changed between two snapshots.
type change struct {
	epoch    string
	from     uint64 // the Clock of the earlier snapshot
	to       xact.Snapshot
	tags     []tagID
	hasDDL   bool
	isTagged bool // see News.ChangesTagged
}

// round is a poll that callers wait for.
type round struct {
	kind      Kind // the minimum kind that its callers need
	announces bool // a write waits for the poll, so its changes are sent to other instances
	isForHit  bool
	number    uint64
	done      chan struct{}

	server    string
	err       error
	announced <-chan struct{} // see leases.List.Announce
}

func (r *round) hasFailed() bool {
	select {
	case <-r.done:
		return r.err != nil
	default:
		return false
	}
}

// polls holds a Cache's pending and current polls, and the changes that it has yet to announce.
type polls struct {
	wake          chan struct{} // has a signal if a round may be waiting
	taggedChanges atomic.Uint64
	latency       latency
	isResting     atomic.Bool

	mu      sync.Mutex // guards following, and orders the changes of the store's position
	waiting *round     // nil unless callers wait for a poll to begin
	current *round     // the last poll that has begun
	failure error      // the error of a failed poll during retryPause, otherwise nil
	unsent  change     // not yet announced; unsent.to is the position: the last applied snapshot
}

// latency says how long polls take at present. Only read is safe for concurrent use.
type latency struct {
	runningSince atomic.Pointer[time.Time] // nil between polls
	recent       atomic.Int64              // the shorter of the last two, so that one stall is no trend
	last         time.Duration
}

func (l *latency) begin(now time.Time) { l.runningSince.Store(&now) }

func (l *latency) end(took time.Duration, err error) {
	recent := min(took, l.last)
	if err != nil {
		recent = math.MaxInt64
	}
	l.recent.Store(int64(recent))
	l.last = took
	l.runningSince.Store(nil)
}

func (l *latency) read() time.Duration {
	recent := time.Duration(l.recent.Load())
	if since := l.runningSince.Load(); since != nil {
		return max(recent, time.Since(*since))
	}
	return recent
}

// PollLatency returns how long the recent polls have taken, or the running one if that is longer.
// After a failed poll, it is the longest duration.
func (c *Cache) PollLatency() time.Duration { return c.polls.latency.read() }

// requestLocked returns a poll that begins after the call.
func (p *polls) requestLocked(kind Kind) *round {
	if p.waiting == nil {
		p.waiting = &round{done: make(chan struct{})}
		select {
		case p.wake <- struct{}{}:
		default:
		}
	}
	p.waiting.kind = max(p.waiting.kind, kind)
	p.waiting.isForHit = p.waiting.isForHit || kind == Check
	return p.waiting
}

// awaitPoll waits until a poll numbered number or higher ends, for at most the duration patience.
func (c *Cache) awaitPoll(ctx context.Context, number uint64, patience time.Duration) error {
	p := &c.polls
	p.mu.Lock()
	r, failure := p.current, p.failure
	if r == nil || r.number < number || r.hasFailed() {
		r = p.requestLocked(Check)
	}
	p.mu.Unlock()
	if failure != nil {
		return failure
	}
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	return c.await(ctx, r)
}

// Refresh requests a background poll, unless one is running or the lease was extended recently.
func (c *Cache) Refresh() { c.refresh(time.Now(), c.polled.Load()) }

// refresh requests a poll once half the lease has passed, so that steady hits never wait.
func (c *Cache) refresh(now time.Time, last *polled) {
	if now.Sub(last.readAt) < leases.Duration/2 {
		return
	}
	p := &c.polls
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.current == nil || p.current.number == last.number || p.current.hasFailed() {
		p.requestLocked(Check)
	}
}

// NoteUncached requests any overdue check for DDL while there are no hits. Get calls it on a miss.
func (c *Cache) NoteUncached() {
	if now, last := time.Now(), c.polled.Load(); last.isComparisonOlder(now, pausesOfOthers) {
		c.refresh(now, last)
	}
}

// PollResult is the outcome of a poll that a write has waited for.
type PollResult struct {
	Server string

	// Announced is closed once the results that any instance serves reflect all commits from before
	// the poll.
	Announced <-chan struct{}
}

// PollAndAnnounce waits for a poll that begins after the call, and has its changes sent to the
// other instances. Both continue if ctx ends.
func (c *Cache) PollAndAnnounce(ctx context.Context, kind Kind) (PollResult, error) {
	c.polls.mu.Lock()
	r := c.polls.requestLocked(max(kind, Read))
	r.announces = true
	c.polls.mu.Unlock()
	if err := c.await(ctx, r); err != nil {
		return PollResult{}, err
	}
	return PollResult{Server: r.server, Announced: r.announced}, nil
}

// Await waits for a poll that begins after the call.
func (c *Cache) Await(ctx context.Context, kind Kind) error {
	c.polls.mu.Lock()
	r := c.polls.requestLocked(kind)
	c.polls.mu.Unlock()
	return c.await(ctx, r)
}

func (c *Cache) await(ctx context.Context, r *round) error {
	select {
	case <-r.done:
		return r.err
	case <-ctx.Done():
		return ctx.Err()
	case <-c.life.Done():
		return ErrClosed
	}
}

// TaggedChanges counts the polls and messages that reported a change to a table with cluster tags.
// If the count is the same before a commit and after its PollAndAnnounce, the commit changed no
// such table.
func (c *Cache) TaggedChanges() uint64 { return c.polls.taggedChanges.Load() }

// SetResting stops or resumes the polls of Config.Poll.
func (c *Cache) SetResting(isResting bool) { c.polls.isResting.Store(isResting) }

func (c *Cache) runPolls() {
	var ticks <-chan time.Time
	if c.cfg.Poll > 0 {
		ticker := time.NewTicker(min(c.cfg.Poll, maxPoll, c.cfg.MaxLag/3))
		defer ticker.Stop()
		ticks = ticker.C
	}
	for {
		isTick := false
		select {
		case <-c.life.Done():
			return
		case <-c.polls.wake:
		case <-ticks:
			isTick = !c.polls.isResting.Load()
		}
		r := c.beginRound(isTick)
		if r == nil {
			continue
		}
		began := time.Now()
		c.polls.latency.begin(began)
		r.err = c.poll(r, began)
		c.polls.latency.end(time.Since(began), r.err)
		close(r.done)
		if r.err != nil {
			c.pauseAfter(r.err)
		}
	}
}

// beginRound returns nil if nobody needs a poll.
func (c *Cache) beginRound(isTick bool) *round {
	p := &c.polls
	p.mu.Lock()
	defer p.mu.Unlock()
	if isTick {
		p.requestLocked(Check)
	}
	r := p.waiting
	if r == nil {
		return nil
	}
	hasFailed := p.current != nil && p.current.hasFailed()
	switch now, last := time.Now(), c.polled.Load(); {
	case r.isForHit && last.isComparisonOlder(now, 1), last.isComparisonOlder(now, pausesOfOthers):
		r.kind = max(r.kind, Maintain)
	case hasFailed, now.Sub(last.readAt) >= leases.Duration/2:
		r.kind = max(r.kind, Read)
	}
	r.number = c.process.begun.Add(1)
	p.waiting, p.current = nil, r
	return r
}

func (c *Cache) pauseAfter(failure error) {
	c.polls.mu.Lock()
	c.polls.failure = failure
	c.polls.mu.Unlock()
	select {
	case <-c.life.Done():
	case <-time.After(retryPause):
	}
	c.polls.mu.Lock()
	c.polls.failure = nil // a much later hit must poll, and not get this error
	c.polls.mu.Unlock()
}

func (c *Cache) poll(r *round, began time.Time) error {
	c.polls.mu.Lock()
	since := c.polls.unsent.to
	c.polls.mu.Unlock()
	news, err := c.cfg.Database.Poll(c.life, since, r.kind)
	if err != nil {
		return err
	}

	next := *c.polled.Load()
	next.number, r.server = r.number, news.Server
	next.clock = clockReading{server: news.Time, began: began, ended: time.Now()}
	if news.Epoch != "" {
		c.applyNews(news, next.hasTagged)
		next.readAt, next.hasLease = began, c.cfg.Leases.Observe(news.Listing)
		next.hasTagged = news.HasTagged
	}
	if r.kind >= Maintain {
		next.comparedAt = began.Add(-news.ComparisonAge)
		next.comparisonPause = min(cmp.Or(news.ComparisonPause, maxPoll), c.cfg.MaxLag/(pausesOfOthers+1))
	}
	c.polled.Store(&next)
	if r.announces {
		r.announced = c.cfg.Leases.Announce(news.Listing, c.takeUnsent())
	}
	return nil
}

// applyNews invalidates a poll's tags and advances the position, unless a message already did.
func (c *Cache) applyNews(news News, hadTagged bool) {
	found := change{epoch: news.Epoch, to: news.Snapshot, hasDDL: news.HasDDL, isTagged: news.ChangesTagged && news.HasTagged}
	for _, tag := range news.Tags {
		found.tags = append(found.tags, idOf(tag))
	}

	p := &c.polls
	p.mu.Lock()
	defer p.mu.Unlock()
	switch {
	case news.IsReset || news.Epoch != p.unsent.epoch:
		if hadTagged || news.HasTagged {
			p.taggedChanges.Add(1)
		}
		c.store.reset(news.Epoch, news.Snapshot.Clock())
		p.unsent = noChangeAfter(found)
	case news.Snapshot.IsAfter(p.unsent.to):
		c.advanceLocked(found)
		p.unsent = p.unsent.followedBy(found)
	}
}

func (c *Cache) advanceLocked(ch change) {
	if ch.isTagged {
		c.polls.taggedChanges.Add(1)
	}
	c.store.advance(ch.to.Clock(), ch.tags, ch.hasDDL)
}

// noChangeAfter returns an empty change that begins and ends at ch.to. An instance that receives it
// at an earlier position must poll.
func noChangeAfter(ch change) change { return change{epoch: ch.epoch, from: ch.to.Clock(), to: ch.to} }

func (ch change) followedBy(next change) change {
	if len(ch.tags)+len(next.tags) > maxAnnounced {
		return noChangeAfter(next)
	}
	ch.to = next.to
	ch.tags = append(ch.tags, next.tags...)
	ch.hasDDL = ch.hasDDL || next.hasDDL
	ch.isTagged = ch.isTagged || next.isTagged
	return ch
}

func (c *Cache) takeUnsent() (message []byte) {
	c.polls.mu.Lock()
	ch := c.polls.unsent
	c.polls.unsent = noChangeAfter(ch)
	c.polls.mu.Unlock()
	return ch.marshal()
}

// Receive applies another instance's message. Once it has returned nil, every hit reflects the
// commits that the sender has announced. It does not block, and does not retain the message.
func (c *Cache) Receive(message []byte) error {
	switch {
	case len(message) == 0:
		c.process.RequirePoll()
		return nil
	case message[0] == tableMessage:
		c.tableWarnings.Add(1)
		return nil
	case message[0] == ddlMessage:
		c.ddlWarnings.Add(1)
		return nil
	case message[0] == resultsMessage:
		return c.receiveResults(message)
	}
	ch, err := unmarshalChange(message)
	if err != nil || !c.applyChange(ch) {
		c.process.RequirePoll() // the next poll finds the changes that the message announced
	}
	return nil
}

// applyChange applies ch if it is new. It returns false if the epoch differs or a gap precedes ch.
func (c *Cache) applyChange(ch change) bool {
	p := &c.polls
	p.mu.Lock()
	defer p.mu.Unlock()
	position := p.unsent.to.Clock()
	if ch.epoch != p.unsent.epoch || ch.from > position {
		return false
	}
	if ch.to.Clock() > position {
		c.advanceLocked(ch)
	}
	if ch.to.Clock() >= position {
		p.unsent = noChangeAfter(ch)
	}
	return true
}
