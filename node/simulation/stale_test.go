package simulation_test

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/p2pcache/p2pcache/node"
)

// This part of the model says when a value may be served after its TTL. Whether a write has
// replaced it is judged as for any other value.

const (
	// retryAfter is for how long a load that has failed is not repeated, if a stale value stands
	// in.
	retryAfter = time.Second

	// failureLasts is for how long after a failure Gets hardly wait for the next load.
	failureLasts = 2 * time.Second
)

func setStaleTimes(cfg *node.GroupConfig, ifError, softTimeout time.Duration) {
	cfg.StaleIfError = ifError
	cfg.SoftTimeout = softTimeout
}

func staleIfErrorOf(c node.GroupConfig) time.Duration {
	return c.StaleIfError
}

func softTimeoutOf(c node.GroupConfig) time.Duration {
	return cmp.Or(c.SoftTimeout, c.LoadTimeout/2)
}

// drawStale draws what a group does with its expired values.
func (g *group) drawStale(random *rand.Rand) {
	if g.cfg.TTL == 0 {
		return
	}
	drawStaleTimes(random, &g.cfg)
	if g.keeps = random.IntN(3) == 0; g.stale != nil && random.IntN(3) == 0 {
		g.stale = &node.Stale{WhileRefreshed: oneOf(random, 0, time.Second), IfError: 20 * time.Second}
	}
}

// varyStale gives the other variants of a group their own StaleIfError and SoftTimeout.
func (g *group) varyStale(random *rand.Rand) {
	for i := 1; i < len(g.variants) && g.cfg.TTL > 0; i++ {
		drawStaleTimes(random, &g.variants[i])
	}
}

// drawStaleTimes draws StaleIfError and SoftTimeout. A slow origin exceeds the shortest timeout.
func drawStaleTimes(random *rand.Rand, cfg *node.GroupConfig) {
	setStaleTimes(cfg, oneOf(random, 0, 4*time.Second, 20*time.Second, 5*time.Minute), oneOf(random, 0, 100*time.Millisecond, time.Second))
}

func (g *group) staleTimes() string {
	text := fmt.Sprintf("%v stale, %v if error, soft timeout %v, kept for Previous %v", g.cfg.StaleFor, staleIfErrorOf(g.cfg),
		softTimeoutOf(g.cfg), g.keeps)
	if g.stale != nil {
		text += fmt.Sprintf(", the Loader sets %+v", *g.stale)
	}
	return text
}

// staleOf returns for how long the value of a state may be served after its TTL.
func (g *group) staleOf(st *state) node.Stale {
	if g.stale != nil && !st.wasSet {
		return *g.stale
	}
	own := *cmp.Or(g.stale, &node.Stale{}) // a value that was Set may have been loaded too
	return node.Stale{
		WhileRefreshed: max(own.WhileRefreshed, most(g.variants, staleForOf)),
		IfError:        max(own.IfError, most(g.variants, staleIfErrorOf)),
	}
}

// read is a call of the Loader, which may still go on.
type read struct {
	began, ended time.Duration
	number       int // of the state that it has returned; 0: it has failed, or goes on
}

// beginRead notes that a load begins, and returns what notes its end.
func (k *key) beginRead(l *load) (end func()) {
	k.mu.Lock()
	defer k.mu.Unlock()
	r := &read{began: l.began, ended: ongoing}
	k.reads = append(k.reads, r)
	return func() {
		k.mu.Lock()
		defer k.mu.Unlock()
		if r.ended = k.group.s.now(); l.ok {
			r.number = l.number
		}
	}
}

// wait is the time of a Get of a key, which may still go on.
type wait struct {
	began, ended time.Duration
	gaveUp       bool // its load may have gone on
}

// loadEnded returns until when the load that a Get has waited for may have run. k.mu is held.
func (k *key) loadEnded(w *wait) time.Duration {
	if next := slices.IndexFunc(k.reads, func(r *read) bool { return r.ended >= w.ended }); w.gaveUp && next >= 0 {
		return k.reads[next].ended
	}
	return w.ended
}

// beginWait notes that a Get of a key begins, and returns what notes its end. Only those are kept
// that are slow, or give up. A Get also gives up if it takes a stale value because of its deadline.
func (k *key) beginWait(ctx context.Context) (end func()) {
	k.mu.Lock()
	defer k.mu.Unlock()
	w := &wait{began: k.group.s.now(), ended: ongoing}
	k.waits = append(k.waits, w)
	return func() {
		k.mu.Lock()
		defer k.mu.Unlock()
		w.ended = k.group.s.now()
		deadline, isLimited := ctx.Deadline()
		w.gaveUp = ctx.Err() != nil || (isLimited && time.Until(deadline) <= w.ended-w.began)
		if !w.gaveUp && w.ended-w.began < least(k.group.variants, softTimeoutOf) {
			k.waits = slices.DeleteFunc(k.waits, func(other *wait) bool { return other == w })
		}
	}
}

// wrongAge says whether the value of a state is too old for a Get. c.key.mu is held.
func (s *simulation) wrongAge(c call, number int) error {
	k := c.key
	if k.group.cfg.TTL == 0 {
		return nil
	}
	over := c.began - most(k.group.variants, ttlOf) - min(k.lastLoadable(number), s.lastStored(c, number))
	if over <= 0 {
		return nil
	}
	switch stale := k.group.staleOf(k.states[number-1]); {
	case over <= stale.WhileRefreshed:
		return nil
	case over > stale.IfError:
		return fmt.Errorf("its life had ended for %v", over-max(stale.WhileRefreshed, stale.IfError))
	case !s.mayStandIn(c):
		return errors.New("it had expired, and no load had lately failed or been slow")
	}
	return nil
}

// lastLoadable is when a load has stored a state at the latest, as the origin has had another one
// since. k.mu is held.
func (k *key) lastLoadable(number int) time.Duration {
	g := k.group
	if number >= len(k.states) {
		return g.s.now()
	}
	return max(k.states[number].since, k.lagged[number]) + most(g.variants, originLagOf) + g.longestLoad()
}

// lastStored is when the TTL of a state has begun at the latest, by its loads and writes. A life
// gets longer by the time that its message takes, so that is unknown if messages were late.
// c.key.mu is held.
func (s *simulation) lastStored(c call, number int) time.Duration {
	st := c.key.states[number-1]
	if st.wasSet && st.acked == 0 {
		return c.ended
	}
	var last time.Duration
	if st.wasSet {
		last = st.acked
	}
	for _, r := range c.key.reads {
		if r.number == number {
			last = max(last, r.ended)
		}
	}
	if s.any(last, c.ended, (*trouble).delays) {
		return c.ended
	}
	return last + slack/4
}

// delays reports whether a trouble keeps messages from being answered at once. A cut link does so
// until its ends have found a relay.
func (t *trouble) delays() bool { return t.link != nil || t.apart || t.pauses() || t.slow }

// mayStandIn reports whether a load of a key may lately have failed, or have taken SoftTimeout.
// That includes its waits for a slot and for other members. These come before the Loader is called,
// so they show only in how long a Get has waited. A caller with a short deadline waits for less:
// its member and the owner each keep a quarter of the time. c.key.mu is held.
func (s *simulation) mayStandIn(c call) bool {
	g := c.key.group
	soft, lately := least(g.variants, softTimeoutOf), c.began-failureLasts-slack
	return c.ended-c.began >= min(soft, c.patience/2) || g.mayBeOverloaded(lately, c.ended) || s.any(c.began-s.settling, c.ended, (*trouble).delays) ||
		slices.ContainsFunc(c.key.waits, func(w *wait) bool { return w.ended >= lately && min(c.key.loadEnded(w), c.ended)-w.began >= soft }) ||
		slices.ContainsFunc(c.key.reads, func(r *read) bool {
			return r.ended >= lately && (r.ended != ongoing && r.number == 0 || min(r.ended, c.ended)-r.began >= soft)
		})
}
