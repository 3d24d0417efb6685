package memo

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/p2pcache/p2pcache/internal/nocopy"
	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/internal/inner"
	"github.com/p2pcache/p2pcache/node/internal/keystate"
)

// AsideConfig configures an [Aside]. Its zero value is valid.
type AsideConfig[V any] struct {
	// MaxBytes limits the values that this member keeps for itself, and separately those that it
	// keeps for others. If zero, it is the default of a group.
	MaxBytes int64

	// Codec encodes the values for other members. A value for which Marshal fails is not shared. If
	// zero, none is.
	Codec node.Codec[V]

	// Size is as in Config.
	Size func(V) int64

	// Timeout limits how long a Get waits for other members. If zero, 50 ms.
	Timeout time.Duration

	// OpaqueKeys is as in node.GroupConfig. Also set it if the keys mean nothing to an operator, like
	// hashes.
	OpaqueKeys bool

	// Auxiliary leaves the keys, Gets and Loads out of the statistics. Set it if the cache only keeps
	// records for another one, whose hit ratio it would distort.
	Auxiliary bool
}

// Aside is a cache whose callers load the values themselves (cache-aside). Use it instead of a
// [Cache] if a value cannot be loaded from its key alone, or only with the caller's resources, such
// as its database connection. Tags invalidate its values like any others.
//
// A member keeps the values that it has loaded, and leaves a copy with the key's owner for the
// other members. Loads are not deduplicated. An Aside is safe for concurrent use.
type Aside[V any] struct {
	cfg     AsideConfig[V]
	own     *Cache[string, V]
	shared  *node.Group   // nil without a Codec
	sharing chan struct{} // has an element for each value that is being sent to its owner
}

// maxSharing bounds the values that wait for their owners. Further ones are not shared.
const maxSharing = 64

// ErrInvalidated is the [node.ErrNotFound] of an [Aside] that still had a value of the key, whose
// tags have changed.
var ErrInvalidated = fmt.Errorf("memo: the value was invalidated: %w", node.ErrNotFound)

var errAside = errors.New("memo: an Aside has no loader; call Aside.Load to fill it")

// NewAside creates an Aside on the node that tags belongs to. It appears in metrics and tools as a
// group called name, and with a Codec also as "name.shared". These groups can be purged, but
// refuse to remove single keys.
func NewAside[V any](tags *Tags, name string, cfg AsideConfig[V]) (*Aside[V], error) {
	cfg.Timeout = cmp.Or(cfg.Timeout, 50*time.Millisecond)
	// A Load does not know why its key has missed.
	hidden := inner.Hidden{Gets: cfg.Auxiliary, Keys: cfg.Auxiliary, Causes: true, Loss: cfg.Auxiliary}
	own, err := newCache(tags, name, Config[string, V]{
		GroupConfig: node.GroupConfig{MaxBytes: cfg.MaxBytes, OpaqueKeys: cfg.OpaqueKeys},
		Local:       true,
		Size:        cfg.Size,
		Load:        func(context.Context, string) (none V, _ error) { return none, errAside },
	}, hidden, true)
	if err != nil {
		return nil, err
	}
	a := &Aside[V]{cfg: cfg, own: own, sharing: make(chan struct{}, maxSharing)}
	if cfg.Codec.Marshal == nil {
		return a, nil
	}
	// A copy needs no near cache, and no order among its writes: it has its stamps.
	shared := node.GroupConfig{MaxBytes: cfg.MaxBytes, HotTTL: -1, OpaqueKeys: cfg.OpaqueKeys}
	inner.Use(&shared, inner.Options{BeforeRemoval: own.removeByText})
	a.shared, err = tags.node.NewGroup(name+".shared", shared.AsAuxiliary()) // own counts the Gets
	if err != nil {
		return nil, errors.Join(fmt.Errorf("memo: %w", err), own.Close())
	}
	return a, nil
}

// Get returns the value of a key, from this member or else from the key's owner. It returns
// [node.ErrNotFound] if there is no current one. After any other error, such as [ErrBehind] or the
// end of the Timeout, a Load would probably fail too.
//
// If ctx is that of a loader, its value depends on the one that Get returns.
func (a *Aside[V]) Get(ctx context.Context, key string) (V, error) {
	return a.get(ctx, key, a.shared != nil)
}

// GetLocal is like [Aside.Get], but does not ask the key's owner.
func (a *Aside[V]) GetLocal(ctx context.Context, key string) (V, error) {
	return a.get(ctx, key, false)
}

func (a *Aside[V]) get(ctx context.Context, key string, asksOwner bool) (none V, err error) {
	c := a.own
	now := c.tags.store.Now()
	by := caller{parent: dependenciesOf(ctx), began: now, passed: c.tags.deadlines.passed(now)}
	e := c.decoded.get(key)
	own := e
	_, isHit := c.hit(e, &by)
	if !isHit {
		e, err = a.find(ctx, key, own, asksOwner)
	}
	if err == nil && c.isBehind(e, &by) {
		err = ErrBehind
	}
	switch {
	case err != nil:
		a.countError(ctx, key, err)
		return none, err
	case isHit: // hit has counted it
	case e == own:
		c.store.Meter.CountHit(keystate.FromLocal, key)
	default:
		c.store.Meter.CountMiss(keystate.FromPeer, key, c.tags.store.Now()-now)
	}
	if by.parent != nil {
		by.parent.addValue(&e.head, partEnds{})
	}
	return e.value, nil
}

// countError counts a Get that has returned an error. A missing key is counted by its Load.
func (a *Aside[V]) countError(ctx context.Context, key string, err error) {
	if errors.Is(err, node.ErrNotFound) {
		return
	}
	if ctx.Err() == nil && errors.Is(err, context.DeadlineExceeded) { // of the Timeout, not the caller
		err = &node.UnreachableError{Err: err}
	}
	a.own.inner.CountFailure(key, err)
}

// find returns own, which may be nil, or the owner's entry, whichever is current.
func (a *Aside[V]) find(ctx context.Context, key string, own *entry[V], asksOwner bool) (*entry[V], error) {
	if own == nil && !asksOwner {
		return nil, node.ErrNotFound
	}
	c := a.own
	ctx, cancel := context.WithTimeout(ctx, a.cfg.Timeout)
	defer cancel()
	err := a.check(ctx, own)
	switch {
	case err == nil:
		return own, nil
	case !errors.Is(err, node.ErrNotFound):
		return nil, err
	case own != nil:
		c.decoded.drop(key, own)
	}
	if !asksOwner {
		return nil, err
	}
	notOwn := err
	e, err := a.fetch(ctx, key)
	if errors.Is(err, node.ErrNotFound) {
		return nil, notOwn
	}
	if err == nil {
		err = a.check(ctx, e)
	}
	if err != nil {
		return nil, err
	}
	c.keepOwn(key, e)
	return e, nil
}

// check returns node.ErrNotFound if e is nil, and ErrInvalidated if one of its stamps has changed.
func (a *Aside[V]) check(ctx context.Context, e *entry[V]) error {
	if e == nil {
		return node.ErrNotFound
	}
	l := lookup[string, V]{entry: e}
	l.unconfirmed = a.own.confirm(&l)
	now := a.own.tags.read(ctx, appendTags(nil, l.unconfirmed))
	if !a.own.compare(&l, &now) {
		return ErrInvalidated
	}
	return l.err
}

// fetch returns the owner's entry, which may be outdated. One that this member cannot decode counts
// as missing, so that the next Load replaces it.
func (a *Aside[V]) fetch(ctx context.Context, key string) (*entry[V], error) {
	began := a.own.store.KeyState.Now()
	encoded, err := a.shared.GetString(ctx, key)
	if err != nil {
		return nil, cmp.Or(ctx.Err(), node.ErrNotFound)
	}
	h, data, err := cutHead(nocopy.Bytes(encoded))
	if err != nil || h.shape != a.own.shape || len(h.stamps) == 0 {
		return nil, node.ErrNotFound
	}
	value, err := a.cfg.Codec.Unmarshal(data)
	if err != nil {
		return nil, node.ErrNotFound
	}
	return a.newEntry(key, h, value, began), nil
}

func (a *Aside[V]) newEntry(key string, h head, value V, began keystate.Instant) *entry[V] {
	e := &entry[V]{head: h, name: key, value: value}
	e.bytes = a.own.sizeOf(e) + int64(e.stampsLength())
	a.own.makeOwn(e, began, 0, 0)
	a.own.audit(e)
	return e
}

// Load calls load on the caller's goroutine, and caches its value. load is a loader: it calls
// [Depend] or other caches with its context, before it reads the data. A value that would expire,
// because of [SetTTL] or of a value that it was built from, is returned but not cached.
//
// If the cache's own tag cannot be read within the Timeout, Load fails without calling load. If ctx
// is that of a loader, its value depends on this one, and is not cached after an error.
func (a *Aside[V]) Load(ctx context.Context, key string, load func(context.Context) (V, error)) (value V, err error) {
	c, parent := a.own, dependenciesOf(ctx)
	began, instant := time.Now(), c.store.KeyState.Now()
	d := &dependencies{tags: c.tags}
	own, err := a.readOwnTag(ctx)
	if err == nil {
		value, err = load(context.WithValue(ctx, dependenciesKey{}, d))
	}
	a.countLoad(key, time.Since(began))
	if err != nil {
		parent.addUnknown(c.name)
		return value, err
	}
	h, ends := d.with(own)
	h.shape = c.shape
	if h.life != 0 || !ends.expires.IsZero() || len(h.stamps) > MaxTags {
		h.flags |= uncached
	}
	if parent != nil {
		parent.addValue(&h, ends)
	}
	if !h.is(uncached) {
		c.keepOwn(key, a.newEntry(key, h, value, instant))
		a.share(key, h, value)
	}
	return value, nil
}

// countLoad counts no error as one of the origin: a caller may also return one to keep a value out
// of the cache.
func (a *Aside[V]) countLoad(key string, took time.Duration) {
	if !a.cfg.Auxiliary {
		a.own.store.Meter.CountMiss(keystate.FromOrigin, key, took)
		a.own.store.Meter.Load(took, false)
	}
}

// readOwnTag returns the stamp that a purge of the cache changes.
func (a *Aside[V]) readOwnTag(ctx context.Context) ([]stamp, error) {
	ctx, cancel := context.WithTimeout(ctx, a.cfg.Timeout)
	defer cancel()
	stamps := []stamp{{Key: a.own.cacheTag}}
	return stamps, a.own.tags.stampAll(ctx, stamps)
}

// share leaves a value with the key's owner, in the background.
func (a *Aside[V]) share(key string, h head, value V) {
	isOutdated := slices.ContainsFunc(h.stamps, func(s stamp) bool { return s.Value == "" })
	if a.shared == nil || isOutdated || len(a.own.tags.node.Members()) < 2 {
		return
	}
	select {
	case a.sharing <- struct{}{}:
	default:
		return
	}
	isRunning := a.own.inner.Go(func(ctx context.Context) {
		defer func() { <-a.sharing }()
		data, err := a.cfg.Codec.Marshal(value)
		if err != nil {
			return
		}
		ctx, cancel := context.WithTimeout(ctx, sharePatience)
		defer cancel()
		_ = a.shared.Set(ctx, key, node.Value{Data: h.encode(data)}) // if it fails, others load the key too
	})
	if !isRunning {
		<-a.sharing
	}
}

// Purge invalidates all values, like [Cache.Purge].
func (a *Aside[V]) Purge(ctx context.Context) error { return a.own.Purge(ctx) }

// Close releases the cache's memory and its names on this member.
func (a *Aside[V]) Close() error {
	err := a.own.Close()
	if a.shared != nil {
		err = errors.Join(err, a.shared.Close())
	}
	return err
}
