package meter

import (
	"sync/atomic"
	"time"

	"github.com/rs/zerolog"

	"github.com/p2pcache/p2pcache/node/internal/redact"
)

const (
	// refusalPause is the least time between two lines of a group with the same cause. A value that
	// is not kept is loaded for each Get, and one line says all about that.
	refusalPause = 10 * time.Second

	// MaxRefusalLines is how many lines all groups of a node may log in a second.
	MaxRefusalLines = 10
)

// Refusals logs what a group refuses because of a limit that an operator can raise. A nil Refusals
// logs nothing. The methods may be called concurrently, and with any lock.
type Refusals struct {
	Group string
	Keys  *redact.Keys
	Log   *zerolog.Logger // must not block
	Lines zerolog.Sampler // shared by all groups

	next [numCauses]atomic.Int64 // from when on each cause is logged again, in Unix ns
}

type cause int

const (
	longKey cause = iota
	longValue
	noRoom
	noSlot
	numCauses
)

// LongKey logs a key with more than most bytes.
func (r *Refusals) LongKey(key string, most int) {
	r.lineWithKey(longKey, key).Int("limit", most).Msg(`rejected a key that is too long; raise the group's option "max-key"`)
}

// LongValue logs a value with more than most bytes. Its length may be unknown.
func (r *Refusals) LongValue(key string, most int) {
	r.lineWithKey(longValue, key).Int("limit", most).Msg(`rejected a value that is too large; raise the group's option "max-value"`)
}

// NoRoom logs a value that would take too much of a group of a size.
func (r *Refusals) NoRoom(key string, bytes int, size int64) {
	r.lineWithKey(noRoom, key).Int("bytes", bytes).Int64("size", size).
		Msg("value is too large to cache; raise the group's size to more than twice the value's size")
}

// NoSlot logs a load that was refused because the most loads were running for too long.
func (r *Refusals) NoSlot(most int) {
	r.line(noSlot).Int("limit", most).
		Msg("rejected a load because too many are queued for the origin; raise the group's max-loads if the origin has spare capacity")
}

// line begins a line, or returns nil if there have been too many.
func (r *Refusals) line(c cause) *zerolog.Event {
	if r == nil {
		return nil
	}
	now, next := time.Now().UnixNano(), r.next[c].Load()
	isDue := now >= next || next-now > int64(refusalPause) // the clock may have been set back
	if !isDue || !r.Lines.Sample(zerolog.WarnLevel) || !r.next[c].CompareAndSwap(next, now+int64(refusalPause)) {
		return nil
	}
	return r.Log.Warn().Str("group", r.Group)
}

func (r *Refusals) lineWithKey(c cause, key string) *zerolog.Event {
	e := r.line(c)
	if e == nil {
		return nil
	}
	return e.Str("key", r.Keys.ForLog(key))
}
