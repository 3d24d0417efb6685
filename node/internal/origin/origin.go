// Package origin calls a group's Loader, and turns what it returns into an answer:
//
//	origin.go    the calls, what a Loader finds in its context, and its errors
//	split.go     what the error of a LoadMany means for each of its keys
//	limiter.go   how many calls run at once, which one is next, and which ones are refused
//	hung.go      calls that ignore the end of their context
//	health.go    whether the origin is failing, and whether only on this member
//	recall.go    keys that a lessee loads in place of this member
//	volunteer.go the context of a caller's function that runs in place of the Loader
//	job.go       calls delegated to another member when the origin fails only on this one
//
// A load is not tied to any caller. If all its callers have left, it keeps its slot until another
// load needs one. If it has no slot yet, it is dropped.
//
// The queue is normally FIFO, so that no load of a batch or a warm-up starves. If too many loads
// are dropped, it becomes LIFO. If the drops continue, loads that have waited long are refused.
package origin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"sync/atomic"
	"time"

	"github.com/rs/zerolog"

	"github.com/p2pcache/p2pcache/hashring"
	"github.com/p2pcache/p2pcache/node/internal/cause"
	"github.com/p2pcache/p2pcache/node/internal/expiry"
	"github.com/p2pcache/p2pcache/node/internal/keystate"
	"github.com/p2pcache/p2pcache/node/internal/meter"
	"github.com/p2pcache/p2pcache/node/internal/redact"
	"github.com/p2pcache/p2pcache/node/internal/task"
	"github.com/p2pcache/p2pcache/transport"
)

// These are the errors of the same names in package node.
var (
	ErrNotFound   = cause.Outcome("not found")
	ErrOverloaded = cause.Outcome("overloaded")
	ErrTooLarge   = cause.Outcome("too large")
	ErrUnchanged  = cause.Outcome("unchanged")
)

// Value is node.Value.
type Value struct {
	Data []byte
	TTL  time.Duration
}

// Config holds an Origin's settings and dependencies. Load, LoadMany, MaxLoads and MaxValueBytes
// come from node.GroupConfig.
type Config struct {
	Load                    func(ctx context.Context, key string) (Value, error)
	LoadMany                func(ctx context.Context, keys []string) []Result // see Split
	MaxLoads, MaxValueBytes int

	SharesLoads bool                    // see inner.Options
	ExactTTLs   bool                    // see inner.Options
	Subject     func(key string) string // see inner.Options; may be nil

	// Expected are errors that cause no delegation, and never make the origin count as down.
	Expected []error

	Expiry   *expiry.Policy
	KeyState *keystate.Table
	Meter    *meter.Counters
	Sizes    *meter.Sizes
	Refusals *meter.Refusals
	Keys     *redact.Keys
	Space    hashring.Namespace

	// Server limits the memory of values in transit: see Call.Reserve. If nil, there is no limit.
	Server *transport.Server

	// Error turns the error of a Loader, or ErrOverloaded, into one for the callers of Get.
	Error func(error) error

	// Recall gets the keys that other members load under a lease. It returns nil if there are none,
	// and otherwise a result for each key. It may be nil.
	Recall func(ctx context.Context, keys []string) []Recalled

	// Delegate asks another member to run a Job, and returns false if no member ran it. If nil, all
	// calls run on this member, and the fields below are not needed.
	Delegate func(context.Context, Job) (Output, bool)

	Log           *zerolog.Logger // must not block
	Group, Member string          // names of the group and of this member, for the log
}

// Origin calls the Loader of one cache group. Its methods may be called concurrently.
type Origin struct {
	limiter
	cfg      Config
	health   health
	outcomes outcomes
	fails    atomic.Bool   // the latest call has failed
	turns    chan struct{} // semaphore that all GetMany calls share: see Turns
}

// New returns an Origin.
func New(cfg Config) *Origin {
	turns := make(chan struct{}, min(cfg.MaxLoads, math.MaxInt32/turnsPerSlot)*turnsPerSlot)
	o := &Origin{limiter: limiter{slots: cfg.MaxLoads, expiry: cfg.Expiry, refusals: cfg.Refusals}, cfg: cfg, turns: turns}
	o.health = health{cfg: &o.cfg, slots: &o.limiter}
	o.outcomes.cfg = &o.cfg
	return o
}

// Fails reports whether the last call of the Loader has failed. o may be nil.
func (o *Origin) Fails() bool { return o != nil && o.fails.Load() }

// AtOnce returns how many concurrent loads one GetMany may start. More than maxLoads would queue.
func AtOnce(maxLoads int) int { return min(task.MaxParallel, maxLoads) }

// turnsPerSlot is well below waitersPerSlot, to leave room in the queue for other callers.
const turnsPerSlot = 4

// Turns returns a semaphore for one GetMany: call await before each load, and end after it. All
// GetMany calls share a pool of permits, so that together they do not overfill the queue. Each also
// has one private permit, because loads that wait for this GetMany may hold all shared ones.
func (o *Origin) Turns() (await func() (end func())) {
	own := make(chan struct{}, 1)
	return func() func() {
		select {
		case own <- struct{}{}:
			return func() { <-own }
		case o.turns <- struct{}{}:
			return func() { <-o.turns }
		}
	}
}

// Previous is the last value that the Loader has returned for a key.
type Previous struct {
	Data       []byte
	MinVersion uint64 // the key's keystate.Table.MinVersion before Data was read
}

// Load calls the Loader for a key. previous may be nil. If it is set and the Loader returns
// ErrUnchanged, Load returns previous.Data. But if the key was written meanwhile, that data may be
// stale, so Load calls the Loader again without it.
func (o *Origin) Load(ctx context.Context, key string, previous *Previous) (keystate.Answer, error) {
	if a, ok, err := o.recallOne(ctx, key); ok {
		return a, err
	}
	r, set := o.loadOne(ctx, key, previous)
	v, err := r.Value, r.Err
	if previous != nil && errors.Is(err, ErrUnchanged) {
		if o.cfg.KeyState.MinVersion(o.cfg.Space.Hash(key), key) != previous.MinVersion {
			return o.Load(ctx, key, nil)
		}
		v.Data, err = previous.Data, nil
	}
	return o.answer(ctx, key, v, set, err)
}

// loadOne calls the Loader for a key, on this member or on another one.
func (o *Origin) loadOne(ctx context.Context, key string, previous *Previous) (Result, settings) {
	c := o.newCall(ctx, nil, previous)
	c.oneKey[0] = key
	c.keys, c.failedKeys = c.oneKey[:], c.oneKey[:]
	if o.Doubts() {
		if results, set := o.delegate(ctx, Job{Keys: c.keys, Previous: previous}); results != nil {
			return results[0], set
		}
	}
	return o.callOne(c)
}

func (o *Origin) callOne(c *Call) (r Result, set settings) {
	set, r.Err = o.call(c, func(ctx context.Context) (err error) {
		r.Value, err = o.cfg.Load(ctx, c.keys[0])
		o.takeData(&r.Value, err)
		return o.cfg.Keys.Filter(c.keys...).Error(err)
	})
	return r, set
}

// takeData replaces the data that a Loader has returned by a copy, because the Loader may reuse its
// buffer while callers and peers still read the value.
func (o *Origin) takeData(v *Value, err error) {
	if err == nil && !o.cfg.SharesLoads && len(v.Data) <= o.cfg.MaxValueBytes {
		v.Data = keystate.Clone(v.Data)
	}
}

// loadMany calls Config.LoadMany, on this member or, if Doubts is true, on another one.
func (o *Origin) loadMany(ctx context.Context, keys []string) ([]Result, settings) {
	if o.Doubts() {
		if results, set := o.delegate(ctx, Job{Keys: keys, Many: true}); results != nil {
			return results, set
		}
	}
	return o.callMany(o.newCall(ctx, keys, nil))
}

func (o *Origin) callMany(c *Call) ([]Result, settings) {
	var results []Result
	set, refused := o.call(c, func(ctx context.Context) error {
		results = o.cfg.LoadMany(ctx, c.keys)
		filter := o.cfg.Keys.Filter(c.keys...)
		for i := range results {
			o.takeData(&results[i].Value, results[i].Err)
			results[i].Err = filter.Error(results[i].Err)
		}
		return o.summarize(c, results)
	})
	if results == nil {
		results = Job{Keys: c.keys}.Failed(refused).Results
	}
	return results, set
}

// summarize records a batch's results in c, and returns one error for the whole call, or nil.
func (o *Origin) summarize(c *Call, results []Result) (err error) {
	c.hasValues = slices.ContainsFunc(results, func(r Result) bool { return r.Err == nil })
	c.failedKeys, err = o.cfg.blame(c.keys, results)
	if err == nil && !c.hasValues {
		return ErrNotFound
	}
	return err
}

// LoadMany loads the keys in one Loader call, and passes each key's answer to the callback each.
// The error is keystate.ErrRetryUnshared for a key that must be loaded again by itself.
func (o *Origin) LoadMany(ctx context.Context, keys []string, each func(i int, a keystate.Answer, err error)) {
	keys, each = o.recallMany(ctx, keys, each)
	if len(keys) == 0 {
		return
	}
	results, set := o.loadMany(ctx, keys)
	for i, key := range keys {
		r := results[i]
		if r.Unsure {
			each(i, keystate.Answer{From: keystate.FromOrigin}, keystate.ErrRetryUnshared)
			continue
		}
		a, err := o.answer(ctx, key, r.Value, set, r.Err)
		each(i, a, err)
	}
}

// LoadOwn calls the function load, whose values stay on this member, under the same concurrency
// limit as the group's Loader. It is never delegated. It returns a result for each key.
func (o *Origin) LoadOwn(ctx context.Context, keys []string, load OwnLoader) []keystate.Result {
	results := make([]keystate.Result, len(keys))
	isCalled := false
	c := o.newCall(ctx, keys, nil)
	c.role = unwatched
	set, refused := o.call(c, func(ctx context.Context) error {
		isCalled = true
		errs := make([]Result, len(keys))
		load(ctx, keys, func(i int, value any, err error) {
			results[i].Decoded, results[i].Err = value, err
			errs[i].Err = err
		})
		return o.summarize(c, errs)
	})
	for i := range results {
		r := &results[i]
		r.From, r.Mark, r.Began = keystate.FromOrigin, uint64(set.mark), set.began
		if !isCalled {
			r.Err = refused
		}
		r.Private = set.private && r.Err == nil
		if r.Err != nil {
			r.Err = o.cfg.Error(keystate.RunOf(ctx).ExplainTimeout(r.Err))
		}
	}
	return results
}

// OwnLoader loads keys for this member, and passes each key's value or error to the callback each.
type OwnLoader func(ctx context.Context, keys []string, each func(i int, value any, err error))

func (o *Origin) newCall(ctx context.Context, keys []string, previous *Previous) *Call {
	c := &Call{Context: ctx, origin: o, run: keystate.RunOf(ctx), keys: keys, failedKeys: keys, previous: previous}
	if o.cfg.Delegate != nil {
		c.role = ordinary
	}
	return c
}

// call waits for a slot, and then runs the function load, which calls a Loader. It returns the
// options that the Loader set through its context. The call is counted even if the Loader panics.
func (o *Origin) call(c *Call, load func(context.Context) error) (_ settings, err error) {
	if err := o.acquire(c); err != nil {
		return settings{}, err
	}
	c.run.Progress() // time in the queue must not count toward the idle timeout
	err = keystate.ErrGoexit
	defer func() { o.endCall(c, err) }()
	began := o.cfg.KeyState.Now()
	err = load(c)
	return settings{mark: c.Stale(), private: c.private.Load(), began: began}, err
}

// endCall frees the slot of a call whose Loader has ended with err, and records its outcome.
func (o *Origin) endCall(c *Call, err error) {
	now := time.Now()
	silence, wasHung := o.release(c, now)
	answered := err == nil || errors.Is(err, ErrNotFound) || (c.previous != nil && errors.Is(err, ErrUnchanged))
	lacksLoader := errors.Is(err, keystate.ErrNoLoader)
	if lacksLoader {
		c.SetInconclusive()
	}
	failed := !answered && !lacksLoader && !c.run.IsDropped()
	if !wasHung && !lacksLoader { // noteHung has counted a hung one
		o.cfg.Meter.Load(now.Sub(c.startedAt), failed)
	}
	if answered || failed {
		o.fails.Store(failed)
	}
	switch {
	case c.inconclusive.Load():
	case answered:
		o.outcomes.noteAnswer(c.keys)
	case failed:
		o.outcomes.noteFailedCall(c, err)
	}
	if c.role != unwatched {
		o.health.note(c, err, now, silence)
	}
	if err != nil { // there is no value that the store must copy
		c.releaseMemory()
	}
}

// answer turns what a Loader has returned for a key into an answer.
func (o *Origin) answer(ctx context.Context, key string, v Value, set settings, err error) (keystate.Answer, error) {
	a := keystate.Answer{From: keystate.FromOrigin, Mark: uint64(set.mark), Began: set.began}
	tooLarge := CheckSize("value", len(v.Data), o.cfg.MaxValueBytes)
	if errors.Is(cmp.Or(err, tooLarge), ErrTooLarge) {
		a.Mark = uint64(expiry.NeverStale) // the origin has answered, so no old value may replace the error
		o.cfg.Refusals.LongValue(key, o.cfg.MaxValueBytes)
	} else if keystate.RunOf(ctx).HasCaused(err) {
		a.Mark = 0 // the origin has not answered, so the old value stays
	}
	switch {
	case errors.Is(err, ErrOverloaded):
		return a, o.cfg.Error(err)
	case errors.Is(err, ErrNotFound):
		o.cfg.Sizes.NoteNone()
		a.Absent, a.TTL = true, cmp.Or(v.TTL, o.cfg.Expiry.Times().NegativeTTL)
		return a, nil
	case err != nil:
		o.cfg.Sizes.NoteNone()
		return a, o.cfg.Error(keystate.RunOf(ctx).ExplainTimeout(err))
	}
	o.cfg.Sizes.Note(o.cfg.Space.Hash(key), len(v.Data))
	if tooLarge != nil {
		return a, tooLarge
	}
	a.Data, a.TTL = keystate.Share(v.Data), v.TTL
	if !o.cfg.ExactTTLs {
		a.TTL = o.cfg.Expiry.Jittered(o.cfg.Expiry.TTLOrDefault(v.TTL))
	}
	if set.private { // a private value is not stored, not even for Call.Previous
		a.Private, a.TTL, a.Mark = true, -1, 0
	}
	return a, nil
}

// CheckSize returns a wrapped ErrTooLarge if bytes > most. what names the item, such as "key".
func CheckSize(what string, bytes, most int) error {
	if bytes <= most {
		return nil
	}
	return fmt.Errorf("%w: %s of %d bytes exceeds the limit of %d", ErrTooLarge, what, bytes, most)
}

// Call is a running call of a Loader, and its context. Its methods may be called concurrently.
// Except for those of a context, they do nothing if it is nil.
//
// The Loader may Get other keys. Their loads need slots too, on this node or on another one, whose
// loads may in turn wait for this node's. So a Call gives up its slot while its Loader waits for a
// Get. Otherwise all slots could be taken by loads that wait for each other.
type Call struct {
	context.Context
	origin   *Origin
	run      *keystate.Run
	previous *Previous     // or nil
	mark     atomic.Uint64 // an expiry.Mark
	private  atomic.Bool

	// These fields are used to track the origin's health.
	role         role
	keys         []string
	failedKeys   []string  // all keys, or for a LoadMany only those that failed
	oneKey       [1]string // the memory of keys, if there is only one
	queuedAt     time.Time // only of a probe
	inconclusive atomic.Bool
	hasValues    bool // a LoadMany returned some values, so its error concerns single keys

	memory atomic.Pointer[transport.LoadMemory] // nil until Reserve is called

	// limiter.mu guards these fields.
	waits      bool  // the call is in limiter.waiting, and its Loader has not started
	held       bool  // the call has a slot
	cancelled  bool  // the call was preempted, so that another Call gets its slot
	background bool  // no caller was waiting for it when it requested a slot
	gets       int   // how many Gets the Loader waits for
	unwanted   place // position in limiter.refreshes or limiter.abandoned

	heldAt time.Time // when the call last got a slot; guarded by limiter.mu

	// These fields are used to find hung calls. They change only under limiter.mu.
	started   place     // position in hangs.started
	startedAt time.Time // when the Loader was called
	endedAt   time.Time // when a patrol first found that its context had ended
}

// callKey is the key of the *Call in a Loader's context.
type callKey struct{}

// Value implements context.Context.
func (c *Call) Value(key any) any {
	if key == (callKey{}) {
		return c
	}
	return c.Context.Value(key)
}

// String keeps package fmt from reading the fields of a context that a Loader logs.
func (*Call) String() string { return "p2pcache load" }

// CallOf returns the Call of a Loader's context, or nil if ctx does not derive from one.
func CallOf(ctx context.Context) *Call {
	c, _ := ctx.Value(callKey{}).(*Call)
	return c
}

// Previous returns the last value that the Loader has returned for the key, if there is one.
func (c *Call) Previous() (data []byte, ok bool) {
	if c == nil || c.previous == nil {
		return nil, false
	}
	if c.origin.cfg.SharesLoads {
		return c.previous.Data, true
	}
	return keystate.Clone(c.previous.Data), true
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

// KeepForPrevious keeps the value stored after its TTL, so that the next load can revalidate it.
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

// settings are the properties of a Loader call that apply to all its answers.
type settings struct {
	mark    expiry.Mark
	private bool
	began   keystate.Instant // when the call began
}

// minReserved is the length in bytes from which a value counts as memory in transit.
const minReserved = 32 << 10

// Reserve waits until it can reserve bytes of memory for a value, or fails with ErrOverloaded. The
// memory stays reserved until the Run ends, because the store must copy the value first.
func (c *Call) Reserve(ctx context.Context, bytes int) error {
	if c == nil || c.run == nil || c.origin.cfg.Server == nil || bytes < minReserved {
		return nil
	}
	c.run.BeginWait()
	defer c.run.EndWait()
	ctx, cancel := c.run.Limit(ctx)
	defer cancel()
	c.memory.CompareAndSwap(nil, c.origin.cfg.Server.NewLoadMemory())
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
	}
	return c.SuspendForLeaf()
}

// SuspendForLeaf is Suspend for a Get whose own loads get no other keys. It cannot be part of a
// cycle, so nested Gets may still wait for c's batch.
func (c *Call) SuspendForLeaf() *Call {
	if c != nil {
		c.run.BeginWait()
		c.releaseMemory()
		c.origin.suspend(c)
	}
	return c
}

// Resume undoes Suspend when a Get has ended. If the Loader has no other Get in progress, Resume
// waits for a slot. If ctx ends first, the Loader continues without a slot.
func (c *Call) Resume(ctx context.Context) {
	if c != nil {
		c.run.EndWait() // restart the idle timeout first, so that it limits the wait for a slot
		c.origin.resume(ctx, c)
		c.run.Progress()
	}
}
