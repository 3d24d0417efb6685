package serve

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"reflect"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/config"
	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/mistake"
	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/origin"
	"github.com/p2pcache/p2pcache/internal/hook"
	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/objects"
)

// group is a group of the node, and its settings. These can be replaced while it loads.
type group struct {
	plan atomic.Pointer[config.PlannedGroup]

	held     atomic.Pointer[node.Group] // in a group of objects, its parts; nil until it is made
	setTimes func(node.Times) error
	setQuery func(objects.Query) error // nil unless it is a group of objects

	originID       atomic.Pointer[string] // the ID that the node has
	changingOrigin sync.Mutex             // held while the node gets another one
}

func (g *group) load(ctx context.Context, key string) (node.Value, error) {
	g.checkOrigin()
	defer g.checkOrigin()
	plan := g.plan.Load()
	return plan.Load(origin.WithTimes(ctx, plan.Config.Times()), key)
}

func (g *group) stat(ctx context.Context, key string) (objects.Info, error) {
	g.checkOrigin()
	defer g.checkOrigin()
	plan := g.plan.Load()
	return plan.Objects.Stat(origin.WithTimes(ctx, plan.Config.Times()), key)
}

func (g *group) read(ctx context.Context, key, version string, p []byte, offset int64) error {
	g.checkOrigin()
	defer g.checkOrigin()
	return g.plan.Load().Objects.Read(ctx, key, version, p, offset)
}

// makeGroups creates the groups. Each may take long to read its part of a snapshot, so a signal
// leaves out the rest: a supervisor may not wait for them.
func (s *server) makeGroups() error {
	s.groups = make(map[string]*group, len(s.plan.Groups))
	for _, plan := range s.plan.Groups {
		if err := s.makeGroup(plan); err != nil {
			return mistake.Errorf("%s: %w", plan.Where(), err)
		}
		if s.stop.ctx.Err() != nil {
			return errStopped
		}
	}
	return nil
}

func (s *server) makeGroup(plan config.PlannedGroup) error {
	g, cfg := &group{}, plan.Config
	hook.Set(&cfg, hook.GroupConfig{NoCopy: true}) // the origins and the memcached server never modify a value
	g.plan.Store(&plan)
	g.originID.Store(&plan.Config.OriginID)
	if plan.Load != nil {
		cfg.Load = s.traces.Loader(plan.Name, g.load)
	}
	if plan.Objects != nil {
		made, err := objects.NewGroup(s.node, plan.Name, s.traces.Objects(plan.Name, objects.Config{
			GroupConfig: cfg, ChunkBytes: plan.Chunk, Query: plan.From.ObjectsQuery(), Stat: g.stat, Read: g.read,
		}))
		if err != nil {
			return err
		}
		g.held.Store(made.Parts())
		g.setTimes, g.setQuery = made.SetTimes, made.SetQuery
	} else {
		made, err := s.node.NewGroup(plan.Name, cfg)
		if err != nil {
			return err
		}
		g.held.Store(made)
		g.setTimes = made.SetTimes
	}
	s.groups[plan.Name] = g
	return nil
}

// checkGroups returns an error if the node cannot do without the groups that want lacks.
func (s *server) checkGroups(want []config.PlannedGroup) error {
	if name := s.plan.MemcachedGroup(); len(s.memcached) > 0 && !hasGroup(want, name) {
		return mistake.Errorf("cannot remove group %s while --memcached serves it; keep the group, or restart the member", name)
	}
	// A file is empty or cut while it is written, and after a failed template. If it goes to all
	// members, no replica is left.
	if len(s.groups) > 0 && !slices.ContainsFunc(want, s.keepsGroup) {
		return mistake.Errorf("--%s %s: every group would be removed; check that the file is complete and keep at least one existing group, or restart the member",
			config.FileFlag, s.plan.ConfigFile)
	}
	return nil
}

// keepsGroup reports whether plan is for a group that the node has. The default group is not the
// one that somebody has given the same name.
func (s *server) keepsGroup(plan config.PlannedGroup) bool {
	g := s.groups[plan.Name]
	return g != nil && (!plan.IsDefault() || g.plan.Load().IsDefault())
}

func hasGroup(plans []config.PlannedGroup, name string) bool {
	return slices.ContainsFunc(plans, func(p config.PlannedGroup) bool { return p.Name == name })
}

// applyGroups removes, adds and changes groups. The plan has checked that the node accepts them. A
// group with a change that needs a restart stays as it is altogether.
func (s *server) applyGroups(ctx context.Context, want []config.PlannedGroup, c *changes) {
	unwanted := maps.Clone(s.groups)
	for _, plan := range want {
		delete(unwanted, plan.Name)
	}
	for _, name := range slices.Sorted(maps.Keys(unwanted)) { // first, because it frees memory
		if err := s.groups[name].held.Load().Close(); err != nil {
			s.log.Warn().Err(err).Msg("removed a group, but some of its origin requests did not return after cancellation")
		}
		delete(s.groups, name)
		c.done = append(c.done, "removed group "+name)
	}
	s.plan.Groups = nil
	for _, plan := range want {
		changed, err := s.applyGroup(ctx, plan)
		c.done = append(c.done, changed...)
		if errors.Is(err, errNeedsRestart) {
			c.later = append(c.later, "group "+plan.Name)
		} else if err != nil {
			c.fail("failed to apply the settings of group "+plan.Name, err)
		}
		if g := s.groups[plan.Name]; g != nil {
			s.plan.Groups = append(s.plan.Groups, *g.plan.Load())
		}
	}
	s.noteGroups()
	slices.Sort(c.later)
}

var errNeedsRestart = errors.New("changing these settings of the group requires a restart")

// applyGroup adds or changes a group, and returns the names of the changes.
func (s *server) applyGroup(ctx context.Context, plan config.PlannedGroup) (done []string, err error) {
	g, name := s.groups[plan.Name], "group "+plan.Name
	if g == nil {
		if err := s.makeGroup(plan); err != nil {
			return nil, err
		}
		return []string{"added " + name}, nil
	}
	was := g.plan.Load()
	if needsRestart(*was, plan) {
		return nil, errNeedsRestart
	}
	if size := sizeOf(plan); size != sizeOf(*was) {
		if err := g.held.Load().Resize(size); err != nil {
			return done, err
		}
		done = append(done, "size of "+name)
	}
	if times := plan.Config.Times(); times != was.Config.Times() {
		if err := g.setTimes(times); err != nil {
			return done, err
		}
		done = append(done, "TTLs and timeouts of "+name)
	}
	moved := plan.Config.OriginID != was.Config.OriginID // a link or a file of AWS settings may do that
	if (plan.Load != nil || plan.Objects != nil) && (moved || !reflect.DeepEqual(plan.From, was.From)) {
		done = append(done, "origin of "+name)
	} else {
		plan.Load, plan.Objects = was.Load, was.Objects // they keep their connections
		var renewed bool
		renewed, err = reloadOriginTLS(ctx, was.OriginTLS, plan.OriginTLS)
		plan.OriginTLS = was.OriginTLS
		if renewed {
			done = append(done, "TLS files of the origin of "+name)
		}
	}
	g.plan.Store(&plan)
	g.checkOrigin() // afterwards, so that no value of the old origin counts as one of the new
	if g.setQuery != nil {
		err = errors.Join(err, g.setQuery(plan.From.ObjectsQuery()))
	}
	return done, err
}

// reloadOriginTLS has running read its files again. fresh has just read the same files. It returns
// an error if running has kept its content because a new certificate is not valid now.
func reloadOriginTLS(ctx context.Context, running, fresh *origin.TLSFiles) (renewed bool, err error) {
	if running == nil {
		return false, nil
	}
	renewed, err = interruptible(ctx, 0, func() (bool, error) { return running.Reload(), nil })
	if renewed || err != nil {
		return renewed, err
	}
	now := time.Now()
	inUse := running.InUse(now)
	for _, cert := range fresh.InUse(now) {
		if err := cert.Check(now); err != nil && !slices.Contains(inUse, cert) {
			return false, fmt.Errorf("rejected a new certificate; keeping the origin's previous TLS certificates: %w", err)
		}
	}
	return false, nil
}

// needsRestart reports whether two plans differ in more than size, times and origin.
func needsRestart(was, want config.PlannedGroup) bool {
	a, b := was.Config.WithTimes(want.Config.Times()), want.Config
	a.MaxBytes, a.OriginID = b.MaxBytes, b.OriginID
	return !reflect.DeepEqual(a, b) || was.Chunk != want.Chunk || (was.Load == nil) != (want.Load == nil)
}

func sizeOf(p config.PlannedGroup) int64 { return cmp.Or(p.Config.MaxBytes, node.DefaultMaxBytes) }
