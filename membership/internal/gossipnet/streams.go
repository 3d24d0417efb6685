package gossipnet

import (
	"container/list"
	"io"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/p2pcache/p2pcache/membership/internal/filter"
)

// stage says how far an incoming stream has come. The number of streams in each stage is limited. A
// new one closes the oldest one, so strangers that hold streams open do not keep members out.
type stage int

const (
	stageArriving   stage = iota // nothing is known about it
	stageRecognised              // its first block is plausible; the filter reads the rest
	stagePassed                  // it is not encrypted; memberlist reads it
	stageTrusted                 // a member has sent it, or it is a tunnel
	numStages
)

// Limits of the incoming streams.
const (
	MaxIncoming = 256 // in stageArriving, and in stageRecognised

	// maxPassed is below the 128 push-pulls that memberlist handles at a time. It refuses more.
	maxPassed = 100

	// maxTrusted allows for all tunnels, and for twice as many push-pulls as memberlist handles at
	// a time.
	maxTrusted = maxTunnels + 256

	// minStay is how long a stream may stay in stagePassed, at least. If the oldest one has been
	// there for less, the new one is closed instead. Otherwise, if many members joined at once, no
	// push-pull would be completed.
	minStay = 250 * time.Millisecond
)

const (
	// maxStreamMemory limits the memory of all streams that are not trusted, including outgoing
	// ones. A push-pull of 1,000 members takes 0.3 MiB.
	maxStreamMemory = 8 << 20

	// ownStreamMemory is what each stream may always hold. It is enough for a push-pull of 100
	// members, so strangers cannot prevent push-pulls in clusters of that size.
	ownStreamMemory = maxStreamMemory / MaxIncoming
)

// streamSet holds the open streams. Create it with newStreamSet.
type streamSet struct {
	dropped atomic.Uint64                        // streams closed because there were too many
	limits  [numStages]int                       // for incoming streams in each stage
	onDrop  func(peer net.Addr, needsFiles bool) // see Config.OnDrop

	mu            sync.Mutex // guards the fields below, and those of the streams
	open          map[*stream]struct{}
	queues        [numStages]list.List // incoming streams of each stage, oldest first
	memory        int                  // held by all streams that are not trusted
	droppedMemory int                  // part of memory that is held by dropped streams
	released      *sync.Cond           // signals that memory has shrunk
	closed        bool
}

func newStreamSet() *streamSet {
	s := &streamSet{open: make(map[*stream]struct{})}
	for i, limit := range [numStages]int{MaxIncoming, MaxIncoming, maxPassed, maxTrusted} {
		s.limits[i] = min(limit, maxOpenStreams())
	}
	s.released = sync.NewCond(&s.mu)
	return s
}

// stream is a connection in a streamSet. Its user must close it, even if the set has dropped it.
type stream struct {
	net.Conn
	set      *streamSet
	incoming bool

	// check returns a reader of all data, or nil and an error if the stream is refused.
	check func(*stream) (io.Reader, error)

	checked io.Reader // result of check; nil before

	// The mutex of the set guards the fields below.
	stage      stage
	stageSince time.Time     // when it entered the stage
	queued     *list.Element // element in the queue of its stage, if it is incoming
	isDropped  bool          // closed because there were too many
	memory     int           // held by the stream, until it is trusted
}

// add adds a stream. If the set is closed, it closes the connection and returns false.
func (s *streamSet) add(st *stream) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed {
		_ = st.Conn.Close()
		return false
	}
	s.open[st] = struct{}{}
	if st.incoming {
		s.enqueueLocked(st, stageArriving)
	}
	return true
}

// Read reads what check has accepted. Calls must not overlap.
func (s *stream) Read(b []byte) (int, error) {
	if err := s.checkHead(); err != nil {
		return 0, err
	}
	return s.checked.Read(b)
}

// checkHead calls check, unless it has succeeded before.
func (s *stream) checkHead() (err error) {
	if s.checked == nil {
		s.checked, err = s.check(s)
	}
	return err
}

// Write closes the stream if it fails, because memberlist does not do so when it cannot write the
// label.
func (s *stream) Write(b []byte) (int, error) {
	n, err := s.Conn.Write(b)
	if err != nil {
		_ = s.Close()
	}
	return n, err
}

// Close closes the connection. It may be called repeatedly.
func (s *stream) Close() error {
	s.set.remove(s)
	return s.Conn.Close()
}

// advance moves a stream to a later stage. Once it is trusted, its memory no longer counts. The
// error is net.ErrClosed if the stream was dropped.
func (s *streamSet) advance(st *stream, to stage) error {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !st.isDropped && !s.closed && st.stage < to {
		if st.incoming {
			s.queues[st.stage].Remove(st.queued)
			s.enqueueLocked(st, to)
		}
		if st.stage = to; to == stageTrusted {
			s.releaseLocked(st)
		}
	}
	if st.isDropped || s.closed {
		return net.ErrClosed
	}
	return nil
}

// enqueueLocked puts a stream into the queue of a stage. If the queue is full, it drops the oldest
// stream in it, or this one.
func (s *streamSet) enqueueLocked(st *stream, at stage) {
	queue := &s.queues[at]
	st.stage, st.stageSince, st.queued = at, time.Now(), queue.PushBack(st)
	if queue.Len() <= s.limits[at] {
		return
	}
	oldest := queue.Front().Value.(*stream)
	if at == stagePassed && time.Since(oldest.stageSince) < minStay {
		oldest = st
	}
	s.dropLocked(oldest, s.limits[at] == maxOpenStreams())
}

// dropLocked closes a stream because there are too many. Its memory counts until its reader notices
// and calls Close.
func (s *streamSet) dropLocked(st *stream, needsFiles bool) {
	s.dequeueLocked(st)
	st.isDropped = true
	s.droppedMemory += st.memory
	s.dropped.Add(1)
	s.onDrop(st.RemoteAddr(), needsFiles)
	_ = st.Conn.Close()
}

func (s *streamSet) dequeueLocked(st *stream) {
	if st.incoming && !st.isDropped {
		s.queues[st.stage].Remove(st.queued)
	}
}

func (s *streamSet) remove(st *stream) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if _, ok := s.open[st]; !ok {
		return
	}
	delete(s.open, st)
	s.dequeueLocked(st)
	s.releaseLocked(st)
}

// close closes all streams, and those that are added later.
func (s *streamSet) close() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.closed = true
	s.released.Broadcast()
	for st := range s.open {
		_ = st.Conn.Close()
	}
}

// countedConn is the source from which the filter reads a stream. It counts the memory.
type countedConn struct{ *stream }

var _ filter.Source = countedConn{}

func (c countedConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	c.Reserve(n)
	return n, err
}

// Reserve implements filter.Source.
func (c countedConn) Reserve(bytes int) { c.set.reserve(c.stream, bytes) }

// Recognised implements filter.Source.
func (c countedConn) Recognised() error { return c.set.advance(c.stream, stageRecognised) }

// Accepted implements filter.Source.
func (c countedConn) Accepted(authenticated bool) error {
	if authenticated {
		return c.set.advance(c.stream, stageTrusted)
	}
	return c.set.advance(c.stream, stagePassed)
}

// reserve counts memory that a stream takes. If all streams together hold too much, it drops the
// largest ones, and waits until their memory is released.
func (s *streamSet) reserve(st *stream, bytes int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if st.stage == stageTrusted || st.isDropped {
		return
	}
	st.memory += bytes
	s.memory += bytes
	for st.memory > ownStreamMemory && s.mustWaitLocked(st) {
		for s.memory-s.droppedMemory > maxStreamMemory {
			s.dropLocked(s.largestLocked(), false)
		}
		if !st.isDropped {
			s.released.Wait()
		}
	}
}

// mustWaitLocked reports whether a stream must wait for memory. If no other stream holds any, it
// need not wait even above the limit, because the filter bounds each stream by the size of the
// largest cluster.
func (s *streamSet) mustWaitLocked(st *stream) bool {
	return s.memory > maxStreamMemory && s.memory > st.memory && !st.isDropped && !s.closed
}

func (s *streamSet) largestLocked() (largest *stream) {
	for st := range s.open {
		if !st.isDropped && (largest == nil || st.memory > largest.memory) {
			largest = st
		}
	}
	return largest
}

// releaseLocked subtracts the memory of a stream that is closed or trusted.
func (s *streamSet) releaseLocked(st *stream) {
	s.memory -= st.memory
	if st.isDropped {
		s.droppedMemory -= st.memory
	}
	st.memory = 0
	s.released.Broadcast()
}
