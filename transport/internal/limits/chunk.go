package limits

import (
	"context"
	"sync"
	"time"
	"unsafe"

	"github.com/p2pcache/p2pcache/transport/internal/wire"
)

// Downloads take turns in half of the budget, and none is closed to make room. Only a third of the
// budget may be held for long: by chunks that are read ahead, or that a blocked Write refers to.
// All other chunks are given back when they are wanted. So a download that waits gets its turn,
// whatever other clients, members and origins do.
const (
	downloadShare = 2 // divisors for the budget
	spareShare    = 3

	// While others wait, a download keeps a chunk until its client has read nothing for maxIdle,
	// divided by the number of those that wait. That is at least minIdle, because a fast client
	// pauses too, and a chunk may be costly to get again. No turn is longer than maxTurn.
	minIdle = 20 * time.Millisecond
	maxIdle = 250 * time.Millisecond
	maxTurn = 2 * time.Second

	// maxArrival is how long a chunk that has not arrived may keep others waiting.
	maxArrival = 250 * time.Millisecond
)

// download is the value that marks the context of a download.
type download struct {
	budget *Transit
	group  string
}

type downloadKey struct{}

// WithDownload returns a context for a download from a group. Its Chunks count in b.
func (b *Transit) WithDownload(ctx context.Context, group string) context.Context {
	return context.WithValue(ctx, downloadKey{}, download{b, group})
}

// Chunk is the memory of one value that a download sends. A nil Chunk counts nothing, and never
// waits.
type Chunk struct {
	download
	key   string
	bytes int

	mu     sync.Mutex // guards the fields below; it is locked before the budget
	held   *Reservation
	filled time.Time // zero until the value has arrived
}

// NewChunk returns a Chunk that holds no memory yet. It returns nil if ctx is not that of a
// download, or if the value is too short to count.
func NewChunk(ctx context.Context, key string, bytes int) *Chunk {
	d, ok := ctx.Value(downloadKey{}).(download)
	if !ok || bytes < wire.MinLargeValue {
		return nil
	}
	return &Chunk{download: d, key: key, bytes: bytes}
}

// reservation returns one for the value at data. If that is nil, it is for the value that the key
// is expected to have.
func (c *Chunk) reservation(data *byte) Reservation {
	value := SharedValue{Group: c.group, Key: c.key, Data: data, ofDownload: true}
	return Reservation{budget: c.budget, Side: downloadSide, Value: value, Bytes: c.bytes}
}

// TryReserve takes the memory if there is some to spare, and reports whether it did.
func (c *Chunk) TryReserve() bool {
	if c == nil {
		return true
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	b, r, more := c.budget, c.reservation(nil), c.bytes
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.shared[r.Value] != nil {
		more = 0
	}
	if b.used[downloadSide]+more > b.max/spareShare || b.usedLocked()+more > b.max {
		return false
	}
	b.addLocked(&r)
	c.held = &r
	return true
}

// Reserve waits for the memory. It fails only if ctx ends first.
func (c *Chunk) Reserve(ctx context.Context) error {
	if c == nil {
		return nil
	}
	r, err := c.budget.Reserve(ctx, c.reservation(nil), ExactSize(c.bytes))
	if err != nil {
		return context.Cause(ctx)
	}
	c.hold(r, time.Time{})
	time.AfterFunc(maxArrival, c.yieldIfLate)
	return nil
}

// yieldIfLate lets waiting downloads have the memory for a value that has not arrived. It comes
// from a slow origin then, and until it is complete, it counts as a Load of the key's owner.
func (c *Chunk) yieldIfLate() {
	c.mu.Lock()
	defer c.mu.Unlock()
	switch {
	case c.held == nil || !c.filled.IsZero():
	case c.budget.downloadsWait():
		c.held.Release()
		c.held = nil
	default:
		time.AfterFunc(maxArrival, c.yieldIfLate)
	}
}

func (b *Transit) downloadsWait() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.waiting[downloadSide].Len() > 0
}

// Fill counts the value that has arrived. Chunks with the same memory count once.
func (c *Chunk) Fill(value []byte) {
	if c != nil {
		c.hold(c.budget.Charge(c.reservation(unsafe.SliceData(value))), time.Now())
	}
}

// Release returns the memory. Further calls do nothing.
func (c *Chunk) Release() {
	if c != nil {
		c.hold(nil, time.Time{})
	}
}

// hold replaces the reservation.
func (c *Chunk) hold(r *Reservation, filled time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.held.Release()
	c.held, c.filled = r, filled
}

// MayBlock reports whether the value may be kept for as long as the client takes to read it.
func (c *Chunk) MayBlock() bool {
	if c == nil {
		return true
	}
	b := c.budget
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.used[downloadSide] <= b.max/spareShare
}

// IsWanted reports whether a value that has arrived should be given back. idle is for how long the
// client has read nothing.
func (c *Chunk) IsWanted(idle time.Duration) bool {
	if c == nil {
		return false
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	patience, wanted := c.budget.idleAllowed(c.bytes)
	return wanted && !c.filled.IsZero() && (idle >= patience || time.Since(c.filled) >= maxTurn)
}

// idleAllowed returns for how long a download may keep a chunk of so many bytes without using it.
// limited is false if nobody needs the memory.
func (b *Transit) idleAllowed(bytes int) (_ time.Duration, limited bool) {
	b.mu.Lock()
	defer b.mu.Unlock()
	switch beyond := b.used[downloadSide] - b.max/downloadShare; {
	case beyond < 0:
		return 0, false
	case beyond >= bytes: // late chunks have arrived
		return minIdle, true
	}
	waiting := 0
	for s := range b.waiting {
		waiting += b.waiting[s].Len()
	}
	return max(minIdle, maxIdle/time.Duration(max(waiting, 1))), waiting > 0 || b.wantedByLoadsLocked() > 0
}
