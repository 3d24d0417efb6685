package simulation_test

import (
	"context"
	"time"

	"github.com/p2pcache/p2pcache/node"
)

func setHotTTL(g *node.Group, ttl time.Duration) error {
	times := g.Stats().Times
	times.HotTTL = ttl
	return g.SetTimes(times)
}

func updateMany(ctx context.Context, g *node.Group, all []keyUpdate) {
	updates := make([]node.KeyUpdate, len(all))
	for i, u := range all {
		updates[i] = node.KeyUpdate{Key: u.key, Update: u.update}
	}
	g.UpdateMany(ctx, updates)
	for i, u := range updates {
		all[i].item, all[i].err = u.Item, u.Err
	}
}
