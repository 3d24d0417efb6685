package tenure

import (
	"sync"
	"time"

	"github.com/p2pcache/p2pcache/hashring"
)

// A write goes only to the holders of its key. But another member may have an entry of the key too,
// which is called a stray: it has owned the key before, or has loaded it in place of a silent
// owner. A stray may become the key's value again, so it must not miss a write.
//
// So each message says whether its sender may have strays of the receiver's keys. The receiver
// tells such a member of all its writes, until that says that its strays are gone.

// strays is what this member and another one have told each other.
type strays struct {
	mine    bool   // this member may have strays of the other one's keys
	number  uint64 // grows with each change of mine, because messages overtake each other
	pending bool   // a question must tell the change

	// since is when an entry may have begun to miss writes. It is zero once the member has
	// answered.
	since time.Time

	theirs      bool
	theirNumber uint64
}

// announceStrays is mayHaveStrays for a member that goes on ordering writes. It is asked at once,
// and its answer has the writes from now on.
func (s *state) announceStrays(m *member, now time.Time) {
	was := m.strays.mine
	if s.mayHaveStrays(m); m.strays.mine && !was {
		m.strays.pending, m.strays.since = true, now
		m.retry.due, m.retry.pause = now, 0
	}
}

// noStrays notes that this member has no strays, unless any were marked since it began to look. It
// keeps acting for the members outside its view, so it will have strays of their keys.
func (s *state) noStrays(marked uint64) {
	for _, m := range s.members {
		if m.strays.mine && m.inView() && marked == s.straysMarked {
			m.strays.mine, m.strays.number, m.strays.pending = false, s.nextNumber(), true
		}
	}
}

// needsWrites reports whether a member must be told of all writes. One that has not answered in a
// round has not said yet whether it has strays.
func (s *state) needsWrites(m *member) bool {
	return m.inView() && (m.strays.theirs || s.confirmed < s.needed && m.confirmation.lacks == agreement)
}

// Audience says who needs a write besides the holders of its key. It is never changed.
type Audience struct {
	Strays []string // the names of the members that may have strays

	sum    uint64                // changes if the audience does
	self   string                // this member's name
	absent func() *hashring.Ring // of this member and those that may return; nil if there are none
}

// NeedsSecondLog reports whether a member that is away has owned the keys with hash. It will need
// the log of their writes, even if their present owner dies. So a second member must log them.
func (a *Audience) NeedsSecondLog(hash uint64) bool {
	if a.absent == nil {
		return false
	}
	ring := a.absent()
	return ring.Owner(hash) != ring.Index(a.self)
}

// audience returns the present Audience, which may be the last one.
func (s *state) audience(last *Audience, now time.Time) *Audience {
	var sum uint64
	for _, m := range s.members {
		if s.needsWrites(m) {
			sum += uint64(m.ID)
		} else if m.mayReturn(now) {
			sum -= uint64(m.ID)
		}
	}
	if sum == last.sum {
		return last
	}
	next := &Audience{sum: sum, self: s.view.Self.Name}
	var absent []hashring.Member
	for _, m := range s.members {
		if s.needsWrites(m) {
			next.Strays = append(next.Strays, m.Name)
		} else if m.mayReturn(now) && m.Name != next.self {
			absent = append(absent, hashring.Member{Name: m.Name, Weight: m.Weight})
		}
	}
	if len(absent) > 0 {
		absent = append(absent, hashring.Member{Name: next.self, Weight: s.view.Self.Weight})
		next.absent = sync.OnceValue(func() *hashring.Ring { return hashring.New(absent...) })
	}
	return next
}
