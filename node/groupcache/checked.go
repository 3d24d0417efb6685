package groupcache

import (
	"context"
	"sync"
	"time"

	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/internal/keystate"
	"github.com/p2pcache/p2pcache/node/internal/visibility"
)

// checkedCache holds what the Getter has loaded in place of a member that owns the key.
//
// Group.alone cannot hold those values. A process with a lease must miss no write, but only pools
// that list it invalidate that cache, and they do not retry. The owner sees every write, so each
// hit here asks it whether there has been one. Nothing has to invalidate an entry.
type checkedCache struct {
	mu      sync.Mutex // guards following
	entries map[string]checkedValue
	bytes   int64 // of keys and values
}

// checkedValue is a value that was current at some moment.
type checkedValue struct {
	data    []byte
	current visibility.Moment
}

// getChecked returns a value of Group.checked, if its owner confirms that it is still current.
func (g *Group) getChecked(ctx context.Context, key string) (node.Value, bool) {
	v, ok := g.checked.get(key)
	if !ok {
		return node.Value{}, false
	}
	asked := g.moment()
	if g.backend.MayBeWritten(ctx, v.current, []string{key})[0] {
		if ctx.Err() == nil {
			g.checked.remove(key)
		}
		return node.Value{}, false
	}
	g.checked.put(key, checkedValue{v.data, asked}, g.cacheBytes)
	return node.Value{Data: v.data}, true
}

// loadChecked is load, and keeps the value in Group.checked.
func (g *Group) loadChecked(ctx context.Context, key string) (node.Value, error) {
	began := g.moment()
	v, err := g.load(ctx, key)
	if err == nil && g.keeps {
		g.checked.put(key, checkedValue{v.Data, began}, g.cacheBytes)
	}
	return v, err
}

func (g *Group) moment() visibility.Moment {
	return visibility.Moment{At: time.Now(), View: g.backend.Store().Members.View()}
}

func (c *checkedCache) get(key string) (checkedValue, bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	v, ok := c.entries[key]
	return v, ok
}

// put stores a value, and evicts arbitrary others to stay within maxBytes.
func (c *checkedCache) put(key string, v checkedValue, maxBytes int64) {
	size := int64(len(key) + len(v.data))
	if size > maxBytes {
		return
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.removeLocked(key)
	for victim := range c.entries {
		if c.bytes+size <= maxBytes {
			break
		}
		c.removeLocked(victim)
	}
	if c.entries == nil {
		c.entries = map[string]checkedValue{}
	}
	c.entries[key] = v
	c.bytes += size
}

func (c *checkedCache) remove(key string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.removeLocked(key)
}

func (c *checkedCache) removeLocked(key string) {
	if v, ok := c.entries[key]; ok {
		delete(c.entries, key)
		c.bytes -= int64(len(key) + len(v.data))
	}
}

// removeIdle frees the values that are older than an owner's memory of writes.
func (c *checkedCache) removeIdle() {
	c.mu.Lock()
	defer c.mu.Unlock()
	oldest := time.Now().Add(-keystate.MaxTransit)
	for key, v := range c.entries {
		if v.current.At.Before(oldest) {
			c.removeLocked(key)
		}
	}
	if len(c.entries) == 0 {
		c.entries = nil // a map does not shrink
	}
}

func (c *checkedCache) usage() (items, bytes int64) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return int64(len(c.entries)), c.bytes
}
