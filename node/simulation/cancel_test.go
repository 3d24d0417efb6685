package simulation_test

import (
	"context"
	"math/rand/v2"
	"time"

	"github.com/p2pcache/p2pcache/node"
)

// Callers cancel their contexts at any moment. A node cannot foresee that, unlike a deadline.

const (
	// onItsWay is for how long a write may still take effect after it was cancelled, or its
	// member has ended. Its request is valid for two seconds.
	onItsWay = 3 * time.Second

	// removalGoesOn is for how long a removal surely goes on without its caller. After
	// removalEnds, it has surely ended.
	removalGoesOn = 45 * time.Second
	removalEnds   = 70 * time.Second
)

// callContext returns the context for a call with a patience. One in so many patient callers cancel
// it instead, before or during the call, and their patience is shortened to that.
func (s *simulation) callContext(wait *time.Duration, oneIn int) (context.Context, context.CancelFunc) {
	ctx, cancel := context.WithTimeout(s.t.Context(), *wait)
	if !s.cancels || *wait != patience || s.cancelling.below(oneIn) > 0 {
		return ctx, cancel
	}
	within := []int{1, 1000, 5000, 200_000}[s.cancelling.below(4)]
	if *wait = time.Duration(s.cancelling.below(within)) * time.Microsecond; *wait == 0 {
		cancel()
	}
	timer := time.AfterFunc(*wait, cancel)
	return ctx, func() { timer.Stop(); cancel() }
}

// removal is one whose caller has left, in a group with an origin.
type removal struct {
	at     *member
	made   *node.Group
	keys   []*key
	states []*state
	began  time.Duration
}

// awaitRemoval confirms the states of a removal once it must have taken effect. That is never if
// troubles last for too long, or if its member ends or closes the group.
func (s *simulation) awaitRemoval(r removal) {
	for time.Sleep(time.Second); s.now() < r.began+removalGoesOn && !r.at.hasLeft(r.keys[0].group, r.made); time.Sleep(time.Second) {
		if now := s.now(); s.isCalm(call{at: r.at, began: now, ended: now}) {
			for i, k := range r.keys {
				k.confirm(r.states[i], r.at, r.began)
				k.note("the removal for state %d through %s must have taken effect", r.states[i].number, r.at.name)
			}
			return
		}
	}
}

// hangUp has a caller change a row, and cancel before it removes the key. It returns when the
// removal must have taken effect.
func (s *simulation) hangUp(random *rand.Rand, k *key) {
	at := oneOf(random, s.healthy()...)
	r := removal{at: at, made: at.groups[k.group.index].Load(), keys: []*key{k}, states: []*state{k.next(false, false)}, began: s.now()}
	ctx, cancel := context.WithCancel(s.t.Context())
	cancel()
	k.note("removal for state %d through %s, whose context has ended: %v", r.states[0].number, at.name, k.remove(ctx, r.made))
	s.awaitRemoval(r)
}
