package simulation_test

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/memo"
)

// In this part of a history, callers use three caches of package memo: rows, lists of rows, and
// pages of lists. The history's only group is that of the tags. Its keys are the rows of the
// origin, so a removal is judged like the write of a key.

// The levels of the caches. The Load of each gets values of the one before.
const (
	rowLevel = iota
	listLevel
	pageLevel
	levels
)

var levelNames = [levels]string{"rows", "lists", "pages"}

// The cache of rows has the first rows of the origin. Each of the others is the head of a list: its
// state says which rows the list has. Lists and pages have the keys of the heads.
const plainRows = 4

// nest is the settings of the caches, and the caches of all members.
type nest struct {
	s       *simulation
	g       *group
	configs [levels]node.GroupConfig
	many    [levels]bool // the cache has a LoadMany
	local   [levels]int  // so many of three members make the cache Local
	callers [levels]int  // so many of three members have no loader, and use GetOrLoad
	depends bool         // rows and lists get their tags from Depend
	lenient bool         // a page leaves out the lists that fail
	strict  bool         // the caches are Strict, so each value is encoded at once
	direct  int          // one in so many reads is of any level, and the others are of pages
	dice    dice

	mu   sync.Mutex
	made map[*node.Group]*caches // guarded by mu; by the group of their tags
}

// caches are those of one member.
type caches struct {
	*nest
	at          *member
	version     string
	isLocal     [levels]bool
	hasNoLoader [levels]bool
	isWider     bool        // its values have another type: see memo_shapes_test.go
	group       *node.Group // of the tags
	tags        *memo.Tags
	levels      [levels]cache
}

// cache is a memo.Cache of either shape.
type cache = cacheOf[computed]

type cacheOf[V any] interface {
	Get(ctx context.Context, key string) (V, error)
	GetMany(ctx context.Context, keys []string) (map[string]V, error)
	Remove(ctx context.Context, keys ...string) error
	Purge(ctx context.Context) error
	Close() error
}

// runMemo runs the part of a history with nested caches. It is like the first part, or like that
// with snapshots.
func (s *simulation) runMemo() {
	random := s.random(900)
	g := &group{s: s, name: memo.TagsGroup, origin: true, many: true, random: s.random(901), loading: s.random(902)}
	g.cfg = node.GroupConfig{
		Replicas: 1 + random.IntN(3), LoadTimeout: loadTimeout, MaxBytes: 1 << 20,
		HotTTL: oneOf(random, 0, time.Second, 5*time.Second), OriginLag: oneOf(random, 0, 0, 0, 500*time.Millisecond),
	}
	if g.variants = (variants{g.cfg}); s.differs {
		g.variants = append(g.variants, g.drawVariant(random))
	}
	g.makeKeys()
	g.layer, s.groups = newNest(g, random), []*group{g}
	if random.IntN(4) == 0 {
		s.runRestarts()
	} else {
		s.run()
	}
}

func newNest(g *group, random *rand.Rand) *nest {
	n := &nest{s: g.s, g: g, lenient: random.IntN(3) == 0, made: make(map[*node.Group]*caches)}
	n.dice.random, n.depends = fork(random), random.IntN(2) == 0
	for level := range levels {
		cfg := node.GroupConfig{
			Replicas: 1 + random.IntN(2), LoadTimeout: loadTimeout, MaxBytes: 1 << 20,
			TTL: oneOf(random, 0, 0, 3*time.Second, 30*time.Second), NegativeTTL: oneOf(random, 0, 2*time.Second, time.Minute),
		}
		if cfg.TTL > 0 {
			cfg.StaleFor = oneOf(random, 0, 2*time.Second, time.Minute)
			drawStaleTimes(random, &cfg)
		}
		n.configs[level], n.many[level] = cfg, random.IntN(2) == 0
	}
	for level := range levels {
		n.local[level] = oneOf(random, 0, 0, 0, 1, 3, 3)
		n.callers[level] = oneOf(random, 0, 0, 1, 3, 3)
	}
	n.strict, n.direct = random.IntN(3) == 0, oneOf(random, 1, 10, 100)
	if n.direct > 1 { // so that rows and lists are mostly loaded under leases
		for _, level := range []int{rowLevel, listLevel} {
			n.configs[level].Replicas, n.local[level] = 1, 0
		}
	}
	return n
}

func (n *nest) String() (text string) {
	for level, cfg := range n.configs {
		text += fmt.Sprintf("\n  %s: for many keys %v, %d replicas, Local on %d and GetOrLoad on %d of 3 members, %s",
			levelNames[level], n.many[level], cfg.Replicas, n.local[level], n.callers[level], timesOf(cfg))
	}
	text += fmt.Sprintf("\n  Strict: %v, one in %d reads is of any level", n.strict, n.direct)
	return text + fmt.Sprintf("\n  pages leave out lists that fail: %v, tags come from Depend: %v", n.lenient, n.depends)
}

// open makes the tags and the caches of a member, in one of two versions and of two shapes.
func (n *nest) open(m *member, cfg node.GroupConfig) (_ *node.Group, err error) {
	c := &caches{nest: n, at: m, version: []string{"", "2"}[n.dice.below(2)]}
	c.isWider = n.dice.below(3) == 0
	for level := range levels {
		c.isLocal[level] = n.dice.below(3) < n.local[level]
		c.hasNoLoader[level] = n.dice.below(3) < n.callers[level]
	}
	n.s.timeline.add(n.s, "%s has the version %q, wider values: %v, Local caches: %v, GetOrLoad: %v",
		m.name, c.version, c.isWider, c.isLocal, c.hasNoLoader)
	cfg.LoadMany = nil
	if c.tags, err = memo.NewTags(m.Node, cfg); err != nil {
		return nil, err
	}
	if c.group, _ = m.Group(memo.TagsGroup); c.group == nil {
		return nil, node.ErrClosed
	}
	for level := range levels {
		if c.levels[level], err = c.newCache(level); err != nil {
			return nil, err
		}
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	n.made[c.group] = c
	return c.group, nil
}

func (n *nest) cachesOf(tags *node.Group) *caches {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.made[tags]
}

func (n *nest) close(tags *node.Group) {
	for _, cache := range slices.Backward(n.cachesOf(tags).levels[:]) {
		_ = cache.Close() // it fails if the node is closed
	}
}

// keysOf returns the rows of the origin that name the keys of a level.
func (n *nest) keysOf(level int) []*key {
	if level == rowLevel {
		return n.g.keys[:plainRows]
	}
	return n.g.keys[plainRows:]
}

// ownLevel returns the level whose Load reads a row from the origin.
func (n *nest) ownLevel(k *key) int {
	if slices.Contains(n.keysOf(rowLevel), k) {
		return rowLevel
	}
	return listLevel
}

func (n *nest) levelToRead() int {
	if n.dice.below(n.direct) > 0 {
		return pageLevel
	}
	return n.dice.below(levels)
}

// get gets the key of a call, or a value that may be made of it.
func (n *nest) get(ctx context.Context, c call) error {
	tags, level := c.at.last[n.g.index].Load(), n.levelToRead()
	if tags == nil {
		return node.ErrClosed
	}
	if keys := n.keysOf(level); !slices.Contains(keys, c.key) {
		c.key = keys[n.dice.below(len(keys))]
	}
	_, err := n.cachesOf(tags).getOne(ctx, c, level)
	return err
}

// getMany gets all keys of a level.
func (n *nest) getMany(ctx context.Context, c call) {
	if tags, level := c.at.groups[n.g.index].Load(), n.levelToRead(); tags != nil {
		_, _ = n.cachesOf(tags).getAll(ctx, c, level, n.keysOf(level))
	}
}

// remove removes what was made of a row, in any of the three ways.
func (n *nest) remove(ctx context.Context, tags *node.Group, k *key) error {
	c := n.cachesOf(tags)
	switch cache := c.levels[n.ownLevel(k)]; n.dice.below(5) {
	case 0:
		k.note("Purge")
		return cache.Purge(ctx)
	case 1, 2:
		k.note("Tags.Remove")
		return c.tags.Remove(ctx, k.name)
	default:
		k.note("Remove")
		return cache.Remove(ctx, k.name)
	}
}

// purge removes what was made of any row.
func (n *nest) purge(ctx context.Context, tags *node.Group) error {
	c := n.cachesOf(tags)
	if n.dice.below(2) == 0 {
		return c.tags.Remove(ctx, "all")
	}
	return cmp.Or(c.levels[rowLevel].Purge(ctx), c.levels[listLevel].Purge(ctx))
}

func (c *caches) config(level int) memo.Config[string, computed] {
	cfg := memo.Config[string, computed]{GroupConfig: c.configs[level], Version: c.version}
	if level != pageLevel && !c.depends {
		cfg.Tags = func(name string) []string { return []string{name, "all"} }
	}
	load := [levels]func(context.Context, string) ([]source, error){c.loadRow, c.loadList, c.loadPage}[level]
	one := func(ctx context.Context, name string) (computed, error) {
		sources, err := load(ctx, name)
		return c.valueOf(level, name, sources), err
	}
	switch {
	case !c.many[level]:
		cfg.Load = one
	case level == rowLevel:
		cfg.LoadMany = c.loadRows
	default:
		cfg.LoadMany = func(ctx context.Context, names []string) (map[string]computed, error) {
			values, errs := make(map[string]computed), node.KeyErrors{}
			for _, name := range names {
				if v, err := one(ctx, name); err != nil {
					errs[name] = err
				} else {
					values[name] = v
				}
			}
			return values, errs
		}
	}
	return cfg
}

func (c *caches) valueOf(level int, name string, sources []source) computed {
	return computed{Level: level, Key: name, Version: c.version, Wider: c.isWider, By: c.at.name, At: c.s.now(), Sources: sources}
}

// loadRows reads rows from the origin, and fails like its LoadMany.
func (c *caches) loadRows(ctx context.Context, names []string) (map[string]computed, error) {
	if c.depends {
		if err := memo.Depend(ctx, "all"); err != nil {
			return nil, err
		}
	}
	found, err := c.g.loadMany(ctx, c.at, names)
	if c.depends { // it covers the query all the same
		if err := memo.Depend(ctx, names...); err != nil {
			return nil, err
		}
	}
	values := make(map[string]computed)
	for name, v := range found {
		number, _ := c.g.key(name).numberOf(v) // the origin has just encoded it
		values[name] = c.valueOf(rowLevel, name, []source{{Row: name, State: number}})
	}
	return values, err
}

func (c *caches) loadRow(ctx context.Context, name string) ([]source, error) {
	values, err := c.loadRows(ctx, []string{name})
	if v, found := values[name]; found {
		return v.Sources, nil
	}
	if byKey, ok := errors.AsType[node.KeyErrors](err); ok {
		err = byKey[name]
	}
	return nil, cmp.Or(err, noRow(name))
}

// loadList reads the head of a list from the origin, and gets its rows.
func (c *caches) loadList(ctx context.Context, name string) ([]source, error) {
	head, err := c.loadRow(ctx, name)
	if err != nil {
		return nil, err
	}
	first := head[0].State % (plainRows - 1)
	rows, err := c.getAll(ctx, c.nestedCall(ctx), rowLevel, c.g.keys[first:first+2])
	return slices.Concat(head, rows), err
}

// loadPage gets the list of the same name, and those after it.
func (c *caches) loadPage(ctx context.Context, name string) (sources []source, _ error) {
	for _, k := range c.g.keys[slices.Index(c.g.keys, c.g.key(name)):] {
		call := c.nestedCall(ctx)
		call.key = k
		list, err := c.getOne(ctx, call, listLevel)
		if err != nil && !c.lenient {
			return nil, err
		}
		sources = append(sources, list...)
	}
	return sources, nil
}

func (c *caches) nestedCall(ctx context.Context) call {
	deadline, _ := ctx.Deadline()
	return call{at: c.at, patience: time.Until(deadline), nested: true}
}

// getOne makes a call with Get, and judges the answer. A key that is not found is no error.
func (c *caches) getOne(ctx context.Context, get call, level int) ([]source, error) {
	get.began = c.s.now()
	v, err := c.levels[level].Get(ctx, get.key.name)
	get.ended, get.gaveUp = c.s.now(), ctx.Err() != nil
	return c.judge(get, level, v, err)
}

// getAll is getOne with GetMany.
func (c *caches) getAll(ctx context.Context, get call, level int, keys []*key) (all []source, failed error) {
	var names []string
	for _, k := range keys {
		names = append(names, k.name)
	}
	get.began = c.s.now()
	values, errs := c.levels[level].GetMany(ctx, names)
	get.ended, get.gaveUp = c.s.now(), ctx.Err() != nil
	for _, get.key = range keys {
		var err error
		v, found := values[get.key.name]
		if !found {
			err = errorFor(get.key.name, errs)
		}
		sources, err := c.judge(get, level, v, err)
		all, failed = append(all, sources...), cmp.Or(failed, err)
	}
	return all, failed
}
