//go:build !nomemo && noshapes

package simulation_test

import (
	"context"
	"errors"

	"github.com/p2pcache/p2pcache/node/memo"
)

// This file replaces memo_shapes_test.go if the simulation runs with release 4.

const hasShapes = false

func depend(context.Context, []string) error { return errors.ErrUnsupported }

func (c *caches) newCache(level int) (cache, error) {
	return memo.New(c.tags, levelNames[level], c.config(level))
}
