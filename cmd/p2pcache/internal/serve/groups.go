package serve

import (
	"context"
	"maps"
	"reflect"
	"slices"
	"sync/atomic"

	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/config"
	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/mistake"
	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/objects"
)

// group is a group of the node, and its settings. These can be replaced while it loads.
type group struct {
	plan atomic.Pointer[config.PlannedGroup]
}

func (g *group) load(ctx context.Context, key string) (node.Value, error) {
	return g.plan.Load().Load(ctx, key)
}

func (g *group) stat(ctx context.Context, key string) (objects.Info, error) {
	return g.plan.Load().Objects.Stat(ctx, key)
}

func (g *group) read(ctx context.Context, key, version string, p []byte, offset int64) error {
	return g.plan.Load().Objects.Read(ctx, key, version, p, offset)
}

// makeGroups creates the groups.
func (s *server) makeGroups() error {
	s.groups = make(map[string]*group, len(s.plan.Groups))
	for _, plan := range s.plan.Groups {
		if err := s.makeGroup(plan); err != nil {
			return mistake.Errorf("%s: %w", plan.Where(), err)
		}
	}
	return nil
}

func (s *server) makeGroup(plan config.PlannedGroup) (err error) {
	g, cfg := &group{}, plan.Config
	g.plan.Store(&plan)
	if plan.Load != nil {
		cfg.Load = s.traces.Loader(plan.Name, g.load)
	}
	if plan.Objects != nil {
		_, err = objects.NewGroup(s.node, plan.Name, s.traces.Objects(plan.Name, objects.Config{
			GroupConfig: cfg, ChunkBytes: plan.Chunk, Stat: g.stat, Read: g.read,
		}))
	} else {
		_, err = s.node.NewGroup(plan.Name, cfg)
	}
	if err == nil {
		s.groups[plan.Name] = g
	}
	return err
}

// applyGroups replaces the origins of the groups.
func (s *server) applyGroups(want []config.PlannedGroup) (done, later []string) {
	gone := maps.Clone(s.groups)
	for _, plan := range want {
		g, name := s.groups[plan.Name], "group "+plan.Name
		delete(gone, plan.Name)
		if g == nil {
			later = append(later, name)
			continue
		}
		switch was := g.plan.Load(); {
		case !reflect.DeepEqual(plan.Config, was.Config), plan.Chunk != was.Chunk, (plan.Load == nil) != (was.Load == nil):
			later = append(later, name)
		case (plan.Load != nil || plan.Objects != nil) && !reflect.DeepEqual(plan.From, was.From):
			g.plan.Store(&plan)
			done = append(done, "origin of "+name)
		}
	}
	for name := range gone {
		later = append(later, "group "+name)
	}
	slices.Sort(later)
	return done, later
}
