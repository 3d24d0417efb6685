package node

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/p2pcache/p2pcache/node/internal/audit"
	"github.com/p2pcache/p2pcache/node/internal/inner"
	"github.com/p2pcache/p2pcache/node/internal/inspect"
	"github.com/p2pcache/p2pcache/node/internal/keystate"
	"github.com/p2pcache/p2pcache/node/internal/machine"
	"github.com/p2pcache/p2pcache/node/internal/pool"
	"github.com/p2pcache/p2pcache/node/internal/visibility"
)

// Other packages of this module reach into a node through these embedded types. The aliases keep
// the names of the fields unexported.
//
//nolint:unused // the linter does not see their promoted methods
type (
	withMachine = machine.Setting // in Config: see machine.Use
	withAudit   = audit.Setting   // in Config: see audit.Use
	withPool    = pool.Setting    // in Config: see pool.Use
	withOptions = inner.Setting   // in GroupConfig: see inner.Use
	withInside  = inspect.Handle  // in Group: see inspect.Of
)

func (g *Group) inside() inspect.Group {
	return inspect.Group{Process: g.node.standing.ID(), Store: &g.store, Broadcast: &g.broadcast}
}

// innerGroup implements inner.Group.
type innerGroup struct{ group *Group }

func (i innerGroup) Exported() any { return i.group }

func (i innerGroup) Store() *visibility.Store { return &i.group.store }

func (i innerGroup) Audit() *audit.Log { return audit.Of(&i.group.node.cfg) }

func (i innerGroup) Err() error { return i.group.closed() }

func (i innerGroup) Read(ctx context.Context, since time.Time, key string, a *keystate.Answer) error {
	g := i.group
	if !g.options.CountsOwnGets {
		return g.get(ctx, key, a)
	}
	_, err := getUncounted(ctx, g, since, key, a)
	return err
}

func (i innerGroup) CountFailure(key string, err error) { countFailure(i.group, key, err) }

func (i innerGroup) ReadMany(ctx context.Context, since time.Time, keys []string, each func(int, *keystate.Outcome)) {
	call := manyCall{since: since, uncounted: i.group.options.CountsOwnGets}
	i.group.getChunks(ctx, &call, keys, each)
}

func (i innerGroup) LogPurge(ctx context.Context, err error) {
	i.group.node.purgeLog.logCall(cmp.Or(ctx, context.Background()), i.group, "", err)
}

func (i innerGroup) LoadOwn(ctx context.Context, call inner.OwnCall, keys []string) []keystate.Result {
	if err := i.group.closed(); err != nil {
		return slices.Repeat([]keystate.Result{{Err: err}}, len(keys))
	}
	return i.group.own.Get(ctx, call, keys)
}

func (i innerGroup) RefreshOwn(values context.Context, keys []string) {
	i.group.own.Refresh(values, keys)
}

func (i innerGroup) Evict(key string, version uint64) { i.group.evictUpTo(key, version) }

func (i innerGroup) LimitBatches(keys int) {
	i.group.loader.SetMaxKeys(min(keys, i.group.cfg.MaxLoadKeys))
}

func (i innerGroup) Go(f func(context.Context)) bool {
	return i.group.tasks.Go(func() { f(i.group.ctx) })
}

// AsAuxiliary returns a copy of c for a group in which a package keeps records of its own, as
// pgmemo does for its polls. The group's Gets and loads are left out of [GroupStats], where they
// would distort the hit ratio, and its keys out of [Node.MostRequested] and [Node.Largest]. Its
// failed loads are not reported as a [Problem], and tools do not warn that it has no replicas.
func (c GroupConfig) AsAuxiliary() GroupConfig {
	options := inner.OptionsOf(&c)
	options.Hidden.Gets = true
	options.Hidden.Keys = true
	options.Hidden.Loss = true
	inner.Use(&c, options)
	return c
}
