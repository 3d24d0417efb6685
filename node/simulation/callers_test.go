package simulation_test

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"runtime"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/p2pcache/p2pcache/node"
)

// patience is the deadline of callers who expect an answer whatever happens to other members.
const patience = 15 * time.Second

// call is one call of a user, or of a Loader.
type call struct {
	key      *key
	at       *member
	began    time.Duration
	ended    time.Duration
	patience time.Duration
	nested   bool   // a Loader makes it, with its own context
	gaveUp   bool   // its context had ended when it returned
	waits    string // what Gets waited for shortly before its deadline: see watch

	also func(call, error) error // says what else is wrong with its answer; nil: the usual rules only
}

// watch returns a function that tells what the Gets of all members waited for shortly before the
// deadline of one that begins now. It tells nothing if that one has returned by then.
func watch() (waits func() string) {
	stacks := make(chan string, 1)
	timer := time.AfterFunc(patience-time.Second, func() {
		all := make([]byte, 16<<20)
		all = all[:runtime.Stack(all, true)]
		var gets []string
		for stack := range strings.SplitSeq(string(all), "\n\n") {
			if strings.Contains(stack, "node.(*Group)") {
				gets = append(gets, stack)
			}
		}
		stacks <- strings.Join(gets, "\n\n")
	})
	return func() string {
		if timer.Stop() {
			return ""
		}
		return <-stacks
	}
}

// use has one user call random members until ctx ends.
func (s *simulation) use(ctx context.Context, random *rand.Rand) {
	for ctx.Err() == nil && !s.t.Failed() {
		time.Sleep(time.Duration(random.ExpFloat64() * float64(s.pace)))
		running := s.usable()
		if len(running) == 0 {
			continue
		}
		at, g := running[random.IntN(len(running))], s.groups[random.IntN(len(s.groups))]
		k := g.keys[min(random.IntN(keysOfGroup), random.IntN(keysOfGroup))] // some are hot
		switch n := random.IntN(100); {
		case n < 8:
			s.write(random, k)
		case n == 8:
			s.purge(random, g)
		case n == 9 && g.layer == nil:
			s.removeMany(random, g)
		case n < 20:
			s.getMany(at, g)
		default:
			s.get(random, at, k)
		}
	}
}

// usable lists the members that have users.
func (s *simulation) usable() []*member {
	return slices.DeleteFunc(s.running(), func(m *member) bool { return !m.used.Load() })
}

func (s *simulation) get(random *rand.Rand, at *member, k *key) {
	c := call{key: k, at: at, patience: patience}
	if random.IntN(5) == 0 {
		c.patience = time.Duration(1+random.IntN(200)) * time.Millisecond
	}
	ctx, cancel := s.callContext(&c.patience, 10)
	defer cancel()
	_ = s.callGet(ctx, c)
}

// callGet makes a call with Get, judges the answer, and returns its error. A group that is closed
// may fail, but must return no old value.
func (s *simulation) callGet(ctx context.Context, c call) error {
	at, k := c.at, c.key
	if k.group.layer != nil {
		return k.group.layer.get(ctx, c)
	}
	g := at.last[k.group.index].Load()
	if g == nil {
		return node.ErrClosed
	}
	waits := watch()
	defer k.beginWait(ctx)()
	c.began = s.now()
	v, err := g.Get(ctx, k.name)
	c.ended, c.waits, c.gaveUp = s.now(), waits(), ctx.Err() != nil
	k.addGet(c)
	if !at.ending.Load() && (err == nil || !at.hasLeft(k.group, g)) {
		s.counts.gets.Add(1)
		s.judge(c, v, err)
	}
	return err
}

// hasLeft reports whether a member has closed a group since a call began. The call may have failed
// for that.
func (m *member) hasLeft(g *group, made *node.Group) bool {
	return m.ending.Load() || m.groups[g.index].Load() != made
}

func (s *simulation) getMany(at *member, g *group) {
	c := call{at: at, patience: patience}
	ctx, cancel := s.callContext(&c.patience, 10)
	defer cancel()
	s.callGetMany(ctx, c, g.keys)
}

// callGetMany makes a call with GetMany, for keys of one group, and judges the answer for each.
func (s *simulation) callGetMany(ctx context.Context, c call, keys []*key) {
	g := keys[0].group
	if g.layer != nil {
		g.layer.getMany(ctx, c)
		return
	}
	var names []string
	for _, k := range keys {
		names = append(names, k.name)
	}
	made := c.at.groups[g.index].Load()
	if made == nil {
		return
	}
	for _, k := range keys {
		defer k.beginWait(ctx)()
	}
	c.began = s.now()
	values, err := made.GetMany(ctx, names)
	c.ended, c.gaveUp = s.now(), ctx.Err() != nil
	for _, k := range keys {
		k.addGet(c)
	}
	if c.at.hasLeft(g, made) {
		return
	}
	s.counts.gets.Add(int64(len(names)))
	for _, k := range keys {
		c.key = k
		if v, found := values[k.name]; found {
			s.judge(c, v, nil)
		} else {
			s.judge(c, v, errorFor(k.name, err))
		}
	}
}

// errorFor returns why a key is missing from the result of a GetMany that has returned err.
func errorFor(name string, err error) error {
	joined, ok := err.(interface{ Unwrap() []error })
	if !ok {
		return cmp.Or(err, node.ErrNotFound)
	}
	for _, one := range joined.Unwrap() {
		if named, ok := one.(interface{ Key() string }); ok && named.Key() == name {
			return one
		}
		if strings.HasPrefix(one.Error(), fmt.Sprintf("key %q", name)) { // as in package memo
			return one
		}
	}
	return node.ErrNotFound
}

// startCold has many callers get keys that nobody holds, while nothing is wrong with the cluster.
// Most histories have too much trouble for the model to judge loads strictly otherwise.
func (s *simulation) startCold(random *rand.Rand) {
	groups := slices.DeleteFunc(slices.Clone(s.groups), func(g *group) bool { return !g.origin })
	if len(groups) == 0 {
		return
	}
	// A member finds out that another one answers again only if it has a request for that one.
	for range 3 {
		time.Sleep(s.settling/3 + time.Second)
		for _, g := range groups {
			s.purge(random, g)
			for _, m := range s.running() {
				s.getMany(m, g)
			}
		}
	}
	time.Sleep(time.Second)
	for _, mood := range []int32{healthy, slow, partial} {
		if s.t.Failed() {
			return
		}
		var lag time.Duration
		for _, g := range groups {
			s.purge(random, g)
			g.setMood(mood)
			lag = max(lag, most(g.variants, originLagOf))
		}
		time.Sleep(lag + slack + time.Millisecond) // the purge explains no second load then
		var callers sync.WaitGroup
		for _, g := range groups {
			for range users {
				own := fork(random)
				callers.Go(func() { s.getCold(own, g, mood == slow) })
			}
		}
		callers.Wait()
		time.Sleep(time.Second) // the loads that nobody waits for end
		for _, g := range groups {
			g.setMood(healthy)
		}
	}
}

// getCold is one caller of startCold. An impatient one mostly leaves before a slow load ends.
func (s *simulation) getCold(random *rand.Rand, g *group, impatient bool) {
	running := s.usable()
	for i := range 8 {
		c := call{key: g.keys[random.IntN(keysOfGroup)], at: running[random.IntN(len(running))], patience: patience}
		if impatient && (i < 4 || random.IntN(4) > 0) {
			c.patience = time.Duration(1+random.IntN(150)) * time.Millisecond
		}
		time.Sleep(time.Duration(random.IntN(3000)) * time.Microsecond)
		ctx, cancel := context.WithTimeout(s.t.Context(), c.patience)
		if random.IntN(2) == 0 {
			s.callGetMany(ctx, c, g.keys)
		} else {
			_ = s.callGet(ctx, c)
		}
		cancel()
	}
}

// write gives a key a new state, and tells the cluster.
func (s *simulation) write(random *rand.Rand, k *key) {
	k.writing <- struct{}{}
	defer func() { <-k.writing }()
	remove := random.IntN(3) == 0
	next := k.next(remove && (!k.group.origin || random.IntN(2) == 0), !remove)
	var gets sync.WaitGroup
	if random.IntN(2) == 0 {
		s.getAround(&gets, random, k)
		defer gets.Wait()
		defer func() { s.getAround(&gets, random, k) }()
	}
	s.tellKey(random, k, next)
}

// writeOnly is write without Gets around it, which may wait for seconds during a restart.
func (s *simulation) writeOnly(random *rand.Rand, k *key, remove bool) {
	k.writing <- struct{}{}
	defer func() { <-k.writing }()
	s.tellKey(random, k, k.next(remove && (!k.group.origin || random.IntN(2) == 0), !remove))
}

// tellKey tells the cluster of the new state of a key.
func (s *simulation) tellKey(random *rand.Rand, k *key, next *state) {
	s.tell(random, []*key{k}, []*state{next}, func(ctx context.Context, at *node.Group) error {
		switch {
		case !next.wasSet:
			return k.remove(ctx, at)
		case !k.group.origin && next.number%4 == 0: // an update promises the same as a Set
			_, err := at.Update(ctx, k.name, node.Update{Op: node.Put, Data: k.value(next.number).Data})
			return err
		}
		return at.Set(ctx, k.name, k.value(next.number))
	})
}

// getAround gets a key at some members at once, now or within the next milliseconds.
func (s *simulation) getAround(gets *sync.WaitGroup, random *rand.Rand, k *key) {
	running := s.usable()
	if len(running) == 0 {
		return
	}
	for range 3 {
		at, own := running[random.IntN(len(running))], rand.New(rand.NewPCG(random.Uint64(), 0))
		gets.Go(func() {
			time.Sleep(time.Duration(own.IntN(4000)) * time.Microsecond)
			if !at.ending.Load() {
				s.get(own, at, k)
			}
		})
	}
}

// removeMany gives about half of a group's keys a new state, and removes them with one call.
func (s *simulation) removeMany(random *rand.Rand, g *group) {
	var keys []*key
	var names []string
	var states []*state
	for i, k := range g.keys {
		if i > 0 && random.IntN(2) == 0 {
			continue
		}
		k.writing <- struct{}{}
		defer func() { <-k.writing }()
		keys, names = append(keys, k), append(names, k.name)
		states = append(states, k.next(!g.origin || random.IntN(4) == 0, false))
	}
	s.tell(random, keys, states, func(ctx context.Context, at *node.Group) error {
		return at.Remove(ctx, names...)
	})
}

// purge gives all keys of a group a new state, and has the cluster forget the old ones.
func (s *simulation) purge(random *rand.Rand, g *group) {
	var states []*state
	for _, k := range g.keys {
		k.writing <- struct{}{}
		defer func() { <-k.writing }()
		states = append(states, k.next(!g.origin || random.IntN(4) == 0, false))
	}
	s.tell(random, g.keys, states, func(ctx context.Context, at *node.Group) error {
		if g.layer != nil {
			return g.layer.purge(ctx, at)
		}
		if g.prefix {
			return at.RemovePrefix(ctx, "key/")
		}
		return at.Purge(ctx)
	})
}

// tell tells the cluster of new states, through one member after the other until one confirms them.
// A removal from a group with an origin is not repeated if it was cancelled, because it goes on.
func (s *simulation) tell(random *rand.Rand, keys []*key, states []*state, change func(context.Context, *node.Group) error) {
	for range 4 {
		running := s.usable()
		if len(running) == 0 {
			return
		}
		at := running[random.IntN(len(running))]
		g := keys[0].group
		made := at.groups[g.index].Load()
		if made == nil {
			continue
		}
		w := &write{began: s.now(), patience: patience}
		if random.IntN(5) == 0 {
			w.patience = time.Duration(10+random.IntN(490)) * time.Millisecond
		}
		ctx, cancel := s.callContext(&w.patience, 10)
		w.err = change(ctx, made)
		w.ended = s.now()
		cancelled := errors.Is(ctx.Err(), context.Canceled)
		cancel()
		s.noteWrite()
		confirmed := w.err == nil && !at.hasLeft(g, made)
		for i, k := range keys {
			k.tell(states[i], at, w, confirmed)
			k.note("write of state %d (absent: %v) through %s since %.4f: %v", states[i].number, states[i].absent, at.name,
				w.began.Seconds(), w.err)
		}
		s.judgeWrite(at, w)
		if confirmed {
			s.counts.writes.Add(1)
			return
		}
		s.counts.refused.Add(1)
		switch {
		case cancelled && g.origin && !states[0].wasSet:
			s.closing.Go(func() { s.awaitRemoval(removal{at, made, keys, states, w.began}) })
			return
		case cancelled, errors.Is(w.err, node.ErrClosed):
			time.Sleep(onItsWay)
		case errors.Is(w.err, context.DeadlineExceeded):
			time.Sleep(time.Second)
		}
	}
}
