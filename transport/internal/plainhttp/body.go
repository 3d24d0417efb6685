package plainhttp

import (
	"crypto/sha256"
	"errors"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/p2pcache/p2pcache/transport/internal/auth"
	"github.com/p2pcache/p2pcache/transport/internal/wire"
)

// A signature covers the digest of the body. If the header declares that digest in Content-Digest
// (RFC 9530), the server verifies the signature before it reads the body. Members of early releases
// declare none, so their bodies are read first. Such a body may come from a stranger, and has to
// wait until there is room: see unverifiedBodies.

// readSignedBody verifies a signature and reads the body. If from is nil, the request has no body.
// If the header declares the digest, the signature is verified first.
func (s *Server) readSignedBody(from *pacedBody, r *http.Request, op wire.Op, group string, sig *auth.Signature) ([]byte, *wire.Response) {
	sum, told := auth.ContentDigest(r.Header)
	switch {
	case from == nil:
		return nil, s.verify(sig, r, sha256.Sum256(nil))
	case !told && r.ContentLength != 0:
		return s.readUnverifiedBody(from, r, op, group, sig)
	case !told:
		sum = sha256.Sum256(nil)
	}
	if refused := s.verify(sig, r, sum); refused != nil {
		return nil, refused
	}
	body, refused := s.readRequestBody(from, r.ContentLength, op, group)
	if refused == nil && sha256.Sum256(body) != sum {
		refused = s.Unauthorized(r, auth.ErrDigest)
	}
	return body, refused
}

func (s *Server) verify(sig *auth.Signature, r *http.Request, sum auth.Digest) *wire.Response {
	if err := s.Verifier.Verify(sig, r, sum); err != nil {
		return s.Unauthorized(r, err)
	}
	return nil
}

// Strangers can make the server take memory over HTTP in two ways, and each has its own limit, so
// that one cannot exclude the other. MaxUnverified is for bodies that must be read before their
// signatures can be verified. maxPending is for connections, and the headers of their requests.

const (
	// MaxUnverified limits the memory of bodies whose signatures are not verified yet, in bytes. A
	// larger body is read when no other is.
	MaxUnverified = 32 << 20

	// maxQueue limits the bodies that wait for room.
	maxQueue = 256

	// maxRoomWait is how long a body may wait for room.
	maxRoomWait = 30 * time.Second

	// crowdedRate is how fast a body must arrive after bodyGrace while others wait for room, in
	// bytes per second.
	crowdedRate = 1 << 20
)

var errUnverified = errors.New("too many request bodies are awaiting signature verification; send a Content-Digest header, or retry later")

// unverifiedBodies are the bodies whose signatures are not verified yet. If there is no room for a
// body, it waits in a queue.
type unverifiedBodies struct {
	mu      sync.Mutex // guards the fields below
	bytes   int64      // of the bodies in reading
	reading []*unverifiedBody
	queue   []*unverifiedBody
}

// unverifiedBody is a body that takes as much room as its sender claims. The sender may be a
// stranger.
type unverifiedBody struct {
	*pacedBody
	length   int64
	began    time.Time     // when it was admitted
	admitted chan struct{} // closed when the body may be read
}

// acquire waits until there is room for a body. The caller must call release, even if acquire
// fails.
func (u *unverifiedBodies) acquire(b *unverifiedBody) error {
	if !u.enqueue(b) {
		return errUnverified
	}
	late, tick := time.NewTimer(maxRoomWait), time.NewTicker(time.Second)
	defer late.Stop()
	defer tick.Stop()
	for {
		select {
		case <-b.admitted:
			return nil
		case <-tick.C:
			u.abortSlow()
		case <-late.C:
			return errUnverified
		}
	}
}

// enqueue appends a body to the queue. It returns false if the queue is full.
func (u *unverifiedBodies) enqueue(b *unverifiedBody) bool {
	u.mu.Lock()
	defer u.mu.Unlock()
	if len(u.queue) >= maxQueue {
		return false
	}
	u.queue = append(u.queue, b)
	u.admitLocked()
	return true
}

// admitLocked admits bodies from the front of the queue while there is room, or if none is being
// read.
func (u *unverifiedBodies) admitLocked() {
	for len(u.queue) > 0 && (len(u.reading) == 0 || u.bytes+u.queue[0].length <= MaxUnverified) {
		b := u.queue[0]
		u.queue = slices.Delete(u.queue, 0, 1)
		u.reading = append(u.reading, b)
		u.bytes += b.length
		b.began = time.Now()
		close(b.admitted)
	}
}

// release removes a body from the queue, or gives its room to others.
func (u *unverifiedBodies) release(b *unverifiedBody) {
	u.mu.Lock()
	defer u.mu.Unlock()
	same := func(other *unverifiedBody) bool { return other == b }
	u.queue = slices.DeleteFunc(u.queue, same)
	if slices.Contains(u.reading, b) {
		u.reading = slices.DeleteFunc(u.reading, same)
		u.bytes -= b.length
	}
	u.admitLocked()
}

// abortSlow aborts the bodies that arrive more slowly than crowdedRate.
func (u *unverifiedBodies) abortSlow() {
	u.mu.Lock()
	defer u.mu.Unlock()
	for _, b := range u.reading {
		if due := time.Duration(float64(b.received.Load()) / crowdedRate * float64(time.Second)); time.Since(b.began) > bodyGrace+due {
			b.abort(errUnverified)
		}
	}
}

// readUnverifiedBody reads a body, and verifies its signature afterwards.
func (s *Server) readUnverifiedBody(from *pacedBody, r *http.Request, op wire.Op, group string, sig *auth.Signature) ([]byte, *wire.Response) {
	if _, refused := s.bodyLimit(r.ContentLength, op, group); refused != nil {
		return nil, refused
	}
	b := &unverifiedBody{pacedBody: from, length: r.ContentLength, admitted: make(chan struct{})}
	if b.length < 0 {
		b.length = MaxUnverified
	}
	defer s.unverified.release(b)
	if err := s.unverified.acquire(b); err != nil {
		return nil, wire.Refusal(wire.Overloaded, err)
	}
	body, refused := s.readRequestBody(from, r.ContentLength, op, group)
	if refused == nil {
		refused = s.verify(sig, r, sha256.Sum256(body))
	}
	return body, refused
}
