package pages

import (
	"context"
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"time"

	"github.com/p2pcache/p2pcache/node"
)

const (
	// GroupsPath is the path of the page with a Groups as JSON. With ?differing, it has only the
	// groups that differ.
	GroupsPath = "/debug/groups"

	// ownGroupsPath is the path of the page with an ownGroups. With ?digest, it omits the groups.
	ownGroupsPath = "/debug/groups/own"

	// maxNamed is how many members of a MemberSet are named.
	maxNamed = 10
)

// Groups is the JSON document with the groups of all members.
type Groups struct {
	Groups []Group `json:"groups"` // sorted by name

	// NotCompared are the members that did not tell their groups.
	NotCompared []Failure `json:"not_compared,omitempty"`
}

// Group is a group as the members have it.
type Group struct {
	Name string `json:"name"`

	// Differs names the settings that differ, and has "missing" if some members lack the group.
	Differs []string `json:"differs,omitempty"`

	Variants []Variant `json:"variants"`         // the most common first
	Missing  MemberSet `json:"missing,omitzero"` // the members that lack the group
}

// Variant is the settings that some members have for a group.
type Variant struct {
	GroupSettings
	MemberSet
}

// MemberSet is a number of members, and the names of up to ten of them.
type MemberSet struct {
	Count   int      `json:"count"`
	Members []string `json:"members"`
}

func (s *MemberSet) add(names []string) {
	s.Count += len(names)
	s.Members = append(s.Members, names[:min(len(names), maxNamed-len(s.Members))]...)
	slices.Sort(s.Members)
}

// GroupSettings are the settings of a group that members compare.
type GroupSettings struct {
	TTL           time.Duration `json:"ttl_ns"` // 0 if values do not expire
	Replicas      int           `json:"replicas"`
	MaxValueBytes int           `json:"max_value_bytes"`
	Objects       bool          `json:"objects"`
}

// options returns the name and the value of each setting, as in the options of a group.
func (s GroupSettings) options() [4][2]string {
	return [...][2]string{
		{"ttl", s.TTL.String()}, {"replicas", strconv.Itoa(s.Replicas)},
		{"max-value", strconv.Itoa(s.MaxValueBytes)}, {"objects", strconv.FormatBool(s.Objects)},
	}
}

// ownGroups is the JSON document with the groups of one member.
type ownGroups struct {
	Ready  bool                     `json:"ready"`
	Digest string                   `json:"digest"` // equal on members with equal groups
	Groups map[string]GroupSettings `json:"groups,omitempty"`
}

// ownGroups reads the node's settings again, because they may change while it runs.
func (p *Pages) ownGroups(n Node, withGroups bool) ownGroups {
	doc, sum := ownGroups{Ready: p.state() == "ready"}, sha256.New()
	if withGroups {
		doc.Groups = map[string]GroupSettings{}
	}
	var record []byte
	for _, g := range n.GroupSettings() {
		record = record[:0]
		for _, number := range [...]int64{int64(g.TTL), int64(g.Replicas), int64(g.MaxValueBytes), int64(len(g.Name))} {
			record = binary.AppendVarint(record, number)
		}
		record = strconv.AppendBool(append(record, g.Name...), g.HasGateway)
		sum.Write(record)
		if withGroups {
			doc.Groups[g.Name] = GroupSettings{g.TTL, g.Replicas, g.MaxValueBytes, g.HasGateway}
		}
	}
	doc.Digest = hex.EncodeToString(sum.Sum(nil)[:16])
	return doc
}

func (p *Pages) serveOwnGroups(w http.ResponseWriter, r *http.Request) {
	writeJSON(w, p.ownGroups(p.shown.Load().node, !r.URL.Query().Has("digest")))
}

// groupsOf asks a member for its digest, or for its groups too.
func (c *cluster) groupsOf(ctx context.Context, m node.Member, withGroups bool) (doc ownGroups, err error) {
	if m.Name == c.shown.node.Self().Name {
		return c.pages.ownGroups(c.shown.node, withGroups), nil
	}
	query := url.Values{}
	if !withGroups {
		query.Set("digest", "")
	}
	if err = c.shown.ask(ctx, m, ownGroupsPath, query, &doc); err == nil && doc.Digest == "" {
		err = errNoPage
	}
	return doc, err
}

// alike is a set of members with equal groups.
type alike struct {
	names  []string
	groups map[string]GroupSettings
}

var errGroupsChanged = errors.New("a member's cache groups were reconfigured while they were being listed; try again")

// serveGroups asks all members for their digests, and one member for the groups of each digest.
func (c *cluster) serveGroups(w http.ResponseWriter, r *http.Request) {
	all := c.shown.node.Members()
	digests := make([]ownGroups, len(all))
	errs := forEachMember(r.Context(), all, func(ctx context.Context, i int) (err error) {
		digests[i], err = c.groupsOf(ctx, all[i], false)
		return err
	})
	var firsts []node.Member
	var sets []alike
	setOf := map[string]int{} // by digest
	for i, m := range all {
		if errs[i] != nil {
			continue
		}
		at, known := setOf[digests[i].Digest]
		if !known {
			at, setOf[digests[i].Digest] = len(sets), len(sets)
			firsts, sets = append(firsts, m), append(sets, alike{})
		}
		sets[at].names = append(sets[at].names, m.Name)
	}
	doc := Groups{NotCompared: failures(all, errs)}
	errs = forEachMember(r.Context(), firsts, func(ctx context.Context, i int) error {
		own, err := c.groupsOf(ctx, firsts[i], true)
		if at, known := setOf[own.Digest]; err == nil && (!known || at != i) {
			return errGroupsChanged
		}
		sets[i].groups = own.Groups
		return err
	})
	for i, err := range slices.Backward(errs) {
		if err != nil {
			for _, name := range sets[i].names {
				doc.NotCompared = append(doc.NotCompared, Failure{name, err.Error()})
			}
			sets = slices.Delete(sets, i, i+1)
		}
	}
	if doc.Groups = mergeGroups(sets); r.URL.Query().Has("differing") {
		doc.Groups = slices.DeleteFunc(doc.Groups, func(g Group) bool { return len(g.Differs) == 0 })
	}
	writeJSON(w, doc)
}

func mergeGroups(sets []alike) []Group {
	names := map[string]GroupSettings{}
	for _, set := range sets {
		maps.Copy(names, set.groups)
	}
	groups := make([]Group, 0, len(names))
	for _, name := range slices.Sorted(maps.Keys(names)) {
		groups = append(groups, mergeGroup(name, sets))
	}
	return groups
}

func mergeGroup(name string, sets []alike) Group {
	g := Group{Name: name}
	for _, set := range sets {
		settings, has := set.groups[name]
		if !has {
			g.Missing.add(set.names)
			continue
		}
		at := slices.IndexFunc(g.Variants, func(v Variant) bool { return v.GroupSettings == settings })
		if at < 0 {
			at, g.Variants = len(g.Variants), append(g.Variants, Variant{GroupSettings: settings})
		}
		g.Variants[at].add(set.names)
	}
	slices.SortStableFunc(g.Variants, func(a, b Variant) int { return b.Count - a.Count })
	for i, option := range g.Variants[0].options() {
		if slices.ContainsFunc(g.Variants[1:], func(v Variant) bool { return v.options()[i] != option }) {
			g.Differs = append(g.Differs, option[0])
		}
	}
	if g.Missing.Count > 0 {
		g.Differs = append(g.Differs, "missing")
	}
	return g
}
