package view

import (
	"cmp"
	"slices"
	"strings"
	"time"
)

// Time is a reading of one process's monotonic clock. Readings of different processes are not
// comparable.
type Time = time.Duration

// ID is the identity of a process. It changes each time that the process gives up a cluster.
type ID struct {
	Process uint64 // random, and constant for the life of the process
	Run     uint32 // counts the identities of the process
}

// Profile is what a process says about itself. The protocol uses only its first four fields.
type Profile struct {
	Name string // unique in a view
	Addr string // where the process receives messages; unique in a view

	// Term is the member's failure timeout. It must be positive, and must not change.
	Term time.Duration

	// Omits has the addresses that were removed from the member's static list, separated by
	// spaces. A member that most others omit must leave.
	Omits string `json:",omitzero"`

	GossipAddr string `json:",omitzero"`
	Zone       string `json:",omitzero"`
	Weight     int    `json:",omitzero"`
	Encrypts   bool   `json:",omitzero"`
	Groups     Groups `json:",omitzero"`
}

func (p Profile) omits(addr string) bool {
	return p.Omits != "" && slices.Contains(strings.Fields(p.Omits), addr)
}

// Member is a process in a view.
type Member struct {
	ID ID
	Profile
	Joined  uint64 // the number of its first view
	Leaving bool   `json:",omitzero"` // it still votes, but holds no keys
}

func (m Member) peer() Peer { return Peer{m.ID, m.Addr} }

// Drop says which entries all members drop when they move to a view.
type Drop uint8

// The values of Drop. Each includes those before it.
const (
	DropNothing    Drop = iota
	DropReloadable      // those with an origin, because invalidations may have been lost
	DropAll             // all, because dead members may have acknowledged writes without the rest
)

// Header is the part of a [View] that is not about single members.
type Header struct {
	// Tag is random and not 0. It identifies the view among those of all clusters.
	Tag uint64

	// Cluster is random, and passes to the successor unless half of the members or more are
	// excluded at once. If that evidence was false, the two parts meet as two clusters, and merge.
	Cluster uint64

	Number uint64 // 1 for the first view, and one more for each successor
	Born   int64  // Config.Born of the process that began the first view
	Leader ID     // it grants leases, and normally proposes the successor

	Fence time.Duration `json:",omitzero"` // how long the excluded members may still have leases
	Drop  Drop          `json:",omitzero"`

	Silent []Silent `json:",omitempty"` // excluded by this view or an earlier one
}

// View is a decided list of members. It is immutable.
type View struct {
	Header
	Members Members // sorted by name

	change Change // from its predecessor; zero if that is unknown
}

// Members is a list of members. Its encoding does not repeat equal [Groups].
type Members []Member

// Change is the difference between a view and its successor.
type Change struct {
	Header
	Put    Members `json:",omitzero"` // the members that are new or have changed
	Remove []ID    `json:",omitzero"`

	// OfSurvivors says that a minority has proposed the change: see Node.quorum.
	OfSurvivors bool `json:",omitzero"`
}

// Member returns the member with an identity, or nil. The caller must not modify it.
func (v *View) Member(id ID) *Member {
	for i := range v.Members {
		if v.Members[i].ID == id {
			return &v.Members[i]
		}
	}
	return nil
}

// Has reports whether an identity is a member.
func (v *View) Has(id ID) bool { return v.Member(id) != nil }

func (v *View) hasProcess(process uint64) bool {
	return slices.ContainsFunc(v.Members, func(m Member) bool { return m.ID.Process == process })
}

// count returns the number of members for which is returns true.
func (v *View) count(is func(ID) bool) (count int) {
	for i := range v.Members {
		if is(v.Members[i].ID) {
			count++
		}
	}
	return count
}

func (v *View) isMajority(count int) bool { return 2*count > len(v.Members) }

// omits reports whether most of the other members that stay have removed an address from their
// static lists.
func (v *View) omits(addr string) bool {
	balance := 0
	for i := range v.Members {
		switch m := &v.Members[i]; {
		case m.Addr == addr, m.Leaving:
		case m.omits(addr):
			balance++
		default:
			balance--
		}
	}
	return balance > 0
}

// next returns the successor that a change describes, or nil if the change does not fit.
func (v *View) next(c Change) *View {
	next := &View{Header: c.Header, change: c}
	for _, m := range v.Members {
		isPut := slices.ContainsFunc(c.Put, func(put Member) bool { return put.ID == m.ID })
		if !isPut && !slices.Contains(c.Remove, m.ID) {
			next.Members = append(next.Members, m)
		}
	}
	next.Members = append(next.Members, c.Put...)
	slices.SortStableFunc(next.Members, func(a, b Member) int { return cmp.Compare(a.Name, b.Name) })
	if c.Number != v.Number+1 || !next.isValid() {
		return nil
	}
	return next
}

func (v *View) isValid() bool {
	hasNoTerm := func(m Member) bool { return m.Term <= 0 }
	return v.Tag != 0 && v.Has(v.Leader) && !slices.ContainsFunc(v.Members, hasNoTerm)
}

// History is a run of consecutive views, oldest first. It is immutable.
type History []*View

// Last returns the latest view. The history must not be empty.
func (h History) Last() *View { return h[len(h)-1] }

func (h History) index(tag uint64) int {
	return slices.IndexFunc(h, func(v *View) bool { return v.Tag == tag })
}

// from returns the views from the one with a number on.
func (h History) from(number uint64) History {
	for len(h) > 1 && h[0].Number < number {
		h = h[1:]
	}
	return h
}

// Log is the encoding of a [History]. It has only changes if the receiver knows one of the views.
type Log struct {
	Base    *View    `json:",omitzero"`
	After   uint64   `json:",omitzero"` // if Base is nil, the tag of the view before Changes
	Changes []Change `json:",omitzero"`
}

// log encodes the history for a process that knows the view with a tag.
func (h History) log(known uint64) *Log {
	first, log := h.index(known), &Log{After: known}
	if first < 0 {
		first, log = 0, &Log{Base: h[0]}
	}
	for _, v := range h[first+1:] {
		log.Changes = append(log.Changes, v.change)
	}
	return log
}

// decode returns the views of a log, or nil if it is invalid or refers to a view that h lacks.
func (h History) decode(log *Log) History {
	views := slices.Clone(h[:h.index(log.After)+1])
	if log.Base != nil && log.Base.isValid() {
		views = History{log.Base}
	}
	if len(views) == 0 {
		return nil
	}
	for _, c := range log.Changes {
		next := views.Last().next(c)
		if next == nil {
			return nil
		}
		views = append(views, next)
	}
	return views
}
