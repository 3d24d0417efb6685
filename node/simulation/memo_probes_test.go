package simulation_test

import (
	"context"
	"fmt"
	"strings"
	"sync"

	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/memo"
)

// These probes are tags of package memo. Each has a row, and two pages that show the row. So the
// faults of a case meet load leases, their recalls and write-backs, and the stamps that replace
// copies. A probe's write is a plain Remove of its tag, and has the same excuses.

const tagPrefix = "tag "

// probePage is the key of a page.
type probePage struct {
	Tag  string
	Side int
}

// probeCaches has the caches of all members. It implements probeLayer.
type probeCaches struct {
	of   *convergence
	tags *probeGroup
	dice dice
	made sync.Map // a *memberCaches for each *node.Node
}

type memberCaches struct {
	rows  *memo.Cache[string, string]
	pages *memo.Cache[probePage, string]
}

// addMemoProbes adds so many tags to the probes. Call it before a member starts.
func (c *convergence) addMemoProbes(count int) {
	if count == 0 {
		return
	}
	random := c.s.random(2102)
	g := &probeGroup{name: memo.TagsGroup, replicas: 1 + random.IntN(2), origin: true, probes: make(map[string]*probe)}
	g.layer = &probeCaches{of: c, tags: g, dice: dice{random: fork(random)}}
	for i := range count {
		c.addProbe(&probe{group: g, key: fmt.Sprint(tagPrefix, "probe/", i), next: newValue})
	}
	c.groups = append(c.groups, g)
	c.shuffle(random)
}

func (pc *probeCaches) open(m *member, cfg node.GroupConfig) error {
	tags, err := memo.NewTags(m.Node, cfg)
	if err != nil {
		return err
	}
	var made memberCaches
	made.rows, err = memo.New(tags, "rows", memo.Config[string, string]{
		Tags: func(tag string) []string { return []string{tag} },
		Load: func(ctx context.Context, tag string) (string, error) {
			v, err := pc.of.load(ctx, pc.tags.probes[tagPrefix+tag], m)
			return string(v.Data), err
		},
	})
	if err != nil {
		return err
	}
	made.pages, err = memo.New(tags, "pages", memo.Config[probePage, string]{
		Load: func(ctx context.Context, page probePage) (string, error) { return made.rows.Get(ctx, page.Tag) },
	})
	if err != nil {
		return err
	}
	pc.made.Store(m.Node, &made)
	return nil
}

// get mostly reads the first page, which leaves the lease of the row with that page's owner.
func (pc *probeCaches) get(ctx context.Context, p *probe, at *member) (string, error) {
	found, ok := pc.made.Load(at.Node)
	if !ok {
		return "", node.ErrClosed
	}
	caches, tag := found.(*memberCaches), strings.TrimPrefix(p.key, tagPrefix)
	switch pc.dice.below(5) {
	case 0:
		return caches.rows.Get(ctx, tag)
	case 1:
		return caches.pages.Get(ctx, probePage{Tag: tag, Side: 1})
	default:
		return caches.pages.Get(ctx, probePage{Tag: tag})
	}
}
