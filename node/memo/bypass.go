package memo

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/internal/keystate"
	"github.com/p2pcache/p2pcache/node/internal/meter"
)

// SetBypass sets the function that decides which Gets on this member bypass the cache. If skip
// returns true for the context of a Get or a GetOrLoad, that calls its loader directly, on the
// caller's goroutine and with that context. It neither reads nor fills the cache, and shares its
// load with no other caller. Invalidations are not affected. SetBypass may be called at any time,
// and nil turns bypassing off.
//
// If your contexts can carry a database transaction, bypass the cache inside the transaction, and
// invalidate after the commit. Otherwise the loader runs outside the transaction, which then does
// not see its own writes. To disable the cache, always return true.
//
// skip is called on every Get, so it must be fast. If a nested Get inside a loader bypasses the
// cache, the loader's dependencies are unknown, and its value is not cached.
func (t *Tags) SetBypass(skip func(context.Context) bool) {
	if skip == nil {
		t.bypass.Store(nil)
		return
	}
	t.bypass.Store(&skip)
}

func (t *Tags) bypasses(ctx context.Context) bool {
	skip := t.bypass.Load()
	return skip != nil && (*skip)(ctx)
}

// getBypassing is get without the cache.
func (c *Cache[K, V]) getBypassing(ctx context.Context, key K, own loader[K, V]) (V, error) {
	l := c.bypass(ctx, []K{key}, own)[0]
	failed, ofLoader := errors.AsType[*node.OriginError](l.err)
	switch {
	case ofLoader && own.exists():
		l.err = failed.Err
	case l.err == nil && !l.found:
		l.err = c.cfg.NotFound
	}
	return l.result, l.err
}

// getManyBypassing is getMany without the cache.
func (c *Cache[K, V]) getManyBypassing(ctx context.Context, keys []K, own loader[K, V]) (map[K]V, error) {
	values, errs := make(map[K]V, len(keys)), []error(nil)
	for _, l := range c.bypass(ctx, keys, own) {
		if l.err != nil && l.err != node.ErrNotFound { //nolint:errorlint // a loader's error is wrapped
			errs = append(errs, c.keyError(l.key, l.asked, l.err))
		} else if l.found {
			values[l.key] = l.result
		}
	}
	return values, errors.Join(errs...)
}

// bypass returns a finished load for each distinct key. Its calls run one after the other, because
// a transaction has one connection. If the caller has no function, it calls that of the Config.
func (c *Cache[K, V]) bypass(ctx context.Context, keys []K, with loader[K, V]) (all []*load[K, V]) {
	if !with.exists() {
		with = c.loader
	}
	if parent := dependenciesOf(ctx); parent != nil {
		parent.addUnknown(c.name)
		c.warnOfNestedBypass()
	}
	ctx = context.WithValue(ctx, dependenciesKey{}, (*dependencies)(nil))
	var valid []*load[K, V]
	seen := make(map[K]bool, len(keys))
	for _, key := range keys {
		if seen[key] {
			continue
		}
		l := &load[K, V]{key: key}
		l.asked, l.err = c.nameOf(key)
		if l.err == nil {
			l.err = c.inner.Err()
		}
		switch {
		case l.err != nil:
			c.inner.CountFailure(l.asked, l.err)
		case with.exists():
			valid = append(valid, l)
		default:
			l.err = node.ErrNotFound
		}
		seen[key], all = true, append(all, l)
	}
	most := 1
	if with.many != nil {
		most = c.cfg.MaxLoadKeys
	}
	for some := range slices.Chunk(valid, most) {
		c.callBypassing(ctx, some, with)
	}
	return all
}

func (c *Cache[K, V]) callBypassing(ctx context.Context, loads []*load[K, V], with loader[K, V]) {
	began := time.Now()
	unsure := c.call(ctx, loads, with)
	failed := false
	for _, l := range loads {
		if slices.Contains(unsure, l) {
			continue
		}
		c.store.Meter.Causes[meter.Bypass].Add(1)
		if l.err == nil {
			c.store.Meter.CountMiss(keystate.FromOrigin, c.nameToCount(l.asked), time.Since(began))
			continue
		}
		failed, l.err = true, &node.OriginError{Err: l.err}
		c.inner.CountFailure(l.asked, cmp.Or(ctx.Err(), l.err)) // the loader has the caller's context
	}
	c.store.Meter.Load(time.Since(began), failed)
	for one := range slices.Chunk(unsure, 1) {
		c.callBypassing(ctx, one, with)
	}
}

func (c *Cache[K, V]) warnOfNestedBypass() {
	c.warnings.Do(func() {
		log := c.tags.node.Logger()
		log.Warn().Str("group", c.group.Name()).
			Msg("not caching the result of a Load because a nested Get bypassed the cache; call Get outside the Load's transaction")
	})
}
