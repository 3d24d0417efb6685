package loadlease

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	"github.com/p2pcache/p2pcache/lru"
	"github.com/p2pcache/p2pcache/node/internal/expiry"
	"github.com/p2pcache/p2pcache/node/internal/handoff"
	"github.com/p2pcache/p2pcache/node/internal/keystate"
	"github.com/p2pcache/p2pcache/node/internal/message"
)

const (
	// A value is written back once it has lasted for writeBackDelay. One that is replaced sooner is
	// never encoded. Values that are due within writeBackSlack of each other share a request.
	writeBackDelay = 2 * time.Second
	writeBackSlack = writeBackDelay / 4

	// After writeBackTimeout, the values go to this member's store, and package handoff retries.
	writeBackTimeout = 5 * time.Second

	// Values that take more than 1/unwrittenShare of the group's size are written back at once.
	unwrittenShare = 8
)

// Loaded is a value that was loaded under a lease.
type Loaded struct {
	Value   any   // for Lessee.Encode
	Bytes   int64 // on the heap
	Version uint64
	TTL     time.Duration // 0: it does not expire
	Mark    expiry.Mark

	// Needed is how soon the lessee itself will ask the owner for the value; 0: never.
	Needed time.Duration
}

// unwritten has the values that the owners may lack. Group.mu guards it.
type unwritten struct {
	values         map[string]*unwrittenValue
	unwrittenBytes int64

	isClosed  bool
	isHurried bool // all values are due
	timer     *time.Timer
	timerAt   time.Time // zero unless the timer runs
}

type unwrittenValue struct {
	Loaded
	key       string
	at, due   time.Time
	isSending bool // guarded by Group.mu
}

func (g *Group) maxUnwrittenBytes() int64 { return g.Loads.MaxBytes() / unwrittenShare }

// WriteBack has a value written back soon, in place of any older one. It does not block.
func (g *Group) WriteBack(key string, l Loaded) {
	now, delay := time.Now(), writeBackDelay
	if l.Needed != 0 {
		delay = min(delay, l.Needed/2)
	}
	v := &unwrittenValue{Loaded: l, key: key, at: now, due: now.Add(delay)}
	g.mu.Lock()
	defer g.mu.Unlock()
	if old := g.values[key]; g.isClosed || (old != nil && old.Version > l.Version) {
		return
	}
	g.forgetLocked(key)
	if g.values == nil {
		g.values = make(map[string]*unwrittenValue)
	}
	g.values[key] = v
	g.unwrittenBytes += l.Bytes
	if g.unwrittenBytes >= g.maxUnwrittenBytes() || g.IsLeaving() {
		g.hurryLocked()
	} else {
		g.scheduleLocked(v.due)
	}
}

// Unwritten returns the Loaded.Value of a key that its owner may still lack, or nil.
func (g *Group) Unwritten(key string) any {
	if g == nil {
		return nil
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	if v := g.values[key]; v != nil {
		return v.Value
	}
	return nil
}

func (g *Group) forgetLocked(key string) {
	if v := g.values[key]; v != nil {
		g.unwrittenBytes -= v.Bytes
		delete(g.values, key)
	}
}

// hurryLocked has all values written back at once.
func (g *Group) hurryLocked() {
	g.isHurried = true
	g.scheduleLocked(time.Now())
}

// scheduleLocked begins a write-back no later than at a time.
func (g *Group) scheduleLocked(at time.Time) {
	if !g.timerAt.IsZero() && !at.Before(g.timerAt) {
		return
	}
	g.timerAt = at
	if g.timer != nil {
		g.timer.Reset(time.Until(at))
		return
	}
	g.timer = time.AfterFunc(time.Until(at), func() {
		g.Tasks.Do(func() { g.writeBack(g.Context, g.takeDue(), true) })
	})
}

// takeDue returns the values to send now, and schedules the others.
func (g *Group) takeDue() (due []*unwrittenValue) {
	g.mu.Lock()
	defer g.mu.Unlock()
	soon := time.Now().Add(writeBackSlack)
	g.timerAt = time.Time{}
	for _, v := range g.values {
		switch {
		case v.isSending:
		case g.isHurried || v.due.Before(soon):
			v.isSending = true
			due = append(due, v)
		default:
			g.scheduleLocked(v.due)
		}
	}
	g.isHurried = false
	return due
}

// Leave moves the unwritten values to this member's store, so that the shutdown hands them off or
// saves them. Their owners may be shutting down too. Call it before the member drains.
func (g *Group) Leave(ctx context.Context) {
	if g == nil {
		return
	}
	g.mu.Lock()
	all := slices.Collect(maps.Values(g.values))
	g.mu.Unlock()
	g.writeBack(ctx, all, false)
}

// Close drops the unwritten values, and all later ones.
func (g *Group) Close() {
	if g == nil {
		return
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.timer != nil {
		g.timer.Stop()
	}
	g.unwritten = unwritten{isClosed: true}
}

func (g *Group) writeBack(ctx context.Context, values []*unwrittenValue, sends bool) {
	defer g.endWriteBack(values)
	slices.SortFunc(values, func(a, b *unwrittenValue) int { return cmp.Compare(a.key, b.key) }) // for the replay of simulations
	entries := make([]handoff.Loose, 0, len(values))
	for _, v := range values {
		data := g.Lessee.Encode(v.Value)
		if data == nil {
			continue
		}
		e := g.Loads.Expiry.Outcome(keystate.Answer{Data: data, TTL: v.TTL, Mark: uint64(v.Mark)}, lru.Owned).Keep
		e.Version = v.Version
		entries = append(entries, handoff.Loose{Key: v.key, Entry: *e, Loaded: v.at})
	}
	sending, cancel := context.WithTimeout(ctx, writeBackTimeout)
	defer cancel()
	g.Handoff.HandOverLoose(sending, entries, sends, func(m *message.Handoff) { g.Store(sending, m) })
}

// endWriteBack forgets some values, unless they were replaced meanwhile.
func (g *Group) endWriteBack(values []*unwrittenValue) {
	g.mu.Lock()
	defer g.mu.Unlock()
	for _, v := range values {
		if g.values[v.key] == v {
			g.forgetLocked(v.key)
		}
	}
	if len(g.values) == 0 { // a map never shrinks
		g.values = nil
	}
}
