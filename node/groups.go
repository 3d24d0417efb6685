package node

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"unicode/utf8"

	"github.com/p2pcache/p2pcache/lru"
	"github.com/p2pcache/p2pcache/node/internal/handoff"
)

// NewGroup makes a group on this node. Groups with the same name on different nodes are one group.
// The name has 1 to 255 bytes of UTF-8, and a node has at most one group of each name. Only members
// that have a group own keys of it. NewGroup fails with ErrClosed if the node is closed.
func (n *Node) NewGroup(name string, cfg GroupConfig) (*Group, error) {
	if err := checkGroupName(name); err != nil {
		return nil, err
	}
	if n.ctx.Err() != nil {
		return nil, fmt.Errorf("node: group %q: %w", name, ErrClosed)
	}
	g, err := newGroup(n, name, cfg)
	if err != nil {
		return nil, fmt.Errorf("node: group %q: %w", name, err)
	}
	if !n.groups.add(g) {
		g.cancel()
		return nil, fmt.Errorf("node: group %q exists already", name)
	}
	g.members.Open()
	g.loans.Open()
	g.noteView() // it may have changed before the node had the group
	n.handoff.ViewChanged()
	g.tenure.Open()
	if n.cluster != nil {
		n.catchUp(name, n.cluster.Epoch(name))
	}
	return g, nil
}

// Group returns the group of that name on this node, and false if there is none.
func (n *Node) Group(name string) (*Group, bool) { return n.groups.find(name) }

// CheckGroup returns the error with which NewGroup would refuse a name and a configuration. It
// makes no group.
func CheckGroup(name string, cfg GroupConfig) error {
	if err := checkGroupName(name); err != nil {
		return err
	}
	cfg = cfg.withDefaults()
	err := cfg.validate()
	if err == nil {
		_, err = lru.New(cfg.storeConfig()) // takes little memory
	}
	if err != nil {
		return fmt.Errorf("node: group %q: %w", name, err)
	}
	return nil
}

// storeConfig returns the settings of the cache that holds a group's entries.
func (c GroupConfig) storeConfig() lru.Config {
	return lru.Config{
		MaxBytes: c.MaxBytes, IgnoreOverhead: c.IgnoreOverhead, HotFillsFree: !c.IgnoreOverhead,
	}
}

func checkGroupName(name string) error {
	if name == "" || len(name) > maxGroupName || !utf8.ValidString(name) {
		return fmt.Errorf("node: group %q: want a name of 1 to %d bytes of UTF-8", name, maxGroupName)
	}
	return nil
}

// maxGroupName is the length of the longest group name, in bytes.
const maxGroupName = 255

// groupTable holds a node's groups. Its methods may be called concurrently.
type groupTable struct {
	byName sync.Map     // name to *Group
	given  atomic.Int64 // in ns, the sum of handoff.TimeFor of all groups
}

// add adds a group, and returns false if there is one with its name.
func (t *groupTable) add(g *Group) bool {
	if _, exists := t.byName.LoadOrStore(g.name, g); exists {
		return false
	}
	t.given.Add(int64(handoff.TimeFor(g.cfg.MaxBytes)))
	return true
}

// remove removes a group.
func (t *groupTable) remove(g *Group) {
	if t.byName.CompareAndDelete(g.name, g) {
		t.given.Add(-int64(handoff.TimeFor(g.cfg.MaxBytes)))
	}
}

func (t *groupTable) find(name string) (*Group, bool) {
	g, ok := t.byName.Load(name)
	if !ok {
		return nil, false
	}
	return g.(*Group), true
}

// all returns the groups, sorted by name.
func (t *groupTable) all() []*Group {
	var all []*Group
	for _, g := range t.byName.Range {
		all = append(all, g.(*Group))
	}
	slices.SortFunc(all, func(a, b *Group) int { return strings.Compare(a.name, b.name) })
	return all
}

// handoffs returns the groups as package handoff sees them.
func (t *groupTable) handoffs() []*handoff.Group {
	var all []*handoff.Group
	for _, g := range t.all() {
		all = append(all, &g.handoff)
	}
	return all
}
