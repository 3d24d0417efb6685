package pages

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/rs/zerolog"

	"github.com/p2pcache/p2pcache/node"
)

const (
	// compareInterval is the pause between two comparisons. Each group adds comparePerGroup, so
	// that a node with many groups spends no larger share of its time on them.
	compareInterval = 2 * time.Second
	comparePerGroup = time.Millisecond

	// maxTried is how many of the next members are tried for one comparison. A member that fails is
	// left out for a time that doubles up to maxSkip.
	maxTried = 4
	maxSkip  = time.Minute

	// maxDifferenceLines is how many differences one comparison logs. The others are counted.
	maxDifferenceLines = 8

	// maxLogged bounds the logged differences that are remembered of former neighbours.
	maxLogged = 1 << 16
)

// comparer logs how the node's groups differ from those of its neighbour, the next member by name.
// If any two members differ, some neighbours do. So the cost for a node does not depend on the
// number of members. A comparer owns a goroutine until close.
type comparer struct {
	cluster *cluster
	log     zerolog.Logger
	cancel  context.CancelFunc
	done    sync.WaitGroup

	// Only the goroutine uses these.
	theirs  ownGroups             // the last groups that were fetched
	seen    map[difference]bool   // in the last comparison
	logged  map[difference]string // to the last member that had it
	skipped map[string]skip       // by member
}

// difference is a group that two members do not have alike. Zero settings mean that a member lacks
// the group. It does not name the member, so that a new neighbour causes no new line.
type difference struct {
	group       string
	here, there GroupSettings
}

// skip says how long a member is not asked.
type skip struct {
	since time.Time
	wait  time.Duration
}

func startComparer(cl *cluster, log zerolog.Logger) *comparer {
	ctx, cancel := context.WithCancel(context.Background())
	c := &comparer{cluster: cl, log: log, cancel: cancel, logged: map[difference]string{}}
	c.done.Go(func() {
		for groups := 0; ; groups = c.compare(ctx) {
			select {
			case <-ctx.Done():
				return
			case <-time.After(compareInterval + time.Duration(groups)*comparePerGroup):
			}
		}
	})
	return c
}

func (c *comparer) close() {
	c.cancel()
	c.done.Wait()
}

// compare makes one comparison, and returns the number of the node's groups.
func (c *comparer) compare(ctx context.Context) int {
	n := c.cluster.shown.node
	own, skipped := c.cluster.pages.ownGroups(n, true), map[string]skip{}
	defer func() { c.skipped = skipped }()
	for _, m := range neighbours(n) {
		last := c.skipped[m.Name]
		if !own.Ready || time.Since(last.since) < last.wait {
			skipped[m.Name] = last
			continue
		}
		theirs, err := c.fetch(ctx, m, own)
		if err != nil {
			skipped[m.Name] = skip{time.Now(), min(2*last.wait+time.Second, maxSkip)}
		} else if theirs.Ready {
			c.note(m.Name, differences(own.Groups, theirs.Groups))
			return len(own.Groups)
		}
	}
	c.seen = nil
	return len(own.Groups)
}

// neighbours returns up to maxTried members on the ring whose names follow that of n. The first
// name follows the last.
func neighbours(n Node) []node.Member {
	self, all := n.Self().Name, n.Members()
	at := slices.IndexFunc(all, func(m node.Member) bool { return m.Name == self })
	var next []node.Member
	for i := 1; i < len(all) && len(next) < maxTried; i++ {
		if m := all[(at+i)%len(all)]; !m.Draining {
			next = append(next, m)
		}
	}
	return next
}

// fetch returns a member's groups. They are sent only if their digest is new.
func (c *comparer) fetch(ctx context.Context, m node.Member, own ownGroups) (ownGroups, error) {
	ctx, cancel := context.WithTimeout(ctx, askAllTimeout)
	defer cancel()
	doc, err := c.cluster.groupsOf(ctx, m, false)
	switch {
	case err != nil || !doc.Ready:
	case doc.Digest == own.Digest:
		doc.Groups = own.Groups
	case doc.Digest == c.theirs.Digest:
		doc.Groups = c.theirs.Groups
	default:
		if doc, err = c.cluster.groupsOf(ctx, m, true); err == nil {
			c.theirs = doc
		}
	}
	return doc, err
}

func differences(here, there map[string]GroupSettings) map[difference]bool {
	found := map[difference]bool{}
	for _, groups := range []map[string]GroupSettings{here, there} {
		for name := range groups {
			if here[name] != there[name] {
				found[difference{name, here[name], there[name]}] = true
			}
		}
	}
	return found
}

// note logs the differences that are new. A difference must be found twice in a row, because
// members do not make or change their groups at the same moment.
func (c *comparer) note(member string, found map[difference]bool) {
	full := len(c.logged) > maxLogged
	maps.DeleteFunc(c.logged, func(d difference, with string) bool { return !found[d] && (with == member || full) })
	var fresh []difference
	for d := range found {
		_, logged := c.logged[d]
		if !logged && c.seen[d] {
			fresh = append(fresh, d)
		}
		if logged || c.seen[d] {
			c.logged[d] = member
		}
	}
	c.seen = found
	slices.SortFunc(fresh, func(a, b difference) int { return strings.Compare(a.group, b.group) })
	for _, d := range fresh[:min(len(fresh), maxDifferenceLines)] {
		d.write(c.log.Warn().Str("group", d.group).Str("member", member))
	}
	if more := len(fresh) - maxDifferenceLines; more > 0 {
		c.log.Warn().Int("groups", more).Str("member", member).Msg("more cache groups differ between members than were logged; run p2pcache groups for the full list")
	}
}

func (d difference) write(line *zerolog.Event) {
	switch (GroupSettings{}) {
	case d.here:
		line.Msg("cache groups differ between members: the group is missing on this member; run p2pcache groups to compare")
	case d.there:
		line.Msg("cache groups differ between members: the group is missing on the other member; run p2pcache groups to compare")
	default:
		var here, there []string
		for i, own := range d.here.options() {
			if other := d.there.options()[i]; other != own {
				here, there = append(here, own[0]+"="+own[1]), append(there, other[0]+"="+other[1])
			}
		}
		line.Str("here", strings.Join(here, ",")).Str("there", strings.Join(there, ",")).
			Msg("cache groups differ between members: the group has different settings on the other member; run p2pcache groups to compare")
	}
}

// CheckObjects returns an error if a group holds objects on this node and not on a ready member, or
// the reverse. Such members store a key under different names, so neither would remove the other's
// value. It asks a few members at once, and passes over those that do not answer before ctx ends.
func (p *Pages) CheckObjects(ctx context.Context) error {
	c := p.shown.Load().comparer.cluster
	own, members := p.ownGroups(c.shown.node, true), neighbours(c.shown.node)
	return cmp.Or(forEachMember(ctx, members, func(ctx context.Context, i int) error {
		theirs, _ := c.groupsOf(ctx, members[i], true) // without an answer, it is not ready
		for name, there := range theirs.Groups {
			if here, has := own.Groups[name]; has && theirs.Ready && here.Objects != there.Objects {
				where := map[bool]string{true: "this member", false: members[i].Name}
				return fmt.Errorf("the group %q holds objects on %s, but plain values on %s; "+
					`set the group option "chunk" (objects cached in chunks) on all members or on none`, name, where[here.Objects], where[there.Objects])
			}
		}
		return nil
	})...)
}
