package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/p2pcache/p2pcache/internal/hook"
	"github.com/p2pcache/p2pcache/lru"
	"github.com/p2pcache/p2pcache/node/internal/audit"
	"github.com/p2pcache/p2pcache/node/internal/groupcachehook"
	"github.com/p2pcache/p2pcache/node/internal/inner"
	"github.com/p2pcache/p2pcache/node/internal/inspect"
	"github.com/p2pcache/p2pcache/node/internal/keystate"
	"github.com/p2pcache/p2pcache/node/internal/loadlease"
	"github.com/p2pcache/p2pcache/node/internal/machine"
	"github.com/p2pcache/p2pcache/node/internal/message"
	"github.com/p2pcache/p2pcache/node/internal/visibility"
	"github.com/p2pcache/p2pcache/transport"
)

// Other packages of this module reach into a node through these embedded types. The aliases keep
// the names of the fields unexported.
//
//nolint:unused // the linter does not see their promoted methods
type (
	withMachine = machine.Setting        // in Config: see machine.Use
	withAudit   = audit.Setting          // in Config: see audit.Use
	withPool    = groupcachehook.Setting // in Config: see groupcachehook.Use
	withOptions = inner.Setting          // in GroupConfig: see inner.Use
	withInside  = inspect.Handle         // in Group: see inspect.Of

	withNodeConfigHooks = hook.Handle[hook.Config]
	withNodeHooks       = hook.Handle[hook.Node]
	withGroupHooks      = hook.Handle[hook.Group]
	withClientHooks     = hook.Handle[hook.Client]
	withConfigHooks     = hook.Handle[hook.GroupConfig]
	withStatsHooks      = hook.Handle[hook.Stats]
	withGroupStatsHooks = hook.Handle[hook.GroupStats]
)

// These implement hook.Node and hook.Group. Their methods would otherwise be exported.
type (
	nodeHooks  struct{ *Node }
	groupHooks struct{ *Group }
)

func (g *Group) inside() inspect.Probe {
	return inspect.Probe{ID: g.node.authority.ID(), Claim: g.claim, Store: &g.store, Propagation: &g.propagation}
}

// backend implements inner.Backend.
type backend struct{ group *Group }

func (i backend) Exported() any { return i.group }

func (i backend) Store() *visibility.Store { return &i.group.store }

func (i backend) Leases() *loadlease.Registry { return i.group.leases }

func (i backend) Audit() *audit.Log { return audit.Of(&i.group.node.cfg) }

func (i backend) Err() error { return i.group.closed() }

func (i backend) Read(ctx context.Context, since time.Time, key string, a *keystate.Answer) error {
	g := i.group
	if !g.options.CountsOwnGets {
		return g.get(ctx, key, a)
	}
	_, err := g.getUncounted(ctx, since, key, a)
	return err
}

func (i backend) Generate(key string, mayDefer bool) (keystate.Answer, bool) {
	return i.group.generate(i.group.space.Hash(key), key, mayDefer)
}

// generator returns nil if values must expire when the origin's lag ends: only loaded values do.
func (g *Group) generator() inner.Generator {
	if g.cfg.OriginLag > 0 {
		return nil
	}
	return g.options.Generator
}

// generate implements inner.Backend.Generate. It does not keep the key.
func (g *Group) generate(hash uint64, key string, mayDefer bool) (keystate.Answer, bool) {
	generator := g.generator()
	if generator == nil || len(key) > g.cfg.MaxKeyBytes || !g.claim.Acts(hash) || g.near.IsLent(key) {
		return keystate.Answer{}, false
	}
	data := generator.First(key)
	if data == nil {
		return keystate.Answer{}, false
	}
	ttl := g.expiry.Jittered(g.expiry.TTLOrDefault(0))
	out := g.expiry.Outcome(keystate.Answer{Data: data, TTL: ttl, From: keystate.FromOrigin})
	v := g.members.View()
	if mayDefer && ttl == 0 && v.Replicas > 1 && len(v.Others) > 0 {
		out.Keep.Tag = keystate.Deferred
	}
	isStored := g.keyState.PutFirst(hash, key, &out, func() bool { return g.loads.IsNowhere(hash, key) })
	return out.Answer, isStored
}

func (i backend) CountFailure(key string, err error) { i.group.countFailure(key, err) }

func (i backend) ReadMany(ctx context.Context, since time.Time, keys []string, each func(int, *keystate.Outcome)) {
	call := manyCall{since: since, uncounted: i.group.options.CountsOwnGets}
	i.group.getChunks(ctx, &call, keys, each)
}

func (i backend) LogPurge(ctx context.Context, err error) {
	i.group.node.purgeLog.logCall(cmp.Or(ctx, context.Background()), i.group, "", err)
}

func (i backend) LoadOwn(ctx context.Context, call inner.OwnCall, keys []string) []keystate.Result {
	if err := i.group.closed(); err != nil {
		return slices.Repeat([]keystate.Result{{Err: err}}, len(keys))
	}
	return i.group.own.Get(ctx, call, keys)
}

func (i backend) RefreshOwn(values context.Context, keys []string) {
	i.group.own.Refresh(values, keys)
}

func (i backend) Evict(key string, version uint64) { i.group.evictUpTo(key, version) }

func (i backend) LimitBatches(keys int) {
	i.group.loads.SetMaxKeys(min(keys, i.group.cfg.MaxLoadKeys))
}

func (i backend) Go(f func(context.Context)) bool {
	return i.group.tasks.Go(func() { f(i.group.ctx) })
}

// innerOptions returns the options of inner.Use, with those that the hook.GroupConfig implies.
func (c *GroupConfig) innerOptions() inner.Options {
	options := inner.OptionsOf(c)
	hooks := hook.Of(c)
	if hooks.IsAuxiliary {
		options.Hidden.Gets = true
		options.Hidden.Keys = true
		options.Hidden.Loss = true
		options.OwnWrites = true
	}
	if hooks.NoCopy {
		options.SharesLoads = true
		options.SharesReads = true
	}
	return options
}

// With inner.Options.SelfValidating, a reader can tell from a value's content that it is outdated,
// as package memo does from its stamps. It then asks for a version above that value's. In other
// groups, such a request means that the value cannot be decoded: see typed.go.

// outdatedKey is the context key of the versions that were passed to a group's WantNewer.
type outdatedKey struct {
	keystate.Inherited
	group *Group
}

func (i backend) WantNewer(ctx context.Context, versions map[string]uint64) context.Context {
	for key, version := range versions {
		i.group.evictUpTo(key, version)
	}
	return context.WithValue(ctx, outdatedKey{group: i.group}, versions)
}

// reloadHint marks a Get with a version whose owner keeps the old value during the load.
const reloadHint = 255

func (i backend) Reload(ctx context.Context, versions map[string]uint64) {
	d := decoding{group: i.group, keys: slices.Sorted(maps.Keys(versions))}
	var all []int
	for n, key := range d.keys {
		all = append(all, n)
		d.versions = append(d.versions, versions[key])
	}
	d.askOwners(keystate.WithHint(ctx, reloadHint), all)
}

// outdatedVersion returns the message.Get.NewerThan for a Get of some keys. It is 0 unless
// WantNewer was called for them.
func (g *Group) outdatedVersion(ctx context.Context, keys ...string) (highest uint64) {
	if !g.options.SelfValidating {
		return 0
	}
	versions, _ := ctx.Value(outdatedKey{group: g}).(map[string]uint64)
	for _, key := range keys {
		highest = max(highest, versions[key])
	}
	return highest
}

// evictOutdated evicts the values that a member's Get reports as outdated, and makes it an ordinary
// Get. It returns the version up to which it has evicted, or 0.
func (p *peerGet) evictOutdated(keys ...string) (version uint64) {
	if p.NewerThan == 0 || !p.group.options.SelfValidating || p.Hint == reloadHint {
		return 0
	}
	version = p.NewerThan
	p.NewerThan = 0
	for _, key := range keys {
		p.group.evictUpTo(key, version)
	}
	return version
}

// takeOutdated is evictOutdated for a request that may cause loads, and returns their context. They
// must not take the outdated version from a previous owner or a replica.
func (p *peerGet) takeOutdated(ctx context.Context, keys []string) context.Context {
	version := p.evictOutdated(keys...)
	if version == 0 {
		return ctx
	}
	versions := make(map[string]uint64, len(keys))
	for _, key := range keys {
		versions[key] = version
	}
	return context.WithValue(ctx, outdatedKey{group: p.group}, versions)
}

// evictUpTo evicts a key's entry unless it is newer than a version. Its borrowers stay in the
// directory.
func (g *Group) evictUpTo(key string, version uint64) {
	g.keyState.DropIf(g.space.Hash(key), key, func(held lru.Entry) bool { return held.Version <= version })
}

// A reader may use a value with outdated stamps if its load began after the reader's call. So the
// owner says when the load began, relative to the request's arrival. The request was sent before
// that, and the two clocks need only run at about the same rate.

// The clocks of members differ by less than 1/rateShare in their rates.
const rateShare = 16

// instant returns the present Instant, or 0 if the group's readers have no use for it.
func (g *Group) instant() keystate.Instant {
	if !g.options.SelfValidating {
		return 0
	}
	return g.keyState.Now()
}

// loadAge returns the message.GetReply.LoadAge for an answer.
func (p *peerGet) loadAge(arrived keystate.Instant, a *keystate.Answer) time.Duration {
	switch {
	case arrived == 0 || a.Began <= 0:
		return 0
	case a.Began > arrived:
		return transport.MinLoadAge
	case !p.group.node.authority.Serves(): // its clock may have stood still during a pause
		return 0
	}
	age := time.Duration(arrived - a.Began)
	return age + age/rateShare + time.Millisecond
}

// loadBegan returns the keystate.Answer.Began for the reply to a request.
func loadBegan(sent keystate.Instant, reply *message.GetReply) keystate.Instant {
	if sent == 0 || reply.LoadAge == 0 {
		return 0
	}
	return sent - keystate.Instant(reply.LoadAge-transport.MinLoadAge)
}

// Each Local cache of package memo has a group with inner.Options.Local. Such a group
// has a name, statistics and loads, but takes no part in the cluster. So members that share a cache
// of the same name, as during a deploy, skip this one like any member that lacks a group.

var errLocal = errors.New("operation not supported: the group belongs to a memo cache with Local set, and accepts only invalidations")

func (n *Node) addLocal(g *Group) (*Group, error) {
	if _, exists := n.groups.byName.LoadOrStore(g.name, g); exists {
		g.cancel()
		return nil, fmt.Errorf("node: group %q already exists", g.name)
	}
	g.checkMemory()
	return g, nil
}

func (g *Group) removeLocal(ctx context.Context, keys []string, isPrefix bool) error {
	if err := g.closed(); err != nil {
		return err
	}
	return g.beforeRemoval(cmp.Or(ctx, context.Background()), keys, isPrefix)
}
