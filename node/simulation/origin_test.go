package simulation_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/p2pcache/p2pcache/node"
)

// The errors of an origin.
var (
	errOrigin = errors.New("the origin fails")
	errRow    = errors.New("the row is damaged")
)

// batch is one call of a Loader.
type batch struct {
	g      *group
	at     *member
	names  []string
	loads  []load // one for each name
	values map[string]node.Value
	mood   int32
}

// load is the group's Loader on a member.
func (g *group) load(ctx context.Context, m *member, name string) (node.Value, error) {
	found, err := g.loadMany(ctx, m, []string{name})
	v, ok := found[name]
	if err == nil && !ok {
		err = noRow(name)
	}
	if previous, held := node.Previous(ctx); held && err == nil && previous.String() == v.String() {
		return node.Value{}, node.ErrUnchanged
	}
	return v, err
}

const originPanic = "the origin panics"

func noRow(name string) error { return fmt.Errorf("no row %s: %w", name, node.ErrNotFound) }

// loadMany is the group's LoadMany on a member. It reads the states first, and then takes its time.
func (g *group) loadMany(ctx context.Context, m *member, names []string) (map[string]node.Value, error) {
	if g.stale != nil {
		node.SetStale(ctx, *g.stale)
	}
	if g.keeps {
		node.KeepForPrevious(ctx)
	}
	g.s.counts.loads.Add(int64(len(names)))
	b := &batch{g: g, at: m, names: names, loads: make([]load, len(names)), mood: g.moodFor(m)}
	for i, name := range names {
		b.loads[i] = load{at: m, with: names, began: g.s.now()}
		defer func() { g.key(name).addLoad(&b.loads[i], g.s.now()) }()
		defer g.key(name).beginRead(&b.loads[i])()
	}
	defer g.doubts.watch(b)()
	g.slots.take(m, g.s.now())
	defer func() { g.slots.free(m, g.s.now()) }()
	delay := time.Duration(g.below(4000)) * time.Microsecond
	switch {
	case b.mood == slow:
		delay += time.Duration(g.below(300)) * time.Millisecond
	case b.mood == hanging:
		for g.moodFor(m) == hanging && ctx.Err() == nil {
			sleep(ctx, 250*time.Millisecond)
		}
	case b.mood == down && g.mood.Load() == refusing:
		return nil, errPassword
	case b.mood == down, b.mood == failing && g.below(2) == 0:
		return nil, errOrigin
	case b.mood == panicking && g.below(2) == 0:
		panic(originPanic)
	}
	b.read()
	if g.needs != nil {
		sleep(ctx, delay/2) // others join the load before it gets a key, and after that
		b.getNeeded(ctx)
		delay -= delay / 2
	}
	if sleep(ctx, delay); ctx.Err() != nil {
		b.mark(func(l *load) {
			l.cancelled = errors.Is(ctx.Err(), context.Canceled) && !m.ending.Load() && m.groups[g.index].Load() != nil
		})
		return nil, ctx.Err()
	}
	b.mark(func(l *load) { l.ok = true })
	if b.mood == partial {
		return b.failInPart()
	}
	return b.values, nil
}

func sleep(ctx context.Context, d time.Duration) {
	select {
	case <-time.After(d):
	case <-ctx.Done():
	}
}

// mark changes the load of each key.
func (b *batch) mark(change func(*load)) {
	for i := range b.loads {
		change(&b.loads[i])
	}
}

// read reads the states of the keys.
func (b *batch) read() {
	g := b.g
	b.values = make(map[string]node.Value)
	for i, name := range b.names {
		k, l := g.key(name), &b.loads[i]
		found := k.state()
		switch {
		case b.mood == lagging: // by more than it should
			found = k.stateOf(time.Duration(g.below(2000))*time.Millisecond, l.began)
		case g.cfg.OriginLag > 0:
			found = k.stateBefore(time.Duration(g.below(int(g.cfg.OriginLag))), l.began)
		}
		k.note("a load at %s finds state %d", b.at.name, found.number)
		if l.number, l.absent = found.number, found.absent; !found.absent {
			b.values[name] = k.value(found.number)
		}
	}
}

// getNeeded gets the keys that those of the batch need. Key i needs key (i-1)/2, and in another
// group key i too. So there is no cycle. The model judges these Gets by themselves, and the Loader
// goes on if they fail.
func (b *batch) getNeeded(ctx context.Context) {
	g := b.g
	var needed []*key
	for _, name := range b.names {
		i := slices.Index(g.keys, g.key(name))
		if parent := g.needs.keys[(i-1)/2]; i > 0 && !slices.Contains(needed, parent) {
			needed = append(needed, parent)
		}
		if same := g.needs.keys[i]; g.needs != g && !slices.Contains(needed, same) {
			needed = append(needed, same)
		}
	}
	if len(needed) == 0 {
		return
	}
	b.mark(func(l *load) { l.nests = true })
	atOnce := 1
	if g.drawBelow(2) == 0 {
		atOnce = len(needed)
	}
	for keys := range slices.Chunk(needed, atOnce) {
		if ctx.Err() != nil {
			return
		}
		deadline, _ := ctx.Deadline()
		c := call{key: keys[0], at: b.at, patience: time.Until(deadline), nested: true}
		g.slots.free(b.at, g.s.now())
		if len(keys) > 1 || g.drawBelow(4) == 0 {
			g.s.callGetMany(ctx, c, keys)
		} else {
			_ = g.s.callGet(ctx, c)
		}
		g.slots.take(b.at, g.s.now())
	}
}

// failInPart returns values beside an error, in one of the ways that LoadMany documents.
func (b *batch) failInPart() (map[string]node.Value, error) {
	var absent []error
	for i, name := range b.names {
		if b.loads[i].absent {
			absent = append(absent, noRow(name))
		}
	}
	way := b.g.drawBelow(6)
	switch {
	case !b.g.many:
		return b.values, b.failRows()[b.names[0]]
	case way < 3 || len(absent) == 0:
		return b.values, b.wrapRows(way)
	case way == 3:
		return b.values, errors.Join(absent...)
	case way == 4: // one error for all absent keys, so they are loaded again
		b.mark(func(l *load) { l.ok = !l.absent || len(absent) == 1 })
		return b.values, absent[0]
	}
	b.mark(func(l *load) { l.ok = len(b.names) == 1 }) // it has returned at the first absent key
	return nil, absent[0]
}

// failRows fails the keys whose rows are damaged, and returns their errors.
func (b *batch) failRows() map[string]error {
	errs := make(map[string]error)
	for i, name := range b.names {
		if k := b.g.key(name); b.g.isDamaged(k) {
			k.note("the load at %s fails", b.at.name)
			b.loads[i].ok, b.loads[i].damaged = false, true
			errs[name] = fmt.Errorf("%s: %w", name, errRow)
			delete(b.values, name)
		}
	}
	return errs
}

// wrapRows returns the errors of failRows as a KeyErrors: plain, wrapped, or with the absent keys.
func (b *batch) wrapRows(way int) error {
	errs := b.failRows()
	switch way {
	case 1:
		return fmt.Errorf("the query: %w", node.KeyErrors(errs))
	case 2:
		for i, name := range b.names {
			if b.loads[i].absent && errs[name] == nil {
				errs[name] = noRow(name)
			}
		}
	}
	return node.KeyErrors(errs)
}
