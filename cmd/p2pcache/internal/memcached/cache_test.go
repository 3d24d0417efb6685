package memcached_test

import (
	"context"
	"errors"
	"slices"
	"strconv"
	"sync"

	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/memcached"
	"github.com/p2pcache/p2pcache/node"
)

// cache is a small model of a group without an origin.
type cache struct {
	mu    sync.Mutex
	items map[string]node.Item
	cas   uint64

	// writes counts by key, and is the source of CAS numbers unless it is nil.
	writes map[string]uint64
}

// newCacheWithCASByKey returns a cache whose CAS numbers do not depend on the order of the writes
// of different keys.
func newCacheWithCASByKey() *cache {
	return &cache{items: make(map[string]node.Item), writes: make(map[string]uint64)}
}

func newCache() *cache { return &cache{items: make(map[string]node.Item)} }

func (c *cache) GetItem(_ context.Context, key string) (node.Item, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	item, ok := c.items[key]
	if !ok {
		return item, node.ErrNotFound
	}
	return item, nil
}

func (c *cache) GetItems(ctx context.Context, keys []string) (map[string]node.Item, error) {
	found := make(map[string]node.Item, len(keys))
	for _, key := range keys {
		if item, err := c.GetItem(ctx, key); err == nil {
			found[key] = item
		}
	}
	return found, nil
}

func (c *cache) Update(_ context.Context, key string, u node.Update) (node.Item, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	old, found := c.items[key]
	item, err := apply(u, old, found)
	if err != nil {
		return node.Item{}, err
	}
	if u.Op == node.Delete {
		delete(c.items, key)
		return node.Item{}, nil
	}
	if u.Op != node.Touch {
		c.cas++
		if item.CAS = c.cas; c.writes != nil {
			c.writes[key]++
			item.CAS = c.writes[key] + 1
		}
	}
	c.items[key] = item
	return item, nil
}

func (c *cache) UpdateMany(ctx context.Context, updates []node.KeyUpdate) {
	updateEach(ctx, c, updates)
}

// updateEach is UpdateMany for a cache that has only Update.
func updateEach(ctx context.Context, c memcached.Cache, updates []node.KeyUpdate) {
	var all sync.WaitGroup
	for i := range updates {
		u := &updates[i]
		all.Go(func() { u.Item, u.Err = c.Update(ctx, u.Key, u.Update) })
	}
	all.Wait()
}

func apply(u node.Update, old node.Item, found bool) (node.Item, error) {
	counts := u.Op == node.Increment || u.Op == node.Decrement
	switch {
	case u.TTL < 0:
		return old, errors.New("the TTL is negative")
	case found && u.Op == node.Add:
		return old, node.ErrExists
	case found && u.CAS != 0 && u.CAS != old.CAS:
		return old, node.ErrConflict
	case !found && counts && u.Create && u.CAS == 0:
		return node.Item{Data: strconv.AppendUint(nil, u.Initial, 10), TTL: u.TTL}, nil
	case !found && (u.CAS != 0 || u.Op != node.Put && u.Op != node.Add):
		return old, node.ErrNotFound
	}
	switch u.Op {
	case node.Append:
		old.Data = slices.Concat(old.Data, u.Data)
	case node.Prepend:
		old.Data = slices.Concat(u.Data, old.Data)
	case node.Touch:
		old.TTL = u.TTL
	case node.Increment, node.Decrement:
		n, err := strconv.ParseUint(string(old.Data), 10, 64)
		if err != nil {
			return old, node.ErrNotNumber
		}
		if u.Op == node.Increment {
			n += u.Delta
		} else {
			n -= min(n, u.Delta)
		}
		old.Data = strconv.AppendUint(nil, n, 10)
	default:
		return node.Item{Data: u.Data, Flags: u.Flags, TTL: u.TTL}, nil
	}
	return old, nil
}

func (c *cache) Purge(context.Context) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	clear(c.items)
	return nil
}

func (c *cache) Stats() node.GroupStats { return node.GroupStats{MaxBytes: 64 << 20} }
