package keystate

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/p2pcache/p2pcache/node/internal/task"
)

// In a self-validating group, a value is outdated by a change of its inputs, and no write of its
// key detaches its load. A caller that arrives after such a change cannot use the running load,
// which may also hang. So once a later caller has joined a load, the Loader's Review is called
// periodically. If the inputs have changed, the load is superseded: it continues for its earlier
// callers, and the later callers share a new load.
//
// A key has at most one superseded load, so inputs that change all the time cause no more than two
// loads at a time.

const (
	// The interval between reviews doubles from firstReview to longestReview. Most loads end before
	// the first one.
	firstReview   = 25 * time.Millisecond
	longestReview = 200 * time.Millisecond

	// fetchPatience is how long a caller waits for a fetch that began before the call. Then it
	// sends its own request, because the owner reviews only loads that a later caller joins.
	fetchPatience = 200 * time.Millisecond
)

// errSuperseded is the result of a caller that must join the key's next load.
var errSuperseded = fmt.Errorf("%w: its dependencies changed during the load", ErrRetryUnshared)

// successor is a load that has ended before the load that it superseded. The callers of the latter
// may find its value in the store, and need to know when it began: see Caller.staleValue.
type successor struct {
	version uint64
	began   Instant
}

// Review returns the keys of a Run for which an input that the Loader has read has since changed.
type Review func(ctx context.Context) (outdated map[string]bool)

// SetReview lets the Run's loads be superseded. Only its Loader may call it.
func (r *Run) SetReview(review Review) { r.review.Store(&review) }

// SetRemote is SetReview for a Run that waits for other members' loads of some keys. Only those can
// tell whether these are outdated. So later callers get a new load, which asks them again.
func (r *Run) SetRemote(keys []string) {
	r.remote.Store(&keys)
	r.SetReview(func(context.Context) map[string]bool { return nil })
}

func (r *Run) isRemote(key string) bool {
	keys := r.remote.Load()
	return keys != nil && slices.Contains(*keys, key)
}

// watchForOutdated starts the load's reviews, and returns a channel that is closed if the load is
// superseded. It returns nil unless the group is self-validating and the load predates the call.
func (c *Caller) watchForOutdated(w loadWait) <-chan struct{} {
	if !c.Loads.table.cfg.SelfValidating || !w.joined || c.Since.Before(w.run.began) {
		return nil
	}
	if !w.run.isReviewed.Swap(true) {
		ls, r := c.Loads, w.run // so that c and w do not escape
		r.reviews.Store(time.AfterFunc(firstReview, func() { ls.table.cfg.Tasks.Do(func() { ls.keepReviewing(r) }) }))
	}
	return w.superseded.Done()
}

// mayStartOver reports whether the caller of a superseded load has time for another load. A peer's
// request that has already waited long does not. It gets the outdated value, and the peer's next
// request has a new deadline.
func (ls *Loads) mayStartOver(ctx context.Context, w loadWait) bool {
	end, limited := ctx.Deadline()
	return !limited || time.Until(end) >= ls.table.MaxTime() || time.Since(w.since) <= 2*longestReview
}

func (ls *Loads) keepReviewing(r *Run) {
	ctx := r.life.cancelable()
	for interval := 2 * firstReview; r.Err() == nil; interval = min(2*interval, longestReview) {
		// ctx lacks the Run, so the reads of the review do not count as nested Gets.
		outdated := make(map[*Flight]bool)
		r.findOutdated(ctx, outdated)
		for _, f := range r.reviewedFlights() {
			if outdated[f] || r.isRemote(f.key) {
				ls.supersede(f)
			}
		}
		task.Sleep(ctx, interval)
	}
}

// reviewedFlights returns r.flights, or nil before SetReview, when the slice may still be growing.
func (r *Run) reviewedFlights() []*Flight {
	if r.review.Load() == nil {
		return nil
	}
	return r.flights
}

// findOutdated reviews r once, and records the result for each flight in the map outdated. All its
// flights are outdated if its Loader waits for an outdated local load. Remote loads are ignored.
func (r *Run) findOutdated(ctx context.Context, outdated map[*Flight]bool) {
	flights := r.reviewedFlights()
	if len(flights) == 0 {
		return
	}
	if _, isKnown := outdated[flights[0]]; isKnown {
		return
	}
	keys := (*r.review.Load())(ctx)
	for _, f := range flights {
		outdated[f] = keys[f.key]
	}
	r.mu.Lock()
	awaited := slices.Clone(r.waitsFor)
	r.mu.Unlock()
	awaitsOutdated := slices.ContainsFunc(awaited, func(f *Flight) bool {
		f.run.findOutdated(ctx, outdated)
		return outdated[f]
	})
	for _, f := range flights {
		outdated[f] = outdated[f] || awaitsOutdated
	}
}

// supersede detaches f and wakes its later callers, unless the key has a running superseded load.
func (ls *Loads) supersede(f *Flight) {
	s := ls.table.lockShard(f.hash)
	defer s.mu.Unlock()
	if earlier := s.superseded[f.key]; earlier != nil && earlier.run.timeLeft() > 0 {
		return
	}
	if !s.underway[load].remove(f) {
		return
	}
	if s.superseded == nil {
		s.superseded = make(map[string]*Flight)
	}
	s.superseded[f.key] = f
	f.superseded.Set()
}
