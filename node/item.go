package node

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/p2pcache/p2pcache/node/internal/flight"
)

// Item is a value with its flags and its CAS number, as memcached's clients know them.
type Item struct {
	Data  []byte        // see Value.Data
	Flags uint32        // of an Update; 0 for a value that was Set or loaded
	TTL   time.Duration // what is left of its life; 0: it does not expire

	// CAS changes with each write of the key, except a Touch. It is never 0, and the same on all
	// members.
	CAS uint64
}

// itemOf returns the Item of an answer.
func itemOf(a flight.Answer) Item {
	return Item{Data: a.Data, Flags: a.Flags, TTL: a.TTL, CAS: a.Version - uint64(a.Touched)}
}

// GetItem returns a key's value with its flags and its CAS number. It finds, loads and fails like
// Get.
func (g *Group) GetItem(ctx context.Context, key string) (Item, error) {
	var a flight.Answer
	if err := g.get(ctx, key, &a); err != nil {
		return Item{}, err
	}
	return itemOf(a), nil
}

// GetItems returns many keys' values with their flags and CAS numbers. It finds, loads and fails
// like GetMany.
func (g *Group) GetItems(ctx context.Context, keys []string) (map[string]Item, error) {
	found := collector[Item]{values: make(map[string]Item, len(keys))}
	g.getMany(cmp.Or(ctx, context.Background()), keys, func(i int, r *flight.Outcome) { found.add(keys[i], itemOf(r.Answer), r.Err) })
	return found.values, errors.Join(found.errs...)
}
