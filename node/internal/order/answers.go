package order

import (
	"bytes"
	"context"
	"sync"
	"sync/atomic"

	"github.com/p2pcache/p2pcache/transport"
)

const (
	// The complete answers to members may take one part in answerShare of the largest group that
	// they were for, within these limits. Otherwise they would take several times as much memory as
	// a small group. The answers to clients always get maxAnswerBytes: their requests have no
	// stamp, so an update would be made again once its answer is forgotten.
	answerShare    = 16
	minAnswerBytes = 256 << 10
	maxAnswerBytes = 4 << 20

	// answerBytes is what an answer takes besides its value.
	answerBytes = 256

	// A value is kept with its answer if it takes at most one part in valueShare of the memory.
	// Longer ones would push out all other answers.
	valueShare = 16
)

// answers has the answers to the last requests. If a reply was lost, the sender repeats its
// request, and must get the same answer. The zero value is ready to use. Its methods may be called
// concurrently.
//
// Each request has a stamp that grows with time. A request may have been answered and forgotten if
// its stamp is not above those of all that were forgotten.
type answers struct {
	allowed atomic.Int64 // the most bytes that allow has got

	mu       sync.Mutex // guards following
	byID     map[request]*answer
	complete []request // oldest first
	bytes    int       // that the complete ones take

	// forgotten is the highest stamp of all that were forgotten. forgottenRepeat is that of those
	// whose first request had not arrived when they were answered.
	forgotten, forgottenRepeat uint64
}

// request identifies a request. With the hash of its key, a client's poor IDs harm no other key.
type request struct{ id, hash uint64 }

type answer struct {
	stamp    uint64
	repeated bool
	ended    bool
	done     chan struct{} // closed when ended is set; nil unless a repetition has come
	resp     transport.Response
}

// allow lets the complete answers take so many bytes, unless they may take more already.
func (a *answers) allow(bytes int64) {
	for old := a.allowed.Load(); old < bytes && !a.allowed.CompareAndSwap(old, bytes); {
		old = a.allowed.Load()
	}
}

// unknown is the answer if the first one is no longer known, or not yet.
func unknown(err error) transport.Response {
	return transport.Response{Code: transport.Unreachable, Text: err.Error()}
}

// once returns what serve returns for a request. It calls serve only once for each request.
// repeated says that the request may have been sent before. A stamp of 0 is not known.
func (a *answers) once(ctx context.Context, id request, stamp uint64, repeated bool, serve func() transport.Response) transport.Response {
	first, known := a.begin(id, stamp, repeated)
	switch {
	case first == nil && repeated:
		return unknown(errForgotten)
	case first == nil: // if its repetition was answered, nobody waits for this reply
		return transport.Response{Code: NotNow, Text: errForgotten.Error()}
	case known:
		select {
		case <-first.done:
			return first.resp
		case <-ctx.Done():
			return unknown(ctx.Err())
		}
	}
	resp := transport.Response{Code: transport.Internal, Text: "internal error"} // if serve panics
	defer func() { a.end(id, first, resp) }()
	resp = serve()
	return resp
}

// begin returns the answer to a request, and whether it was begun before. It returns nil if the
// answer may have been forgotten.
func (a *answers) begin(id request, stamp uint64, repeated bool) (first *answer, known bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if first = a.byID[id]; first != nil {
		if first.done == nil {
			if first.done = make(chan struct{}); first.ended {
				close(first.done)
			}
		}
		return first, true
	}
	if stamp > 0 && (stamp <= a.forgottenRepeat || repeated && stamp <= a.forgotten) {
		return nil, false
	}
	if a.byID == nil {
		a.byID = make(map[request]*answer)
	}
	first = &answer{stamp: stamp, repeated: repeated}
	a.byID[id] = first
	return first, false
}

// end completes an answer. It forgets the oldest ones if they take too much memory.
func (a *answers) end(id request, ended *answer, resp transport.Response) {
	most := int(min(max(a.allowed.Load(), minAnswerBytes), maxAnswerBytes))
	if len(resp.Value) > most/valueShare {
		resp = unknown(errForgotten)
	}
	resp.Value = bytes.Clone(resp.Value) // it may keep a larger piece of memory in use
	a.mu.Lock()
	defer a.mu.Unlock()
	if ended.resp, ended.ended = resp, true; ended.done != nil {
		close(ended.done)
	}
	a.complete = append(a.complete, id)
	a.bytes += answerBytes + len(resp.Value)
	for a.bytes > most {
		oldest := a.byID[a.complete[0]]
		if a.forgotten = max(a.forgotten, oldest.stamp); oldest.repeated {
			a.forgottenRepeat = max(a.forgottenRepeat, oldest.stamp)
		}
		a.bytes -= answerBytes + len(oldest.resp.Value)
		delete(a.byID, a.complete[0])
		a.complete = a.complete[1:]
	}
}
