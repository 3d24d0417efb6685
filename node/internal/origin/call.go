package origin

import (
	"context"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/p2pcache/p2pcache/node/internal/expiry"
	"github.com/p2pcache/p2pcache/node/internal/keystate"
	"github.com/p2pcache/p2pcache/transport"
)

// Call is a running call of a Loader. Its methods may be called concurrently, and do nothing if it
// is nil.
//
// The Loader may Get other keys. Their loads need slots too, on this node or on another one, whose
// loads may in turn wait for this node's. So a Call gives up its slot while its Loader waits for a
// Get. Otherwise all slots could be taken by loads that wait for each other.
type Call struct {
	slots    *limiter
	run      *keystate.Run
	previous *Previous     // or nil
	mark     atomic.Uint64 // an expiry.Mark
	private  atomic.Bool

	// These are for the Origin's health.
	role         role
	keys         []string
	failedKeys   []string // all keys, unless a LoadMany has told them apart
	queuedAt     time.Time
	watched      place // the health's lock guards it
	inconclusive atomic.Bool
	hasValues    bool // a LoadMany has returned some, so its error is that of single keys

	server *transport.Server
	memory atomic.Pointer[transport.LoadMemory] // nil until Reserve is called

	// The limiter's lock guards these.
	waits      bool  // it is in the queue, and has not run yet
	held       bool  // it has a slot
	cancelled  bool  // it was dropped, so that another Call gets its slot
	background bool  // nobody has waited for it when it asked for a slot
	gets       int   // how many Gets the Loader waits for
	unwanted   place // in a list of the limiter

	heldAt time.Time // when it has last got a slot; the limiter's lock guards it too
}

// callKey is the key of the *Call in a Loader's context.
type callKey struct{}

// CallOf returns the Call that has made a context, or nil if no Loader has got the context.
func CallOf(ctx context.Context) *Call {
	c, _ := ctx.Value(callKey{}).(*Call)
	return c
}

// Previous returns the last value that the Loader has returned for the key, if there is one.
func (c *Call) Previous() (data []byte, ok bool) {
	if c == nil || c.previous == nil {
		return nil, false
	}
	return c.previous.Data, true
}

// SetStale sets for how long the value may be served after its TTL.
func (c *Call) SetStale(m expiry.Mark) {
	if c != nil {
		c.mark.And(uint64(expiry.ForPrevious))
		c.mark.Or(uint64(m))
	}
}

// Stale returns what SetStale has set.
func (c *Call) Stale() expiry.Mark {
	if c == nil {
		return 0
	}
	return expiry.Mark(c.mark.Load())
}

// KeepForPrevious has the value kept after its TTL, to be revalidated.
func (c *Call) KeepForPrevious() {
	if c != nil {
		c.mark.Or(uint64(expiry.ForPrevious))
	}
}

// SetPrivate restricts the value to one caller.
func (c *Call) SetPrivate() {
	if c != nil {
		c.private.Store(true)
	}
}

// IsPrivate reports whether SetPrivate was called.
func (c *Call) IsPrivate() bool { return c != nil && c.private.Load() }

// SetInconclusive says that the call's result does not show whether the origin works, for example
// because the Loader has not asked it.
func (c *Call) SetInconclusive() {
	if c != nil {
		c.inconclusive.Store(true)
	}
}

// settings are what a call adds to each of its answers.
type settings struct {
	mark    expiry.Mark
	private bool
	began   keystate.Instant // of the call
}

// minReserved is the length in bytes from which a value counts as memory in transit.
const minReserved = 32 << 10

// Reserve waits for memory for a value of so many bytes, or fails with ErrOverloaded. The memory is
// held until the Run ends, because the store must copy the value first.
func (c *Call) Reserve(ctx context.Context, bytes int) error {
	if c == nil || c.run == nil || c.server == nil || bytes < minReserved {
		return nil
	}
	c.run.BeginWait()
	defer c.run.EndWait()
	ctx, cancel := c.run.Limit(ctx)
	defer cancel()
	c.memory.CompareAndSwap(nil, c.server.NewLoadMemory())
	m := c.memory.Load()
	if err := m.Reserve(ctx, bytes); err != nil {
		m.Release()
		return fmt.Errorf("%w: %w", ErrOverloaded, err)
	}
	context.AfterFunc(c.run, m.Release)
	return nil
}

func (c *Call) releaseMemory() {
	if m := c.memory.Load(); m != nil {
		m.Release()
	}
}

// Suspend frees the slot until Resume is called, and returns c. A Get calls it before it waits. It
// also frees the reserved memory, which the load of that Get may need.
func (c *Call) Suspend() *Call {
	if c != nil {
		c.run.NoteGet()
		c.run.BeginWait()
		c.releaseMemory()
		c.slots.suspend(c)
	}
	return c
}

// Resume is called when a Get has ended. After the Loader's last one, it waits for a slot. If ctx
// ends first, the Loader goes on without one.
func (c *Call) Resume(ctx context.Context) {
	if c != nil {
		c.run.EndWait() // first, so that the wait for a slot has a limit
		c.slots.resume(ctx, c)
		c.run.Progress()
	}
}
