package simulation_test

import (
	"context"
	"reflect"
	"time"

	"github.com/p2pcache/p2pcache/node"
)

// This file has the names that package node lacks in some releases: see api_release_test.go.

var errCycle = node.ErrCycle

func keyErrors(errs map[string]error) error { return node.KeyErrors(errs) }

func listErrors(cfg *node.GroupConfig, errs ...error) { cfg.Errors = errs }

func keepForPrevious(ctx context.Context) { node.KeepForPrevious(ctx) }

// isOriginBroken uses reflection, because this file is also built with release 5.
func isOriginBroken(g *node.Group) bool {
	field := reflect.ValueOf(g.Stats()).FieldByName("OriginBroken")
	return field.IsValid() && field.Bool()
}

func resize(g *node.Group, maxBytes int64) error { return g.Resize(maxBytes) }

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
