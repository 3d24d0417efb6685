// Package limits bounds what the clients of a server may take: memory, connections and time.
package limits

import (
	"cmp"
	"container/list"
	"context"
	"errors"
	"math"
	"runtime/debug"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/p2pcache/p2pcache/transport/internal/wire"
)

const (
	// transitShare is the divisor for the memory limit: values in transit may take a twelfth. A
	// group of the documented size leaves little more.
	transitShare = 12

	// minTransit is the smallest budget, in bytes. It is enough for one reply to a GetMany.
	minTransit = wire.MaxManyBytes

	// defaultTransit is the budget if the process has no memory limit, in bytes.
	defaultTransit = 256 << 20

	// transitWait is how long a request waits for memory before it is refused. While loads or
	// writes keep ending, it waits for up to maxTransitWait. Every transitCheck it may close a
	// client that keeps others waiting.
	transitWait    = 5 * time.Second
	maxTransitWait = 30 * time.Second
	transitCheck   = time.Second

	// minEstimates is how many values of unknown length may proceed at least, once in each half of
	// a transitCheck.
	minEstimates = 8

	// maxExamined is how many waiting requests are examined when memory is released.
	maxExamined = 64
)

// ErrNoRoom means that a value had to wait for too long.
var ErrNoRoom = errors.New("memory limit for values in transit reached; retry later")

// TransitBytes returns the budget for values in transit, in bytes. It depends on the memory limit
// that GOMEMLIMIT sets.
func TransitBytes() int {
	limit := debug.SetMemoryLimit(-1) // -1 only reads it
	if limit == math.MaxInt64 {
		return defaultTransit
	}
	return int(max(limit/transitShare, minTransit))
}

// Side says what a request may wait for. A client's request may wait for the key's owner, and an
// Order for the replicas. If two nodes waited for each other's memory, neither could continue. So
// replies to clients take half of the budget at most, and uploads and Orders an eighth each. These
// pass through a few connections, so more of them would only wait, and use up their time. The other
// requests of members wait for no other member. Downloads have rules of their own: see Chunk.
type Side uint8

const (
	downloadSide Side = iota
	clientSide
	uploadSide // the values that clients write
	orderSide
	memberSide
	numSides
)

// SideOf returns the side that a request comes from. peer is its field Peer.
func SideOf(peer bool) Side {
	if peer {
		return memberSide
	}
	return clientSide
}

// SideOfBody is SideOf for the value that a request carries.
func SideOfBody(op wire.Op, peer bool) Side {
	switch {
	case op == wire.Order:
		return orderSide
	case peer:
		return memberSide
	}
	return uploadSide
}

// Transit limits the memory of all values that a server receives, loads, gets for a request,
// or sends. Values that the store holds do not count.
type Transit struct {
	max int

	mu         sync.Mutex    // guards the fields below
	used       [numSides]int // in bytes
	shared     map[SharedValue]*shares
	waiting    [numSides]list.List // of *waiter, in order of arrival
	consumers  map[*Consumer]int   // the bytes that each consumer holds
	closedAt   time.Time           // when a slow consumer was last closed
	estimates  int                 // the reservations whose size is an estimate
	admittedAt time.Time           // when admitEstimates last admitted some

	expected  int       // the part of used that is for the values that keys are expected to have
	loads     list.List // of *Load, in order of arrival
	loading   int       // the bytes that loads hold
	workEnded time.Time // when a load or a write last returned its memory
}

// SharedValue identifies memory that several requests share: a value, or the value that a key is
// expected to have. The zero SharedValue is not shared.
type SharedValue struct {
	Group, Key string
	Data       *byte
	ofDownload bool // so that no other side is charged with what a download holds
}

// shares counts the reservations for a SharedValue. Its memory counts once.
type shares struct {
	count, bytes int
	side         Side
}

// Reservation is memory that a value takes, or is expected to take. A nil Reservation holds
// nothing.
type Reservation struct {
	budget    *Transit
	Consumer  *Consumer
	Side      Side
	Value     SharedValue
	Bytes     int
	estimated bool // the size is not known yet
}

// waiter is a reservation that waits for memory.
type waiter struct {
	*Reservation
	size    sizer
	granted chan struct{}
}

// sizer returns how much memory a value is going to take. known is false if that is only an
// estimate.
type sizer func() (bytes int, known bool)

// ExactSize returns a sizer for a known length.
func ExactSize(bytes int) sizer { return func() (int, bool) { return bytes, true } }

// updateSize updates the reservation to what is known now.
func (w *waiter) updateSize() {
	bytes, known := w.size()
	w.Bytes, w.estimated = bytes, !known
}

// NewTransit returns a limit of so many bytes.
func NewTransit(bytes int) *Transit {
	return &Transit{max: bytes, shared: make(map[SharedValue]*shares), consumers: make(map[*Consumer]int)}
}

// Charge reserves memory for a value that exists already, even if there is no room. Waiting would
// free nothing.
func (b *Transit) Charge(r Reservation) *Reservation {
	b.mu.Lock()
	defer b.mu.Unlock()
	r.budget = b
	b.addLocked(&r)
	return &r
}

// Reserve waits for memory for a value that does not exist yet. It fails with ErrNoRoom if that
// takes too long. The value's size may change while it waits.
func (b *Transit) Reserve(ctx context.Context, r Reservation, size sizer) (*Reservation, error) {
	r.budget = b
	w := &waiter{Reservation: &r, size: size, granted: make(chan struct{})}
	w.updateSize()
	b.mu.Lock()
	if (b.waiting[r.Side].Len() == 0 || r.estimated) && b.fitsLocked(&r) || b.shared[r.Value] != nil {
		b.addLocked(&r)
		b.mu.Unlock()
		return &r, nil
	}
	at := b.waiting[r.Side].PushBack(w)
	b.mu.Unlock()
	if w.wait(ctx) {
		return &r, nil
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	if w.isGranted() { // granted at the last moment
		return &r, nil
	}
	b.waiting[r.Side].Remove(at)
	b.admitWaitingLocked() // it may have kept smaller ones waiting
	return nil, ErrNoRoom
}

func (w *waiter) isGranted() bool {
	select {
	case <-w.granted:
		return true
	default:
		return false
	}
}

// wait reports whether the memory was granted in time.
func (w *waiter) wait(ctx context.Context) bool {
	if w.Side == downloadSide { // it waits only for other downloads, and its turn comes
		select {
		case <-w.granted:
			return true
		case <-ctx.Done():
			return false
		}
	}
	tick := time.NewTicker(transitCheck)
	defer tick.Stop()
	most := patience(ctx, maxTransitWait)
	for waited := time.Duration(0); waited < transitWait || waited < most && w.budget.makesProgress(); waited += transitCheck {
		select {
		case <-w.granted:
			return true
		case <-ctx.Done():
			return false
		case <-tick.C:
		}
		w.budget.closeSlowest()
		w.budget.admitEstimates()
	}
	return false
}

// admitEstimates lets some requests proceed whose values have an unknown length, although there is
// no room: as many as are running already, but at least minEstimates. The running ones may take
// long, and all of their values may turn out to be small. However often it is called, it admits
// some only once in each half of a transitCheck.
func (b *Transit) admitEstimates() {
	b.mu.Lock()
	defer b.mu.Unlock()
	now := time.Now()
	if now.Sub(b.admittedAt) < transitCheck/2 {
		return
	}
	b.admittedAt = now
	b.admitWaitingLocked() // those beyond maxExamined when memory was released
	more := max(b.estimates, minEstimates)
	for s := range b.waiting {
		for at := b.waiting[s].Front(); at != nil && more > 0; {
			this, w := at, at.Value.(*waiter)
			at = at.Next()
			if w.updateSize(); w.estimated {
				b.admitLocked(Side(s), this)
				more--
			}
		}
	}
}

// fitsLocked reports whether there is room for r. A value of any length fits if it is the only one
// of its side. If the length is an estimate, the budget is a quarter larger. The value may be
// short, and must not wait because clients do not read.
func (b *Transit) fitsLocked(r *Reservation) bool {
	if r.Side == downloadSide {
		return b.used[downloadSide] < b.max/downloadShare
	}
	share := [numSides]int{clientSide: b.max / 2, uploadSide: b.max / 8, orderSide: b.max / 8, memberSide: b.max}[r.Side]
	most := min(share, b.max-b.usedLocked()+b.used[r.Side])
	if r.estimated {
		most += most / 4
	}
	return b.used[r.Side] == 0 || b.used[r.Side]+r.Bytes <= most
}

// Used returns the memory that is reserved now, in bytes.
func (b *Transit) Used() int {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.usedLocked()
}

func (b *Transit) usedLocked() int {
	// The load for a request fills the memory that the request has reserved, so that counts once.
	return b.reservedLocked() + max(0, b.loading-b.expected)
}

// reservedLocked returns the bytes of all Reservations.
func (b *Transit) reservedLocked() int {
	return b.used[downloadSide] + b.used[clientSide] + b.used[uploadSide] + b.used[orderSide] + b.used[memberSide]
}

func (b *Transit) addLocked(r *Reservation) {
	if r.estimated {
		b.estimates++
	}
	if r.Consumer != nil {
		b.consumers[r.Consumer] += r.Bytes
	}
	if r.Value == (SharedValue{}) {
		b.used[r.Side] += r.Bytes
		return
	}
	s := b.shared[r.Value]
	if s == nil {
		s = &shares{bytes: r.Bytes, side: r.Side}
		b.shared[r.Value] = s
		if r.Value.Data == nil {
			b.expected += r.Bytes
		}
		b.used[r.Side] += r.Bytes
	}
	s.count++
}

// Release returns the memory. Further calls do nothing.
func (r *Reservation) Release() {
	if r == nil || r.budget == nil {
		return
	}
	b := r.budget
	b.mu.Lock()
	defer b.mu.Unlock()
	r.budget = nil
	if r.Side == uploadSide || r.Side == orderSide {
		b.workEnded = time.Now()
	}
	if r.estimated {
		b.estimates--
	}
	if r.Consumer != nil {
		if b.consumers[r.Consumer] -= r.Bytes; b.consumers[r.Consumer] <= 0 {
			delete(b.consumers, r.Consumer)
		}
	}
	if r.Value == (SharedValue{}) {
		b.used[r.Side] -= r.Bytes
	} else if s := b.shared[r.Value]; s.count > 1 {
		s.count--
		return
	} else {
		b.used[s.side] -= s.bytes
		delete(b.shared, r.Value)
		if r.Value.Data == nil {
			b.expected -= s.bytes
		}
	}
	b.admitLoadsLocked()
	b.admitWaitingLocked()
}

// admitWaitingLocked admits the waiting reservations that fit by now. Members go first, because
// clients may wait for them.
func (b *Transit) admitWaitingLocked() {
	for s := int(memberSide); s >= 0; s-- {
		blocked := false // one that does not fit makes those behind it wait, except for estimates
		at := b.waiting[s].Front()
		for range maxExamined {
			if at == nil {
				break
			}
			this, w := at, at.Value.(*waiter)
			at = at.Next()
			w.updateSize()
			if (!blocked || w.estimated) && b.fitsLocked(w.Reservation) || b.shared[w.Value] != nil {
				b.admitLocked(Side(s), this)
			} else {
				blocked = true
			}
		}
	}
}

// admitLocked admits one waiting reservation.
func (b *Transit) admitLocked(s Side, at *list.Element) {
	w := b.waiting[s].Remove(at).(*waiter)
	b.addLocked(w.Reservation)
	close(w.granted)
}

const (
	// While others wait for memory, a client may take slowGrace to read or send something. More
	// than a little must pass at slowRate, in bytes per second.
	slowGrace = 2 * time.Second
	slowRate  = 1 << 20

	// WriteStep is how many bytes of a large value are written under one time limit. There is no
	// pause between the steps. It would let small replies pass sooner, but on a busy machine each
	// pause lasts as long as a time slice of the kernel.
	WriteStep = 1 << 20
)

// Consumer is a client whose values take memory: a session, or a connection with a plain request.
type Consumer struct {
	// progressDue is when the client must have read or sent the next bytes, in Unix ns. It is 0 if
	// no bytes wait for the client.
	progressDue atomic.Int64
	Close       func()
}

// ExpectProgress sets the deadline for the client to read or send so many bytes. 0 clears it.
func (c *Consumer) ExpectProgress(bytes int) {
	if bytes == 0 {
		c.progressDue.Store(0)
		return
	}
	c.progressDue.Store(time.Now().Add(slowGrace + time.Duration(bytes)*time.Second/slowRate).UnixNano())
}

// closeSlowest closes clients that read or send too slowly while others wait for memory. It starts
// with those that hold the most, and stops when there is enough for all that wait. Their memory
// takes a moment to return, and until then it closes no others.
func (b *Transit) closeSlowest() {
	for _, c := range b.slowest(time.Now()) {
		c.Close()
	}
}

// slowest returns the clients to close.
func (b *Transit) slowest(now time.Time) []*Consumer {
	b.mu.Lock()
	defer b.mu.Unlock()
	if now.Sub(b.closedAt) < transitCheck/2 {
		return nil
	}
	var slow []*Consumer
	for c := range b.consumers {
		if at := c.progressDue.Load(); at != 0 && at < now.UnixNano() {
			slow = append(slow, c)
		}
	}
	slices.SortFunc(slow, func(x, y *Consumer) int { return cmp.Compare(b.consumers[y], b.consumers[x]) })
	wanted := b.wantedByLoadsLocked()
	for s := clientSide; s < numSides; s++ { // downloads would gain nothing
		for at := b.waiting[s].Front(); at != nil; at = at.Next() {
			wanted += at.Value.(*waiter).Bytes
		}
	}
	for i, c := range slow {
		if wanted <= 0 {
			return slow[:i]
		}
		b.closedAt = now
		wanted -= b.consumers[c]
	}
	return slow
}
