package peers

import (
	"context"
	"maps"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/p2pcache/p2pcache/node/internal/task"
	"github.com/p2pcache/p2pcache/transport"
)

// The owner of a key is the first member in the order of the ring that has the key's group.
//
// Every member is assumed to have every group until it replies UnknownGroup. So members need not
// announce their groups. A member that lacks a group is probed periodically. Once it creates the
// group, it also notifies the others before it orders a write.

// The interval between probes of a member that lacks a group doubles from firstProbe to lastProbe.
// lastProbe must be much shorter than WarmFor, so that a new owner gets its keys in time.
const (
	firstProbe = 50 * time.Millisecond
	lastProbe  = 5 * time.Second
)

// GroupRing tracks which members have a cache group, and gives it its View. Its methods may be
// called concurrently.
type GroupRing struct {
	set      *Set
	name     string
	replicas int             // this node's replica count for the group
	ctx      context.Context // ends when the group is closed
	onChange func()

	view atomic.Pointer[View] // nil until a member lacks the group or has another replica count

	lacked task.Moment // when a member last turned out to lack the group

	mu        sync.Mutex      // guards following, and writes to view
	lacking   map[*state]bool // replaced as a whole, because views share it
	differing map[uint64]int  // see View.differing; also replaced as a whole
	changes   uint64          // counts the changes of lacking and differing
	probing   bool
}

// NewGroupRing returns the GroupRing for a cache group. ctx ends when the group is closed. onChange
// is called when a member turns out to lack the group, to have it again, or to have a different
// replica count.
func (s *Set) NewGroupRing(ctx context.Context, name string, replicas int, onChange func()) *GroupRing {
	return &GroupRing{set: s, name: name, replicas: replicas, ctx: ctx, onChange: onChange}
}

// Open registers the group until Close, so that replies update which peers are known to have it.
func (r *GroupRing) Open() { r.set.groups.Store(r.name, r) }

// Close undoes Open.
func (r *GroupRing) Close() {
	if r.set.groups.CompareAndDelete(r.name, r) {
		r.set.forgetCounts(r.name)
	}
}

// View returns what is known of the cluster now, with a ring of the members that have the group.
func (r *GroupRing) View() *View {
	whole, v := r.set.View(), r.view.Load()
	switch {
	case v == nil:
		return whole
	case v.whole == whole:
		return v
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.updateLocked()
}

// updateLocked makes the group's view from the Set's, unless it is up to date.
func (r *GroupRing) updateLocked() *View {
	whole, old := r.set.View(), r.view.Load()
	if old == nil {
		old = whole
	}
	if old.whole == whole && old.changes == r.changes {
		return old
	}
	v := *whole
	v.whole, v.lacking, v.differing, v.changes = whole, r.lacking, r.differing, r.changes
	for _, p := range v.Others {
		if !v.Lacks(p) {
			v.most = max(v.most, v.differing[p.ID])
		}
	}
	var members []Member
	self := ""
	for i, m := range whole.Ring.Members() {
		if i == whole.self {
			self = m.Name
		}
		if !v.Lacks(whole.owners[i]) {
			members = append(members, Member{Name: m.Name, Weight: m.Weight, Zone: m.Zone})
		}
	}
	if len(members) < whole.Ring.Len() {
		v.Ring = ringOf(old.Ring, members)
	}
	v.findOwners(self)
	v.keepPrevious(old)
	r.view.Store(&v)
	return &v
}

// NoteHas records that a member has announced that it has the group.
func (r *GroupRing) NoteHas(member string) {
	if p := r.set.View().Find(member); p != nil {
		p.hadGroups.Note()
		r.note(p.state, false, time.Time{})
	}
}

// noteGroup records whether resp shows that p has the named group. sent is the request's send time.
func (s *Set) noteGroup(p *state, name string, resp *transport.Response, sent time.Time) {
	r, ok := s.groups.Load(name)
	switch {
	case !ok || s.mayRunGroupcache(): // golang/groupcache answers no probe
	case resp.Code == transport.UnknownGroup:
		p.lackedGroup.Store(true)
		r.(*GroupRing).note(p, true, sent)
	case (resp.Code == transport.OK || resp.Code == transport.NotCached) && r.(*GroupRing).View().lacking[p]:
		r.(*GroupRing).note(p, false, sent)
	}
}

func (r *GroupRing) note(p *state, lacks bool, sent time.Time) {
	if r.change(p, lacks, sent) {
		r.onChange()
	}
}

// change records whether p lacks the group, and reports whether that is new information.
func (r *GroupRing) change(p *state, lacks bool, sent time.Time) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.lacking[p] == lacks || lacks && sent.Before(p.hadGroups.Time()) {
		return false
	}
	lacking := make(map[*state]bool)
	for _, other := range r.set.View().Others { // drops the peers that are no longer members
		if other.state == p && lacks || other.state != p && r.lacking[other.state] {
			lacking[other.state] = true
		}
	}
	if maps.Equal(lacking, r.lacking) {
		return false
	}
	if lacks {
		r.lacked.Note()
	}
	r.lacking = lacking
	r.changes++
	r.updateLocked()
	if lacks && !r.probing {
		r.probing = r.set.cfg.Tasks.Go(r.probe)
	}
	return true
}

// probe asks the members that lack the group whether they still do, until there are none.
func (r *GroupRing) probe() {
	for pause := firstProbe; task.Sleep(r.ctx, pause-rand.N(pause/4)) && r.goesOnProbing(); pause = min(2*pause, lastProbe) {
		r.CheckLacking(r.ctx)
	}
}

// goesOnProbing reports whether any peer lacks the group. If none does, probe must end.
func (r *GroupRing) goesOnProbing() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.probing = slices.ContainsFunc(r.set.View().Others, func(p *Peer) bool { return r.lacking[p.state] })
	return r.probing
}

// CheckLacking calls Check concurrently for all peers that are known to lack the group.
func (r *GroupRing) CheckLacking(ctx context.Context) {
	v := r.View()
	lacking := slices.DeleteFunc(slices.Clone(v.Others), func(p *Peer) bool { return !v.Lacks(p) })
	task.Each(len(lacking), func(i int) { r.Check(ctx, lacking[i]) })
}

// Check asks a peer whether it has the group, and reports whether it denies that. The next View
// shows the answer, if there is one.
func (r *GroupRing) Check(ctx context.Context, p *Peer) (denies bool) {
	ctx, cancel := context.WithTimeout(ctx, checkTimeouts[isDown])
	defer cancel()
	resp, err := p.AskAnyway(ctx, PeekRequest(r.name, "", 0)) // Set.noteGroup records the reply
	return err == nil && resp.Code == transport.UnknownGroup
}

// HasClosedSince reports whether a member has turned out to lack the group at or after a time, and
// confirms that when asked.
func (r *GroupRing) HasClosedSince(ctx context.Context, member string, at time.Time) bool {
	if r.lacked.Time().Before(at) {
		return false
	}
	v := r.View()
	p := v.Find(member)
	return p != nil && v.Lacks(p) && r.Check(ctx, p)
}
