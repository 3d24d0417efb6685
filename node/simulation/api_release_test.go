//go:build release

package simulation_test

import (
	"context"
	"errors"
	"time"

	"github.com/p2pcache/p2pcache/node"
)

// This file replaces api_test.go if the simulation runs with the nodes of a release.

const isRelease = true

var errCycle = errors.New("no release returns this error")

func keyErrors(map[string]error) error { panic("a release has no KeyErrors") }

func listErrors(*node.GroupConfig, ...error) {}

func keepForPrevious(context.Context) {}

func isOriginBroken(*node.Group) bool { return false }

func resize(*node.Group, int64) error { return nil }

func setHotTTL(*node.Group, time.Duration) error { return nil }

func updateMany(ctx context.Context, g *node.Group, all []keyUpdate) {
	for i, u := range all {
		all[i].item, all[i].err = g.Update(ctx, u.key, u.update)
	}
}
