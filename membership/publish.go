package membership

import (
	"context"
	"slices"
	"time"

	"github.com/rs/zerolog"
)

// A change waits before it is published, so that others can join it: memberlist reports the members
// that it learns in one push-pull one by one. The wait is coalescePerMember for each member, up to
// maxCoalesce. So snapshots take a small share of a core however much changes, and a small cluster
// gets them at once.
const (
	coalescePerMember = 100 * time.Microsecond
	maxCoalesce       = 100 * time.Millisecond
)

// maxLeft limits Snapshot.Left. If OnSnapshot skips snapshots in which more members left, it takes
// some of them for dead.
const maxLeft = 256

// publishLoop publishes a snapshot soon after the table has changed, until Close. On request, it
// does so at once. It waits while this member is entering the ring.
func (c *Cluster) publishLoop() {
	var due <-chan time.Time
	var isHeld bool             // due is the limit for entering the ring
	var flushes []chan struct{} // to be closed after the next snapshot
	for {
		select {
		case <-c.ctx.Done():
			return
		case <-c.table.changed:
			if due == nil || isHeld {
				due, isHeld = time.After(min(time.Duration(c.table.size())*coalescePerMember, maxCoalesce)), false
			}
		case done := <-c.flushRequests:
			flushes = append(flushes, done)
			due = time.After(0)
		case <-due:
			wait := c.table.whileEnteringRing()
			isHeld = wait > 0
			if isHeld {
				due = time.After(wait)
				continue
			}
			due = nil
			c.publishSnapshot()
			for _, done := range flushes {
				close(done)
			}
			flushes = nil
		}
	}
}

func (c *Cluster) publishSnapshot() {
	next, gone := c.table.takeUpdate()
	last := c.Snapshot()
	diff := changes(last.Members, next.Members, gone)
	if len(diff) > 0 || next.NameTaken != last.NameTaken {
		next.Version, next.Left = last.Version+1, appendLeft(last.Left, diff)
		c.snapshot.Store(&next)
		c.noteJoined(next)
		c.addressBook.update(diff, time.Now())
		if c.cfg.OnSnapshot == nil {
			c.ackRequests.setSeen(next.Members)
		}
		signal(c.published)
		signal(c.seedLists.changed)
	}
	for _, ch := range diff {
		// Changes of this member's own name and reach are logged elsewhere.
		if ch.member.Name != c.Self().Name || next.NameTaken == last.NameTaken && !ch.isRingChange() {
			ch.log(c.log)
		}
	}
}

// appendLeft appends the members that left to those that left before, up to maxLeft.
func appendLeft(before []Member, diff []change) []Member {
	all := slices.Clip(before) // other snapshots share the array
	for _, ch := range diff {
		if ch.kind == memberLeft {
			all = append(all, ch.member)
		}
	}
	return all[max(0, len(all)-maxLeft):]
}

// flush returns once the snapshot contains all that memberlist has reported so far.
func (c *Cluster) flush(ctx context.Context) error {
	done := make(chan struct{})
	select {
	case c.flushRequests <- done:
	case <-ctx.Done():
		return context.Cause(ctx)
	}
	select {
	case <-done:
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// notifyLoop passes the newest snapshot to OnSnapshot whenever the previous call has returned,
// until Close.
func (c *Cluster) notifyLoop() {
	var seen uint64
	for open := true; open; open = c.await(c.published) {
		if s := c.Snapshot(); s.Version > seen {
			seen = s.Version
			c.cfg.OnSnapshot(s)
			c.ackRequests.setSeen(s.Members)
		}
	}
}

// changeKind is the log text of a change.
type changeKind string

const (
	memberJoined    changeKind = "member joined"
	memberRestarted changeKind = "member restarted"
	memberDraining  changeKind = "member is draining"
	memberUpdated   changeKind = "member updated"
	memberLeft      changeKind = "member left"
	memberFailed    changeKind = "member died"
	memberOffRing   changeKind = "member is unreachable; removed it from the hash ring"
	memberJoining   changeKind = "member is joining"
)

// change is the difference of one member between two snapshots.
type change struct {
	kind   changeKind
	member Member // its new state, or the last one if it is gone
}

// changes compares two lists that are sorted by name. gone contains members that have disappeared
// since. Their state may be newer than in before: they may have drained meanwhile.
func changes(before, after []Member, gone map[string]Member) []change {
	var all []change
	for len(before) > 0 || len(after) > 0 {
		switch {
		case len(after) == 0, len(before) > 0 && before[0].Name < after[0].Name:
			all = append(all, removal(before[0], gone))
			before = before[1:]
		case len(before) == 0, after[0].Name < before[0].Name:
			all = append(all, change{arrivalKind(after[0]), after[0]})
			after = after[1:]
		default:
			if before[0] != after[0] {
				all = append(all, change{updateKind(before[0], after[0]), after[0]})
			}
			before, after = before[1:], after[1:]
		}
	}
	return all
}

// removal returns the change for a member that is gone. It has left if it was draining, and failed
// otherwise.
func removal(m Member, gone map[string]Member) change {
	if last, ok := gone[m.Name]; ok {
		m = last
	}
	if m.Draining {
		return change{memberLeft, m}
	}
	return change{memberFailed, m}
}

func arrivalKind(m Member) changeKind {
	if m.onRing() {
		return memberJoined
	}
	return memberJoining
}

func updateKind(before, after Member) changeKind {
	switch {
	case before.onRing() && !after.onRing():
		return memberOffRing
	case !before.onRing():
		return arrivalKind(after)
	case before.Boot != after.Boot:
		return memberRestarted
	case !before.Draining && after.Draining:
		return memberDraining
	}
	return memberUpdated
}

// isRingChange reports whether a member has entered the ring, or is off the ring but still there.
func (c change) isRingChange() bool {
	return c.kind == memberJoined || c.kind == memberJoining || c.kind == memberOffRing
}

func (c change) log(l *boundedLog) {
	level := zerolog.InfoLevel
	switch {
	case c.kind == memberFailed, c.kind == memberOffRing:
		level = zerolog.WarnLevel
	case !c.member.onRing(): // a member that nobody reaches may come and go again and again
		level = zerolog.DebugLevel
	}
	l.line(level, string(c.kind), manyLines, func(e *zerolog.Event) {
		e.Str("member", printable(c.member.Name, maxNameBytes)).Str("gossip", c.member.GossipAddr).
			Str("http", c.member.HTTPAddr).Msg(string(c.kind))
	})
}
