package simulation_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/p2pcache/p2pcache/node"
)

// In this part of a history, the origin fails and hangs for longer than the TTL. Meanwhile members
// join, restart in turn and restart together. Nothing else is wrong, so no cached key may fail.

// beyondSoft is how much longer than SoftTimeout a Get of a cached key may take.
const beyondSoft = 500 * time.Millisecond

// outage is a time in which the origin of a group answers no load.
type outage struct {
	*restart
	g       *group
	cached  []*key       // these were loaded before, and nobody writes them
	written []*key       // these are removed and replaced meanwhile
	allBack atomic.Int64 // when the last restart of all was over, as a Duration; ongoing during one
}

// runOutage runs the part of a history in which stale values must stand in.
func (s *simulation) runOutage() {
	random := s.random(900)
	g := s.newOutageGroup(random)
	s.groups, s.snapshots = []*group{g}, s.t.TempDir()
	for i := range 2 + random.IntN(3) {
		s.start(launch{name: fmt.Sprintf("n%d", i), ip: ipOf(i), clockError: s.clockError(random)})
	}
	s.agree(30 * time.Second)
	time.Sleep(s.notice + time.Second)
	s.getAll()
	o := &outage{restart: s.newRestart(random, false), g: g, cached: g.keys[1:4], written: g.keys[4:]}
	o.run()
	g.setMood(healthy)
	time.Sleep(failureLasts + 2*slack)
	s.getAll()
	for _, m := range s.running() {
		s.stop(m)
	}
	s.closing.Wait()
}

// newOutageGroup returns a group whose values may stand in for longer than the outage lasts.
func (s *simulation) newOutageGroup(random *rand.Rand) *group {
	g := &group{s: s, name: "g0", random: fork(random), loading: fork(random), origin: true}
	g.many, g.prefix, g.keeps = random.IntN(3) == 0, random.IntN(3) == 0, random.IntN(3) == 0
	ifError := 10 * time.Minute
	if random.IntN(3) == 0 {
		g.stale, ifError = &node.Stale{WhileRefreshed: oneOf(random, 0, time.Second), IfError: ifError}, 0
	}
	for len(g.variants) == 0 || s.differs && len(g.variants) < 3 {
		cfg := node.GroupConfig{
			Replicas: 1 + random.IntN(3), LoadTimeout: loadTimeout, MaxBytes: 1 << 20, TTL: oneOf(random, time.Second, 5*time.Second),
			StaleFor: oneOf(random, 0, 0, 2*time.Second), HotTTL: oneOf(random, 0, 0, time.Second, -1),
		}
		setStaleTimes(&cfg, ifError, oneOf(random, 50*time.Millisecond, 300*time.Millisecond, time.Second))
		g.variants = append(g.variants, cfg)
	}
	g.cfg = g.variants[0]
	g.makeKeys()
	return g
}

// run changes the members a few times, while callers go on.
func (o *outage) run() {
	ctx, cancel := context.WithCancel(o.t.Context())
	var callers sync.WaitGroup
	defer callers.Wait()
	defer cancel()
	o.g.setMood(oneOf(o.random, down, hanging))
	for range 3 {
		own := fork(o.random)
		callers.Go(func() { o.getCached(ctx, own) })
	}
	for range 3 {
		time.Sleep(time.Duration(o.random.IntN(3000)) * time.Millisecond)
		o.writeOnly(o.random, oneOf(o.random, o.written...), o.random.IntN(3) > 0)
		oneOf(o.random, o.addMember, o.restartInTurn, o.restartTogether)()
		o.agree(time.Minute)
		for _, m := range o.running() {
			own := fork(o.random)
			callers.Go(func() { o.get(own, m, oneOf(own, o.written...)) })
		}
		o.countLoads(4 * time.Second)
		o.g.setMood(oneOf(o.random, down, hanging))
	}
	o.g.setMood(down) // so no caller is left waiting
}

// restartInTurn restarts each member when the one before is back.
func (o *outage) restartInTurn() {
	for _, m := range o.healthy() {
		o.leave(m)
		time.Sleep(o.gap(2 * time.Second))
		o.startAgain(m)
		o.agree(time.Minute)
		time.Sleep(o.gap(2 * time.Second))
	}
}

// restartTogether stops all members at once, and starts them while Gets still wait for snapshots.
func (o *outage) restartTogether() {
	o.allBack.Store(int64(ongoing))
	o.stopped = o.healthy()
	defer o.begin(&trouble{what: "a restart of all", members: hostsOf(o.stopped), ends: true})()
	var leaves sync.WaitGroup
	for _, m := range o.stopped {
		leaves.Go(o.drawStop(m))
	}
	leaves.Wait()
	time.Sleep(o.gap(5 * time.Second))
	o.shuffle()
	for _, m := range o.stopped {
		time.Sleep(o.gap(snapshotWait / 2 / time.Duration(len(o.stopped))))
		o.startAgain(m)
	}
	time.Sleep(o.inTerms(restoring))
	o.allBack.Store(int64(o.now()))
}

// getCached has a caller get cached keys until ctx ends.
func (o *outage) getCached(ctx context.Context, random *rand.Rand) {
	for ; ctx.Err() == nil && !o.t.Failed(); time.Sleep(time.Duration(random.IntN(150)) * time.Millisecond) {
		usable := o.usable()
		if len(usable) == 0 {
			continue
		}
		c := call{key: oneOf(random, o.cached...), at: oneOf(random, usable...), patience: patience}
		c.also = o.wrongAnswer
		ctx, cancel := context.WithTimeout(o.t.Context(), patience)
		if random.IntN(5) == 0 {
			o.callGetMany(ctx, c, o.cached)
		} else {
			_ = o.callGet(ctx, c)
		}
		cancel()
	}
}

// wrongAnswer says what is wrong with the answer to a Get of a cached key.
func (o *outage) wrongAnswer(c call, err error) error {
	if err != nil {
		return fmt.Errorf("it was cached, and may stand in for %v", o.g.staleOf(&state{}).IfError)
	}
	if soft := most(o.g.variants, softTimeoutOf); c.ended-c.began > soft+beyondSoft && time.Duration(o.allBack.Load()) < c.began {
		return fmt.Errorf("it has waited for much longer than the SoftTimeout of %v", soft)
	}
	return nil
}

// countLoads lets a time pass, and checks that each cached key is loaded about once a second at
// most.
func (o *outage) countLoads(d time.Duration) {
	from := o.now()
	time.Sleep(d)
	for _, k := range o.cached {
		k.mu.Lock()
		loads := len(slices.DeleteFunc(slices.Clone(k.reads), func(r *read) bool { return r.began < from }))
		k.mu.Unlock()
		if loads > int(d/retryAfter)+2 {
			o.broken("%q has a stale value, and was loaded %d times from %.4f to %.4f\n%s", k.name, loads, from.Seconds(), o.now().Seconds(),
				k.history())
		}
	}
}
