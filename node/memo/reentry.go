package memo

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"

	"github.com/p2pcache/p2pcache/node"
)

// A caller's function may ask for the key that it is loading, as when two layers of a program cache
// the same query. That call must not wait for the key's load. The flights would find the cycle only
// if no other member owned a key in it. But nested functions all run on one member, so the call can
// tell from its context.
//
// If the call comes directly from the key's function, it runs its own function as a part of that
// one, which has the right tags and TTL already. Any other way back to the key is a cycle. So is a
// second such call within the first, which may be a recursion without end.

// frame is one run of a caller's function.
type frame struct {
	// cache is nil for a batch of several keys, because no nested Get waits for that.
	cache interface{ describe(name string) string }
	name  string // of the only key
	outer *frame // of the load that has made the call, or nil

	// isRunning is false once the function has returned. A goroutine may keep its context.
	isRunning atomic.Bool
}

// reenteredKey is the context key of the *frame as a part of which a nested function runs.
type reenteredKey struct{}

func (f *frame) isReentered(ctx context.Context) bool { return ctx.Value(reenteredKey{}) == f }

// enter begins the frame in which a call runs some loads.
func (c *Cache[K, V]) enter(f *frame, call *call[K, V], loads []*load[K, V]) {
	if len(loads) == 1 {
		f.cache, f.name = c, loads[0].name
	}
	if parent := dependenciesOf(call.ctx); parent != nil {
		f.outer = &parent.frame
	}
	f.isRunning.Store(true)
}

func (c *Cache[K, V]) describe(name string) string {
	return fmt.Sprintf("%s %q", c.name, c.store.Keys.ForError(name))
}

// frameOf returns the frame that loads a key and encloses the load of parent, or nil.
func (c *Cache[K, V]) frameOf(parent *dependencies, key K) *frame {
	name, hasName := "", false
	for f := &parent.frame; f != nil && f.isRunning.Load(); f = f.outer {
		if f.cache != c {
			continue
		}
		if !hasName {
			var err error
			if name, err = c.nameOf(key); err != nil {
				return nil
			}
			hasName = true
		}
		if f.name == name {
			return f
		}
	}
	return nil
}

// frameOfAny is frameOf for the first of some keys that has a frame. parent may be nil.
func (c *Cache[K, V]) frameOfAny(parent *dependencies, keys []K) (_ *frame, index int) {
	if parent == nil || !parent.frame.isRunning.Load() {
		return nil, 0
	}
	for i, key := range keys {
		if f := c.frameOf(parent, key); f != nil {
			return f, i
		}
	}
	return nil, 0
}

// reenter returns a finished load for a key that the enclosing frame f loads.
func (c *Cache[K, V]) reenter(ctx context.Context, f *frame, key K, with loader[K, V]) *load[K, V] {
	parent := dependenciesOf(ctx)
	l := &load[K, V]{key: key, asked: f.name, name: f.name}
	if f == &parent.frame && with.exists() && !f.isReentered(ctx) {
		c.call(context.WithValue(ctx, reenteredKey{}, f), []*load[K, V]{l}, with)
	} else {
		l.err = cycleError(f, &parent.frame)
		c.inner.CountFailure(l.name, l.err)
	}
	if l.err != nil {
		parent.addUnknown(c.name)
	}
	return l
}

// cycleError names the keys from the frame first to the frame last, which first encloses.
func cycleError(first, last *frame) error {
	steps := []string{first.cache.describe(first.name)}
	for f := last; f != first.outer; f = f.outer {
		if f.cache != nil {
			steps = append(steps, f.cache.describe(f.name))
		}
	}
	slices.Reverse(steps)
	return fmt.Errorf("%w: %s", node.ErrCycle, strings.Join(steps, " needs "))
}

// getReentering is get for a key that the enclosing frame f loads.
func (c *Cache[K, V]) getReentering(ctx context.Context, f *frame, key K, with loader[K, V]) (V, error) {
	l := c.reenter(ctx, f, key, with)
	if l.err == nil && !l.found {
		l.err = c.cfg.NotFound
	}
	return l.result, l.err
}

// getManyReentering is getMany for some keys, of which the enclosing frame f loads one.
func (c *Cache[K, V]) getManyReentering(ctx context.Context, f *frame, key K, keys []K, with loader[K, V]) (map[K]V, error) {
	l := c.reenter(ctx, f, key, with)
	others := slices.DeleteFunc(slices.Clone(keys), func(other K) bool { return other == key })
	values, err := c.getMany(ctx, others, with.many)
	if l.err != nil {
		return values, errors.Join(c.keyError(key, l.name, l.err), err)
	}
	if l.found {
		values[key] = l.result
	}
	return values, err
}
