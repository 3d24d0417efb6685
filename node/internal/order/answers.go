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
	// The complete answers to members may take 1/answerShare of the largest group that they were
	// for, within these limits. Otherwise they would take several times as much memory as a small
	// group. The answers to clients always get maxAnswerBytes: their requests have no stamp, so an
	// update would be applied again once its answer is forgotten.
	answerShare    = 16
	minAnswerBytes = 256 << 10
	maxAnswerBytes = 4 << 20

	// answerBytes is what an answer takes besides its value.
	answerBytes = 256

	// A value is kept with its answer if it takes at most 1/valueShare of the memory. Values above
	// longValue bytes take at most half of the memory together, and the oldest are forgotten before
	// their answers. Otherwise one writer's values would push out all answers.
	valueShare = 16
	longValue  = 64

	// stampSlots is the length of answers.forgotten.
	stampSlots = 4096

	// maxOvertaken bounds the entries of an overtaken.
	maxOvertaken = 8192
)

// answers has the answers to the last requests. If a reply was lost, the sender repeats its
// request, and must get the same answer. The zero value is ready to use. Its methods may be called
// concurrently.
//
// A request has the same stamp each time that it is sent, and later requests usually have higher
// stamps. A repetition without a stored answer may have been answered and forgotten. It is safe to
// serve only if its stamp is above those of all forgotten requests in its slot. With many slots, a
// stamp that is far ahead affects few requests.
type answers struct {
	allowed atomic.Int64 // the largest argument of allow

	// clock is set if the stamps are expiry times on it. It is nil if a first request cannot be
	// distinguished from a repetition.
	clock *clock

	mu        sync.Mutex // guards following
	byID      map[requestID]*answer
	complete  []requestID // oldest first
	bytes     int         // that the complete ones take
	long      []*answer   // the complete ones with a long value, oldest first
	longBytes int         // of these values
	forgotten []uint64    // the highest stamp of the forgotten requests in each slot; nil at first
	overtaken overtaken
	spare     *answer // a forgotten one, to be used again; or nil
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

// overtaken has the requests whose repetition has come first, until they expire. The first request
// may still arrive after the answer is forgotten, and must be refused then. No other first request
// is ever refused.
type overtaken struct {
	expiries map[requestID]uint64
	earliest uint64 // none expires before this
}

// add notes a request, and reports whether there was room for it.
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

// unknown is the answer if the first one is no longer known, or not yet.
func unknown(err error) message.Result {
	return message.Result{Err: &message.UnreachableError{Err: err}}
}

// once returns what serve returns for a request. It calls serve only once for each request.
// repeated says that the request may have been sent before. A stamp of 0 is not known.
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

// begin returns the answer to a request, and whether it was begun before. It returns nil if the
// answer may have been forgotten.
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

// end completes an answer. It forgets the oldest ones if they take too much memory.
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

// forgetValueLocked forgets the oldest long value. Its request stays known.
func (a *answers) forgetValueLocked() {
	oldest := a.long[0]
	a.long[0] = nil
	a.long = a.long[1:]
	a.bytes -= len(oldest.result.Data)
	a.longBytes -= len(oldest.result.Data)
	oldest.result = unknown(errForgotten)
}

// forgetLocked forgets the oldest answer.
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
