package loadlease

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"time"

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

	// A value that its owner has not taken within writeBackTimeout stays only with its lessee.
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

// unwritten has the values that the owners may lack. Registry.mu guards it.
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
	isSending bool // guarded by Registry.mu
}

func (reg *Registry) maxUnwrittenBytes() int64 {
	return reg.Loads.Store.Raw.MaxBytes() / unwrittenShare
}

// WriteBack has a value written back soon, in place of any older one. It does not block.
func (reg *Registry) WriteBack(key string, l Loaded) {
	now, delay := time.Now(), writeBackDelay
	if l.Needed != 0 {
		delay = min(delay, l.Needed/2)
	}
	v := &unwrittenValue{Loaded: l, key: key, at: now, due: now.Add(delay)}
	reg.mu.Lock()
	defer reg.mu.Unlock()
	if old := reg.values[key]; reg.isClosed || (old != nil && old.Version > l.Version) {
		return
	}
	reg.forgetLocked(key)
	if reg.values == nil {
		reg.values = make(map[string]*unwrittenValue)
	}
	reg.values[key] = v
	reg.unwrittenBytes += l.Bytes
	if reg.unwrittenBytes >= reg.maxUnwrittenBytes() || reg.IsLeaving() {
		reg.hurryLocked()
	} else {
		reg.scheduleLocked(v.due)
	}
}

// Unwritten returns the Loaded.Value of a key that its owner may still lack, or nil.
func (reg *Registry) Unwritten(key string) any {
	if reg == nil {
		return nil
	}
	reg.mu.Lock()
	defer reg.mu.Unlock()
	if v := reg.values[key]; v != nil {
		return v.Value
	}
	return nil
}

func (reg *Registry) forgetLocked(key string) {
	if v := reg.values[key]; v != nil {
		reg.unwrittenBytes -= v.Bytes
		delete(reg.values, key)
	}
}

// hurryLocked has all values written back at once.
func (reg *Registry) hurryLocked() {
	reg.isHurried = true
	reg.scheduleLocked(time.Now())
}

// scheduleLocked begins a write-back no later than at a time.
func (reg *Registry) scheduleLocked(at time.Time) {
	if !reg.timerAt.IsZero() && !at.Before(reg.timerAt) {
		return
	}
	reg.timerAt = at
	if reg.timer != nil {
		reg.timer.Reset(time.Until(at))
		return
	}
	reg.timer = time.AfterFunc(time.Until(at), func() {
		reg.Tasks.Do(func() { reg.writeBack(reg.Context, reg.takeDue()) })
	})
}

// takeDue returns the values to send now, and schedules the others.
func (reg *Registry) takeDue() (due []*unwrittenValue) {
	reg.mu.Lock()
	defer reg.mu.Unlock()
	soon := time.Now().Add(writeBackSlack)
	reg.timerAt = time.Time{}
	for _, v := range reg.values {
		switch {
		case v.isSending:
		case reg.isHurried || v.due.Before(soon):
			v.isSending = true
			due = append(due, v)
		default:
			reg.scheduleLocked(v.due)
		}
	}
	reg.isHurried = false
	return due
}

// Leave writes back all values. Call it before the member drains, so that each key has an owner
// which hands the value off or saves it, even if all members shut down.
func (reg *Registry) Leave(ctx context.Context) {
	if reg == nil {
		return
	}
	reg.mu.Lock()
	all := slices.Collect(maps.Values(reg.values))
	reg.mu.Unlock()
	reg.writeBack(ctx, all)
}

// Close drops the unwritten values, and all later ones.
func (reg *Registry) Close() {
	if reg == nil {
		return
	}
	reg.mu.Lock()
	defer reg.mu.Unlock()
	if reg.timer != nil {
		reg.timer.Stop()
	}
	reg.unwritten = unwritten{isClosed: true}
}

func (reg *Registry) writeBack(ctx context.Context, values []*unwrittenValue) {
	defer reg.endWriteBack(values)
	slices.SortFunc(values, func(a, b *unwrittenValue) int { return cmp.Compare(a.key, b.key) }) // for the replay of simulations
	entries := make([]handoff.Loose, 0, len(values))
	for _, v := range values {
		data := reg.Lessee.Encode(v.Value)
		if data == nil {
			continue
		}
		e := reg.Loads.Store.Expiry.Outcome(keystate.Answer{Data: data, TTL: v.TTL, Mark: uint64(v.Mark)}).Keep
		e.Version = v.Version
		entries = append(entries, handoff.Loose{Key: v.key, Entry: *e, Loaded: v.at})
	}
	sending, cancel := context.WithTimeout(ctx, writeBackTimeout)
	defer cancel()
	reg.Handoff.HandOverLoose(sending, entries, func(m *message.Handoff) bool {
		return !errors.Is(reg.Store(sending, m).Err, message.ErrOtherView)
	})
}

// endWriteBack forgets some values, unless they were replaced meanwhile.
func (reg *Registry) endWriteBack(values []*unwrittenValue) {
	reg.mu.Lock()
	defer reg.mu.Unlock()
	for _, v := range values {
		if reg.values[v.key] == v {
			reg.forgetLocked(v.key)
		}
	}
	if len(reg.values) == 0 { // a map never shrinks
		reg.values = nil
	}
}
