package memo

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/internal/inner"
	"github.com/p2pcache/p2pcache/node/internal/memohook"
)

// ErrInvalidated means that a tag of a cached value has changed. It wraps [node.ErrNotFound]. A
// [Cache] never returns it, because it reloads such a value.
var ErrInvalidated = fmt.Errorf("memo: the value was invalidated: %w", node.ErrNotFound)

var (
	errAside    = errors.New("memo: the cache has no loader")
	errUnstored = errors.New("memo: cannot read an invalidation tag: no member is ready to serve it")
)

// asideHolder is embedded in Tags under an unexported name.
type asideHolder = memohook.Holder //nolint:unused // read through memohook.NewAside

// asideFactory implements memohook.Factory.
type asideFactory struct{ tags *Tags }

func (f asideFactory) NewAside(cfg memohook.AsideConfig) (memohook.Aside, error) {
	own, err := newCache(f.tags, cfg.Name, Config[string, string]{
		GroupConfig: node.GroupConfig{MaxBytes: cfg.MaxBytes},
		Local:       true,
		Load:        func(context.Context, string) (string, error) { return "", errAside },
	}, inner.Hidden{Gets: true, Keys: true, Causes: true, Loss: true}, true)
	if err != nil {
		return nil, err
	}
	return &aside{own: own, timeout: cfg.Timeout}, nil
}

// aside implements memohook.Aside, for package sqlcache.
type aside struct {
	own     *Cache[string, string]
	timeout time.Duration
}

func (a *aside) Get(ctx context.Context, key string) (string, error) {
	c := a.own
	now := c.tags.store.Now()
	by := caller{parent: dependenciesOf(ctx), began: now, passed: c.tags.deadlines.passed(now)}
	e := c.decoded.get(key)
	if e == nil {
		return "", node.ErrNotFound
	}
	if _, isHit := c.hit(e, &by); !isHit {
		if err := a.check(ctx, key, e); err != nil {
			return "", err
		}
	}
	if c.isBehind(e, &by) {
		return "", ErrBehind
	}
	if by.parent != nil {
		by.parent.addValue(&e.head, partEnds{})
	}
	return e.value, nil
}

// check drops an entry and returns ErrInvalidated if one of its stamps has changed.
func (a *aside) check(ctx context.Context, key string, e *entry[string]) error {
	ctx, cancel := context.WithTimeout(ctx, a.timeout)
	defer cancel()
	l := lookup[string, string]{entry: e}
	l.unconfirmed = a.own.confirm(&l)
	now := a.own.tags.read(ctx, appendTags(nil, l.unconfirmed))
	if now.hasUnstored() {
		return errUnstored
	}
	if !a.own.compare(&l, &now) {
		a.own.decoded.drop(key, e)
		return ErrInvalidated
	}
	return l.err
}

func (a *aside) Load(ctx context.Context, key string, load func(context.Context) (string, error)) (value string, err error) {
	c, parent := a.own, dependenciesOf(ctx)
	began := c.store.KeyState.Now()
	d := c.tags.newDependencies()
	own, err := a.readOwnTag(ctx)
	if err == nil {
		value, err = load(context.WithValue(ctx, dependenciesKey{}, d))
	}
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
		e := &entry[string]{head: h, name: key, value: value}
		e.bytes = c.sizeOf(e) + int64(e.stampsLength())
		c.makeOwn(e, began, 0, 0)
		c.keepOwn(key, e)
	}
	return value, nil
}

// readOwnTag returns the stamp that a purge of the cache changes.
func (a *aside) readOwnTag(ctx context.Context) ([]stamp, error) {
	ctx, cancel := context.WithTimeout(ctx, a.timeout)
	defer cancel()
	stamps := []stamp{{Key: a.own.cacheTag}}
	now := a.own.tags.read(ctx, appendTags(nil, stamps))
	if now.hasUnstored() { // it would look like a purge
		return nil, errUnstored
	}
	return stamps, a.own.tags.fillIn(stamps, &now)
}

func (a *aside) Close() error { return a.own.Close() }
