package limit

import (
	"math/bits"
	"math/rand/v2"
	"strings"
	"sync"
)

// A copy costs a revocation and an answer. So an owner lends a key only while its copies are used.
const (
	firstScore  = 2  // a new key is lent
	payingScore = 1  // a hit saves a request and a reply, which is what the copy costs
	maxHits     = 8  // that count for one copy, so that a score can fall soon
	smoothing   = 8  // the number of copies over which a score is averaged
	probeEvery  = 64 // one of so many Gets is lent in spite of the score, so that it can rise again
)

// shard holds some of a member's keys.
type shard struct {
	mu      sync.Mutex // guards entries and their fields; is taken before conn.mu
	entries map[string]*entry
	_       [48]byte // gives each shard a cache line
}

// entry is a key that the member owns, or a copy.
type entry struct {
	value []byte
	hits  uint32 // of a copy

	// Only the owner uses these.
	score      float32 // the moving average of the hits of a copy
	borrowers  uint64  // has a bit for each member with a copy; 0 while writes wait
	unanswered int     // revocations
	waiting    []write // in their order, until unanswered is 0
}

// write is a Set at the owner of its key.
type write struct {
	value []byte
	local *call // nil if the Set is another member's
	from  *conn
	id    uint32
}

func (s *shard) get(key string) (value []byte, ok bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	e := s.entries[key]
	if e == nil {
		return nil, false
	}
	e.hits = min(e.hits+1, maxHits)
	return e.value, true
}

func (s *shard) borrow(key string, value []byte) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.entries[key] = &entry{value: value}
}

// drop removes a copy, and returns its hits.
func (s *shard) drop(key string) (hits uint32) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if e := s.entries[key]; e != nil {
		hits = e.hits
		delete(s.entries, key)
	}
	return hits
}

// serveGet queues the reply under the lock, so that no revocation overtakes a loan.
func (s *shard) serveGet(key string, from *conn, id uint32) {
	s.mu.Lock()
	defer s.mu.Unlock()
	reply := frame{kind: kindReply, number: id}
	if e := s.entries[key]; e != nil {
		reply.value = e.value
		if len(e.waiting) == 0 && (e.score >= payingScore || rand.IntN(probeEvery) == 0) {
			reply.kind = kindLoan
			e.borrowers |= 1 << from.member
		}
	}
	from.queue(reply)
}

// write revokes the copies of a key, and reports whether the write is applied already. If not, the
// last answer applies it.
func (s *shard) write(key string, w write, conns []*conn) (applied bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	e := s.entries[key]
	if e == nil {
		e = &entry{score: firstScore}
		s.entries[strings.Clone(key)] = e
	}
	others := e.borrowers
	if w.from != nil { // the writer's revocation precedes its reply, so it need not answer first
		others &^= 1 << w.from.member
	}
	mustWait := others != 0 || e.unanswered > 0
	for ; e.borrowers != 0; e.borrowers &= e.borrowers - 1 {
		conns[bits.TrailingZeros64(e.borrowers)].queue(frame{kind: kindRevoke, key: key})
		e.unanswered++
	}
	if mustWait {
		e.waiting = append(e.waiting, w)
	} else {
		e.applyLocked(w)
	}
	return !mustWait
}

// revoked takes the answer to a revocation.
func (s *shard) revoked(key string, hits uint32) {
	s.mu.Lock()
	defer s.mu.Unlock()
	e := s.entries[key]
	e.score += (float32(hits) - e.score) / smoothing
	if e.unanswered--; e.unanswered > 0 {
		return
	}
	for _, w := range e.waiting {
		e.applyLocked(w)
	}
	clear(e.waiting)
	e.waiting = e.waiting[:0]
}

func (e *entry) applyLocked(w write) {
	e.value = w.value
	if w.local != nil {
		w.local.done <- nil
	} else {
		w.from.queue(frame{kind: kindReply, number: w.id})
	}
}
