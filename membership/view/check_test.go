package view_test

import (
	"cmp"
	"reflect"
	"slices"
	"time"

	"github.com/p2pcache/p2pcache/membership/view"
)

// checker has what the invariants need to know of the past.
type checker struct {
	views    map[uint64]*record // by tag
	lineages []*lineage
	excused  map[string]bool // the exceptions that were needed
}

// record is a view that some process has installed.
type record struct {
	*view.View
	parent   *record
	children []*record
	lineage  *lineage // nil until the view or an ancestor is cleared

	isSuperseded bool // a descendant is cleared
}

// lineage is a chain of views that begins with a founding, or with a decision of survivors.
type lineage struct {
	index  int
	from   *lineage // in which its first members last served; nil if they never have
	excuse string   // the exception that lets it serve beside another one, if any
}

// observed is what the checker has seen of a process.
type observed struct {
	self    view.ID
	record  *record
	cleared uint64

	isRestart   bool // an earlier process had its address
	isSuspended bool
	hasEntries  bool    // it has had a lease with this identity
	served      *record // the last view in which it had a lease beside others
	servedAt    time.Duration
	committed   *record  // the last view of another cluster to whose founding it has committed
	commits     *record  // likewise, of this identity
	missed      *lineage // that of a write which its entries have missed
	dropped     view.Drop

	lapse   time.Duration // the time without a lease since it first had one, unless it is leaving
	checked view.Time
}

func (r *record) line() *lineage {
	for ; r != nil; r = r.parent {
		if r.lineage != nil {
			return r.lineage
		}
	}
	return nil
}

func (p *process) countLapse() {
	now := p.clock()
	if (p.hasEntries || p.lapse > 0 || p.served != nil) && !p.isLeaving {
		p.lapse += max(0, now-max(p.checked, p.node.Lease()))
	}
	p.checked = now
}

// check tests the invariants after an input to a process.
func (w *world) check(p *process) {
	if self := p.node.Self(); self != p.self {
		p.committed, p.commits = cmp.Or(p.commits, p.committed), nil
		p.self, p.record, p.hasEntries, p.missed = self, nil, false, nil
	}
	if known, until := p.node.Known(); known == nil && until > p.clock() {
		w.fatalf("%s is the client of a cluster whose members it does not know", p.describe())
	}
	if p.record == nil || p.record.Tag != p.view().Tag || p.cleared != p.node.Cleared {
		w.tracef("%s", p.describe())
		w.checkHistory(p)
		w.checkClearing(p)
	}
	if p.hasLease() && !p.isSuspended {
		w.checkLease(p)
	}
}

func (w *world) checkHistory(p *process) {
	var parent *record
	for _, v := range p.node.History() {
		r := w.views[v.Tag]
		if r == nil {
			r = &record{View: v}
			w.views[v.Tag] = r
			w.checkSuccessor(p, parent, r)
		}
		if r.View != v && (!reflect.DeepEqual(r.Header, v.Header) || !slices.Equal(r.Members, v.Members)) {
			w.fatalf("%v has another view %d with the same tag", p, v.Number)
		}
		if p.hasEntries && v.Number > p.record.Number {
			p.dropped = max(p.dropped, v.Drop)
			if v.Drop == view.DropAll || (v.Drop == view.DropReloadable && p.missed != nil && w.isExcused(p.missed, r.line())) {
				p.missed = nil
			}
		}
		parent = r
	}
	if !parent.Has(p.self) {
		w.fatalf("%v is not in its own view", p)
	}
	for r := parent; p.hasEntries && r != p.record; r = r.parent {
		if r == nil || !r.Has(p.self) {
			w.fatalf("%v has kept its identity and entries outside one unbroken run of views", p)
		}
	}
	p.record = parent
}

// checkSuccessor tests a new view.
func (w *world) checkSuccessor(p *process, parent, r *record) {
	if parent == nil && r.Number > 1 { // the process has settled it at once
		parent = p.record
	}
	if parent == nil {
		return
	}
	r.parent, parent.children = parent, append(parent.children, r)
	taken := make(map[any]bool)
	for _, m := range r.Members {
		if taken[m.Name] || taken[m.ID.Process] {
			w.fatalf("view %d has %v twice", r.Number, m.ID)
		}
		taken[m.Name], taken[m.ID.Process] = true, true
	}
	if len(parent.children) == 1 {
		return
	}
	if 2*w.countLive(parent.Members) >= len(parent.Members) {
		w.fatalf("view %d has two successors", parent.Number)
	}
	if parent.line() != nil {
		w.beginLineage(r, parent.line(), w.hiddenSuccessor(parent, r))
	}
}

func (w *world) countLive(members view.Members) (count int) {
	for _, m := range members {
		if !w.all[m.ID.Process-1].isDead {
			count++
		}
	}
	return count
}

func (w *world) beginLineage(r *record, from *lineage, excuse string) {
	w.tracef("view %03x begins a lineage, with the excuse %q", r.Tag>>52, excuse)
	r.lineage = &lineage{len(w.lineages), from, excuse}
	w.lineages = append(w.lineages, r.lineage)
}

// hiddenSuccessor returns an excuse if a descendant of the last view that some survivors know has
// admitted a process which still runs, and is not with them.
func (w *world) hiddenSuccessor(last, theirs *record) string {
	for _, m := range last.Members {
		if !w.all[m.ID.Process-1].isDead && !hasProcess(theirs, m.ID) {
			return "" // they know of this process, and must wait for it
		}
	}
	for pending := slices.Clone(last.children); len(pending) > 0; pending = pending[1:] {
		if pending[0] == theirs {
			continue
		}
		for _, m := range pending[0].Members {
			if !w.all[m.ID.Process-1].isDead && !hasProcess(last, m.ID) && !hasProcess(theirs, m.ID) {
				return "hidden successor"
			}
		}
		pending = append(pending, pending[0].children...)
	}
	return ""
}

func hasProcess(r *record, id view.ID) bool {
	return slices.ContainsFunc(r.Members, func(m view.Member) bool { return m.ID.Process == id.Process })
}

// noteFounding finds the exception that applies to a cluster that is founded with a view.
func (w *world) noteFounding(r *record) {
	var last *process // the last to have served
	excuse := ""
	for _, m := range r.Members {
		p := w.all[m.ID.Process-1]
		isSeed := len(p.seeds) == 0 || slices.Contains(p.seeds, p.addr)
		if isSeed && p.isRestart && p.served == nil {
			excuse = "restarted seeds"
		} else if len(p.seeds) == 0 && len(w.lineages) > 0 {
			excuse = "no seeds"
		}
		if p.served != nil && (last == nil || p.servedAt > last.servedAt) {
			last = p
		}
	}
	var from *lineage
	if last != nil {
		from, excuse = last.served.line(), w.hiddenSuccessor(last.served, r)
	}
	for _, m := range r.Members {
		if committed := w.all[m.ID.Process-1].committed; committed != nil && excuse == "" {
			excuse = w.hiddenSuccessor(committed, r)
		}
	}
	if w.config.FoundAfter > 0 && w.now > w.config.FoundAfter {
		excuse = "FoundAfter"
	}
	w.beginLineage(r, from, excuse)
}

func (w *world) checkClearing(p *process) {
	p.cleared = p.node.Cleared
	r := p.record
	for r != nil && r.Number > p.cleared {
		r = r.parent
	}
	if r == nil {
		return
	}
	if r.line() == nil {
		w.noteFounding(r)
	}
	if r.parent == nil || r.parent.isSuperseded {
		return
	}
	for a := r.parent; a != nil; a = a.parent {
		a.isSuperseded = true
	}
	for _, q := range w.all {
		if q.hasLease() && !q.isSuspended && q.record.isSuperseded {
			w.fatalf("%v has cleared view %d while %v has a lease for an earlier one", p, r.Number, q)
		}
	}
}

// isExcused reports whether an exception has occurred since two lineages parted.
func (w *world) isExcused(a, b *lineage) bool {
	for a != b {
		if a == nil || (b != nil && b.index > a.index) {
			a, b = b, a
		}
		if a.excuse != "" {
			w.excused[a.excuse] = true
			return true
		}
		a = a.from
	}
	return false
}

// checkLease tests a process that has a lease. One whose view is open is assumed to acknowledge
// writes all the time, which reach only the members of that view.
func (w *world) checkLease(p *process) {
	r, line := p.record, p.record.line()
	if r.isSuperseded && p.missed == nil {
		w.fatalf("%v has a lease for view %d, though a later one is cleared", p, r.Number)
	}
	if p.missed != nil && !w.isExcused(p.missed, line) {
		w.fatalf("%v serves entries that have missed writes", p)
	}
	p.hasEntries, p.committed, p.commits = true, nil, nil
	if len(r.Members) > 1 || len(p.seeds) > 0 || p.served != nil {
		p.served, p.servedAt = r, w.now
	}
	if !p.isOpen() {
		return
	}
	for _, q := range w.all {
		if q.isDead || !q.hasEntries || q.record == r || r.Has(q.self) {
			continue
		}
		if q.record.line() == line && q.record.Number > r.Number { // it has joined since
			continue
		}
		if q.hasLease() && !q.isSuspended && !w.isExcused(line, q.record.line()) {
			w.fatalf("%v and %v serve in two clusters", p, q)
		}
		q.missed = line
	}
}
