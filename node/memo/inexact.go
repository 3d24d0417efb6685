package memo

import (
	"context"
	"fmt"

	"github.com/p2pcache/p2pcache/node/internal/keystate"
	"github.com/p2pcache/p2pcache/node/internal/origin"
	"github.com/p2pcache/p2pcache/node/memo/internal/introspect"
)

// The default codec checks each value. One that it would change is inexact. Each member loads such
// a value for itself and keeps it as an own entry, as in a Local cache.
//
// The owner still stores the encoding with the flag inexact, so that others need not ask it for a
// load. A member that has an inexact entry skips the owner at the next load of that key.

// marshalExactly encodes a value with the default codec, and reports whether it would come back
// unchanged. A value that cannot be encoded is inexact, and has no data.
func (c *Cache[K, V]) marshalExactly(l *load[K, V]) (data []byte, isExact bool, err error) {
	data, err = c.json.Marshal(l.result)
	switch {
	case err != nil && c.cfg.Strict:
		return nil, false, c.encodingError(err)
	case err != nil:
		c.warnOfInexact([]introspect.Change{{Types: c.filterOf(l).Error(err).Error()}})
		return nil, false, nil
	case c.json.Survives(&l.result):
		return data, true, nil
	}
	changes := c.changes(l.result, data, introspect.ExactDiff)
	if len(changes) == 0 {
		return data, true, nil
	}
	if c.cfg.Strict {
		if err := c.checkStrictly(l.result, data); err != nil {
			return nil, false, err
		}
	}
	c.warnOfInexact(changes)
	return data, false, nil
}

func (c *Cache[K, V]) encodingError(cause error) error {
	return fmt.Errorf("memo: cache %q: failed to encode a value: %w", c.name, cause)
}

func (c *Cache[K, V]) warnOfInexact(changes []introspect.Change) {
	c.warnOf(changes, "JSON would change a value, so each member loads and caches it for itself; "+
		"to share it, export the fields with concrete types, or set Config.Codec; otherwise set Config.Local")
}

// keepInexact keeps the inexact results of the group's loads, so that this member does not load
// them a second time. began is no later than the start of the loads.
func (c *Cache[K, V]) keepInexact(ctx context.Context, loads []*load[K, V], began keystate.Instant) {
	for _, l := range loads {
		if l.err != nil || !l.head.is(inexact) || l.head.is(unkept) || origin.CallOf(ctx).IsPrivate() {
			continue
		}
		e := c.entryOf(l)
		c.makeOwn(e, began, l.head.life, origin.CallOf(ctx).Stale())
		c.keepOwn(c.keptKey(l.name, l.key), e)
	}
}

// staysHere reports whether a value is the one that the Config's function has returned, and whether
// this member loads its successor too.
func (c *Cache[K, V]) staysHere(h *head) bool { return c.cfg.Local || h.is(inexact) }
