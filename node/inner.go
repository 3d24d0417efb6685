package node

import (
	"github.com/p2pcache/p2pcache/node/internal/inner"
	"github.com/p2pcache/p2pcache/node/internal/visibility"
)

func init() {
	inner.NewGroup = func(n any, name string, cfg any, options inner.Options) (inner.Group, error) {
		g, err := n.(*Node).addGroup(name, cfg.(GroupConfig), options)
		if err != nil {
			return nil, err
		}
		return innerGroup{g}, nil
	}
}

// innerGroup implements inner.Group.
type innerGroup struct{ group *Group }

func (i innerGroup) Exported() any { return i.group }

func (i innerGroup) Store() *visibility.Store { return &i.group.store }
