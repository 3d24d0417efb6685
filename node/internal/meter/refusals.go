package meter

import (
	"sync/atomic"
	"time"

	"github.com/rs/zerolog"

	"github.com/p2pcache/p2pcache/node/internal/redact"
)

const (
	// refusalPause is the minimum interval between a group's log lines with the same cause. An
	// uncached value is reloaded for each Get, which would otherwise repeat the line.
	refusalPause = 10 * time.Second

	// MaxRefusalLines is how many lines all groups of a node may log in a second.
	MaxRefusalLines = 10
)

// Refusals logs what a group refuses because of a limit that an operator can raise. A nil Refusals
// logs nothing. The methods may be called concurrently, and with any lock held.
type Refusals struct {
	Group string
	Keys  *redact.Keys
	Log   *zerolog.Logger // must not block
	Lines zerolog.Sampler // shared by all groups

	next [numCauses]atomic.Int64 // when each cause may next be logged, in Unix ns
}

type cause int

const (
	longKey cause = iota
	longValue
	noRoom
	noSlot
	numCauses
)

// LongKey logs a key that exceeds the length limit. The argument most is that limit in bytes.
func (r *Refusals) LongKey(key string, most int) {
	r.lineWithKey(longKey, key).Int("limit", most).Msg(`rejected a key that is too long; raise the group's option "max-key"`)
}

// LongValue logs a value, whose length may be unknown, that exceeds the byte limit given as most.
func (r *Refusals) LongValue(key string, most int) {
	r.lineWithKey(longValue, key).Int("limit", most).Msg(`rejected a value that is too large; raise the group's option "max-value"`)
}

// NoRoom logs a value of the given bytes that is too large to cache in a group of the given size.
func (r *Refusals) NoRoom(key string, bytes int, size int64) {
	r.lineWithKey(noRoom, key).Int("bytes", bytes).Int64("size", size).
		Msg("value is too large to cache; raise the group's size to more than twice the value's size")
}

// NoSlot logs a load that got no slot in time. The argument most is the limit on concurrent loads.
func (r *Refusals) NoSlot(most int) {
	r.line(noSlot).Int("limit", most).
		Msg("rejected a load because too many are queued for the origin; raise the group's max-loads if the origin has spare capacity")
}

// line starts a log line, or returns nil if the line is rate-limited.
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
