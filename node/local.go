package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
)

// This file has the groups behind the Local caches of package memo: see inner.Options. Such a group
// has a name, statistics and loads, but takes no part in the cluster. So members that share a cache
// of the same name, as during a deploy, skip this one like any member that lacks a group.

var errLocal = errors.New("operation not supported: the group belongs to a memo cache with Local set, and accepts only invalidations")

func (n *Node) addLocal(g *Group) (*Group, error) {
	if _, exists := n.groups.byName.LoadOrStore(g.name, g); exists {
		g.cancel()
		return nil, fmt.Errorf("node: group %q already exists", g.name)
	}
	return g, nil
}

func (g *Group) removeLocal(ctx context.Context, keys []string, isPrefix bool) error {
	if err := g.closed(); err != nil {
		return err
	}
	return g.beforeRemoval(cmp.Or(ctx, context.Background()), keys, isPrefix)
}
