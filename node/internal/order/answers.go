package order

import (
	"bytes"
	"context"
	"maps"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/p2pcache/p2pcache/node/internal/message"
	"github.com/p2pcache/p2pcache/transport"
)

const (
	// The stored answers to members may use 1/answerShare of the size of the largest group written
	// to, clamped to these limits. A fixed limit could be several times the size of a small group.
	// The answers to clients always get maxAnswerBytes: client requests have no stamp, so a
	// repeated update would be applied again once its answer is evicted.
	answerShare    = 16
	minAnswerBytes = 256 << 10
	maxAnswerBytes = 4 << 20

	// answerBytes is the memory overhead of an answer, excluding its value.
	answerBytes = 256

	// A value is stored with its answer if it uses at most 1/valueShare of the memory limit. Values
	// over longValue bytes together use at most half of the limit, and the oldest are evicted
	// before their answers. Otherwise one writer's values would evict all answers.
	valueShare = 16
	longValue  = 64

	stampSlots = 4096

	// maxOvertaken bounds the size of overtaken.expiries.
	maxOvertaken = 8192
)

// answers deduplicates requests by storing their recent results. If a reply was lost, the sender
// repeats its request, and must get the same answer. The zero value is ready to use. Its methods
// may be called concurrently.
//
// A request has the same stamp each time that it is sent, and later requests usually have higher
// stamps. A repetition without a stored answer may have been answered and forgotten. It is safe to
// serve only if its stamp is above those of all forgotten requests in its slot. With many slots, a
// stamp that is far ahead affects few requests.
type answers struct {
	allowed atomic.Int64 // memory limit in bytes, before clamping; see allow

	// If clock is not nil, the stamps are expiry times on this clock. It is nil for requests that
	// do not say whether they are repetitions.
	clock *clock

	mu        sync.Mutex // guards following
	byID      map[requestID]*answer
	complete  []requestID // oldest first
	bytes     int         // memory used by the completed answers
	long      []*answer   // completed answers with a value over longValue bytes, oldest first
	longBytes int         // total size of the values in long
	forgotten []uint64    // the highest stamp of the forgotten requests in each slot; nil at first
	overtaken overtaken
	spare     *answer // an evicted answer for reuse, or nil
}

// requestID identifies a request. It includes the key's hash, so that a client's colliding IDs
// affect no other key.
type requestID struct{ id, hash uint64 }

func (r requestID) slot() uint64 { return (r.id ^ r.hash) % stampSlots }

type answer struct {
	stamp  uint64
	ended  bool
	done   chan struct{} // closed when ended is set; nil unless a repetition has come
	result message.Result
}

// overtaken tracks, until they expire, the requests whose repetition arrived before the original.
// The original may still arrive after the answer is evicted, and must then be refused. Originals
// that are not tracked here are never refused.
type overtaken struct {
	expiries map[requestID]uint64
	earliest uint64 // none expires before this
}

// add records a request until it expires. It returns false if the table is full.
func (o *overtaken) add(id requestID, expires, now uint64) bool {
	if len(o.expiries) == maxOvertaken && o.earliest < now {
		maps.DeleteFunc(o.expiries, func(_ requestID, expires uint64) bool { return expires < now })
		o.earliest = slices.Min(append(slices.Collect(maps.Values(o.expiries)), expires))
	}
	if len(o.expiries) == maxOvertaken {
		return false
	}
	if o.expiries == nil {
		o.expiries = make(map[requestID]uint64)
	}
	o.expiries[id] = expires
	o.earliest = min(o.earliest, expires)
	return true
}

// allow raises the memory limit of the complete answers to bytes. It never lowers it.
func (a *answers) allow(bytes int64) {
	for old := a.allowed.Load(); old < bytes && !a.allowed.CompareAndSwap(old, bytes); {
		old = a.allowed.Load()
	}
}

// panicked is the answer to a request that has caused a panic.
var panicked = message.Result{Err: &message.Refusal{Code: transport.Internal, Text: "internal error"}}

// unknown returns the result that means the write may or may not have been applied.
func unknown(err error) message.Result {
	return message.Result{Err: &message.UnreachableError{Err: err}}
}

// once calls serve at most once per request ID, and returns the stored result for duplicates. If
// repeated is true, the request may have been sent before. stamp is 0 if the request has none.
func (a *answers) once(
	ctx context.Context, id requestID, stamp uint64, repeated bool, serve func() message.Result,
) message.Result {
	first, known := a.begin(id, stamp, repeated)
	switch {
	case first == nil && repeated:
		return unknown(errForgotten)
	case first == nil: // its repetition was answered, so nobody waits for this reply
		return message.Result{Err: &message.Refusal{Code: message.NotNow, Text: errForgotten.Error()}}
	case known:
		select {
		case <-first.done:
			a.mu.Lock()
			defer a.mu.Unlock()
			return first.result
		case <-ctx.Done():
			return unknown(ctx.Err())
		}
	}
	result := panicked // unless serve returns
	defer func() { a.end(id, first, result) }()
	result = serve()
	return result
}

// begin looks up or creates the answer for a request; known is true if it already existed. It
// returns nil if the request may be a duplicate whose answer was evicted.
func (a *answers) begin(id requestID, stamp uint64, repeated bool) (first *answer, known bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if first = a.byID[id]; first != nil {
		if first.done == nil {
			first.done = make(chan struct{})
			if first.ended {
				close(first.done)
			}
		}
		return first, true
	}
	if !a.admitLocked(id, stamp, repeated) {
		return nil, false
	}
	if a.byID == nil {
		a.byID = make(map[requestID]*answer)
	}
	first, a.spare = a.spare, nil
	if first == nil {
		first = new(answer)
	}
	*first = answer{stamp: stamp}
	a.byID[id] = first
	return first, false
}

// admitLocked reports whether a request without an answer may be served.
func (a *answers) admitLocked(id requestID, stamp uint64, repeated bool) bool {
	switch {
	case !repeated:
		return a.overtaken.expiries[id] == 0
	case stamp > 0 && a.forgotten != nil && stamp <= a.forgotten[id.slot()]:
		return false
	}
	return a.clock == nil || a.overtaken.add(id, stamp, a.clock.now())
}

// end stores a request's result, and evicts the oldest answers if the memory limit is exceeded.
func (a *answers) end(id requestID, ended *answer, result message.Result) {
	most := int(min(max(a.allowed.Load(), minAnswerBytes), maxAnswerBytes))
	if len(result.Data) > most/valueShare {
		result = unknown(errForgotten)
	}
	result.Data = bytes.Clone(result.Data) // it may pin a larger buffer
	a.mu.Lock()
	defer a.mu.Unlock()
	ended.result, ended.ended = result, true
	if ended.done != nil {
		close(ended.done)
	}
	a.complete = append(a.complete, id)
	a.bytes += answerBytes + len(result.Data)
	if len(result.Data) > longValue {
		a.long = append(a.long, ended)
		a.longBytes += len(result.Data)
	}
	for a.longBytes > most/2 {
		a.forgetValueLocked()
	}
	for a.bytes > most {
		a.forgetLocked()
	}
}

// forgetValueLocked evicts the oldest long value. Its request ID stays, to detect duplicates.
func (a *answers) forgetValueLocked() {
	oldest := a.long[0]
	a.long[0] = nil
	a.long = a.long[1:]
	a.bytes -= len(oldest.result.Data)
	a.longBytes -= len(oldest.result.Data)
	oldest.result = unknown(errForgotten)
}

func (a *answers) forgetLocked() {
	id := a.complete[0]
	oldest := a.byID[id]
	if len(oldest.result.Data) > longValue {
		a.forgetValueLocked()
	}
	if a.forgotten == nil {
		a.forgotten = make([]uint64, stampSlots)
	}
	a.forgotten[id.slot()] = max(a.forgotten[id.slot()], oldest.stamp)
	a.bytes -= answerBytes + len(oldest.result.Data)
	delete(a.byID, id)
	if oldest.done == nil { // else a repetition may still read it
		a.spare = oldest
	}
	a.complete = a.complete[1:]
}
