package simulation_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/p2pcache/p2pcache/node"
)

// Members stop and start as people have them do it: in any order, any number of times, and in turn
// although the others have no room for their values.

// longestWalk keeps all snapshots of a walk well within SnapshotMaxAge.
const longestWalk = 2 * time.Minute

// walk is a restart in which any members stop and start, again and again.
type walk struct {
	*restart
	down []*member // the last processes of the members that do not run
	gets sync.WaitGroup
}

// walk has members stop and start at random, and then starts all that are down. Unless it is
// faulty, all values must be back then.
func (s *simulation) walk(random *rand.Rand, faulty bool) {
	w := &walk{restart: s.newRestart(random, faulty)}
	hosts := hostsOf(w.stopped)
	defer s.begin(&trouble{what: "stops and starts of " + list(hosts), members: hosts, ends: true})()
	w.noteLoss()
	defer w.noteLoss()
	defer s.begin(&trouble{what: "values may be on disk only", members: hosts, onDisk: true})()
	recovers := w.failOrigin()
	for steps, end := 1+random.IntN(8), s.now()+longestWalk; steps > 0 && s.now() < end && !s.t.Failed(); steps-- {
		if w.step(); random.IntN(4) > 0 { // otherwise the next step follows at once
			w.useSome()
			time.Sleep(w.gap(10 * time.Second))
		}
	}
	if random.IntN(2) == 0 { // so those that have stopped before run without the last writers
		w.stopSome(len(s.healthy()))
		w.startSome(1)
		time.Sleep(w.gap(10 * time.Second))
	}
	w.startSome(len(w.down))
	recovers()
	time.Sleep(s.inTerms(restoring))
	w.gets.Wait()
}

// failOrigin sometimes has an origin fail or hang, until recovers is called.
func (w *walk) failOrigin() (recovers func()) {
	g := oneOf(w.random, w.groups...)
	if w.random.IntN(2) == 0 {
		return func() {}
	}
	g.setMood(oneOf(w.random, down, hanging))
	return func() { g.setMood(healthy) }
}

// step stops or starts some members.
func (w *walk) step() {
	up := len(w.healthy())
	switch n := w.random.IntN(10); {
	case n == 0 && up+len(w.down) < min(w.plan.members, 6):
		w.addMember()
	case up == 0 || n < 3 && len(w.down) > 0:
		w.startSome(1 + w.random.IntN(len(w.down)))
	case n < 6:
		w.stopSome(1 + w.random.IntN(up))
	default: // members take turns, so that they miss each other's writes
		w.stopSome(up)
		most := max(1, len(w.down)-1)
		w.startSome(oneOf(w.random, most, 1+w.random.IntN(most)))
	}
}

// stopSome stops so many of the members that run.
func (w *walk) stopSome(count int) {
	w.stopped = w.healthy()
	w.shuffle()
	w.stopped = w.stopped[:count]
	w.stopAll()
	w.down = append(w.down, w.stopped...)
}

// startSome starts so many of the members that are down. It prefers those that have stopped first.
func (w *walk) startSome(count int) {
	for ; count > 0; count-- {
		i := oneOf(w.random, 0, w.random.IntN(len(w.down)))
		w.startAgain(w.down[i])
		if w.down = slices.Delete(w.down, i, i+1); count > 1 {
			time.Sleep(w.gap(2 * time.Second))
		}
	}
}

// useSome writes a few keys, and has all keys read. It does not wait for these Gets, because they
// may wait for members that only a later step starts.
func (w *walk) useSome() {
	usable := w.usable()
	if len(usable) == 0 {
		return
	}
	for _, g := range w.groups {
		for range w.random.IntN(4) {
			w.writeOnly(w.random, oneOf(w.random, g.keys...), w.random.IntN(2) == 0)
		}
		at, after := oneOf(w.random, usable...), w.gap(4*time.Second)
		w.gets.Go(func() {
			time.Sleep(after)
			w.getMany(at, g)
		})
	}
}

// The group of stopFilled. The model does not know it, because it would excuse evictions.
const (
	filledGroup = "filled"
	filledBytes = 4 << 20 // a smaller store evicts before it is 75 % full
)

func filledValue(key string) []byte { return append(make([]byte, 4<<10), key...) }

// makeFilled makes the group of stopFilled on a member, if the history has it.
func (s *simulation) makeFilled(m *member) {
	if !s.fills {
		return
	}
	if _, err := m.NewGroup(filledGroup, node.GroupConfig{MaxBytes: filledBytes}); err != nil {
		s.broken("%s makes a group: %v", m.name, err)
	}
}

// stopFilled fills a group to 55 to 75 %, and stops the members in turn. The last ones have no room
// for the values of the first. All values must be back afterwards, but for those removed meanwhile.
func (s *simulation) stopFilled(random *rand.Rand) {
	time.Sleep(s.notice + time.Second)
	keys := s.fill(filledBytes * int64(55+random.IntN(21)) / 100)
	r := s.newRestart(random, false)
	r.filled = true
	hosts := hostsOf(r.stopped)
	defer s.begin(&trouble{what: "a stop in turn of " + list(hosts), members: hosts, ends: true})()
	back := s.begin(&trouble{what: "values may be on disk only", members: hosts, onDisk: true})
	removed := make(map[string]bool)
	for _, m := range r.stopped {
		for range 3 {
			key := oneOf(random, keys...)
			removed[key] = true
			s.withFilled(m, func(ctx context.Context, g *node.Group) error { return g.Remove(ctx, key) })
		}
		r.drawStop(m)()
		time.Sleep(r.gap(3 * time.Second))
	}
	r.savedEarlier.Store(true)
	r.startAll(back)
	time.Sleep(5 * restoring) // the last member hands over several times what its group holds
	back()
	s.withFilled(oneOf(random, s.healthy()...), func(ctx context.Context, g *node.Group) error {
		values, err := g.GetMany(ctx, keys)
		return errors.Join(err, wrongFilled(keys, removed, values), g.Purge(ctx))
	})
}

// fill sets keys until a member owns so many bytes, and returns them.
func (s *simulation) fill(bytes int64) (keys []string) {
	members, used := s.healthy(), make(map[string]int64)
	for full := false; !full; {
		key := fmt.Sprint("key/", len(keys))
		keys = append(keys, key)
		owner := members[0].Owners(filledGroup, key, 1)[0].Name
		at := members[slices.IndexFunc(members, func(m *member) bool { return m.name == owner })]
		s.withFilled(at, func(ctx context.Context, g *node.Group) error {
			return g.Set(ctx, key, node.Value{Data: filledValue(key)})
		})
		used[owner] += int64(len(filledValue(key)))
		full = used[owner] >= bytes
	}
	return keys
}

// withFilled calls a function with the filled group of a member. An error is a finding.
func (s *simulation) withFilled(m *member, call func(context.Context, *node.Group) error) {
	ctx, cancel := context.WithTimeout(s.t.Context(), patience)
	defer cancel()
	g, _ := m.Group(filledGroup)
	if err := call(ctx, g); err != nil {
		s.broken("the filled group of %s at %.4f: %v", m.name, s.now().Seconds(), err)
	}
}

// wrongFilled says which values are lost, or are back although they were removed.
func wrongFilled(keys []string, removed map[string]bool, values map[string]node.Value) error {
	var lost []string
	for _, key := range keys {
		switch v, found := values[key]; {
		case removed[key] && found:
			return fmt.Errorf("%q was removed, and is back", key)
		case !removed[key] && !bytes.Equal(v.Data, filledValue(key)):
			lost = append(lost, key)
		}
	}
	if len(lost) > len(removed)/4 { // the record of a removal may evict a value from a full member
		return fmt.Errorf("%d of %d values are lost, such as %q", len(lost), len(keys), lost[0])
	}
	return nil
}
