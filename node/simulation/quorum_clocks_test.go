package simulation_test

import (
	"net/netip"
	"slices"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/internal/testenv"
)

// Versions order two writes whatever the clocks say, if a message has passed between them. A quorum
// of new members that have met no earlier one has had no such message. So its writes may lose
// against earlier ones within the clock skew.

// isInNewCluster reports whether a write went through one of some members that had all started
// after a time, and may have met no earlier member before the write.
func (s *simulation) isInNewCluster(w majorityWrite, after time.Duration) bool {
	all := s.everyone()
	all = slices.DeleteFunc(all, func(m *member) bool { return m.from > w.began })
	for first := slices.Index(all, w.by); first > 0 && all[first].from > after; first-- {
		isStranger := func(m *member) bool {
			return holdsForAll(all[:first], func(earlier *member) bool { return s.mayNotHaveMet(m, earlier, w.began) })
		}
		if holdsForAll(all[first:], isStranger) {
			return true
		}
	}
	return false
}

// mayNotHaveMet reports whether a member may have had no contact with an earlier one until a time.
func (s *simulation) mayNotHaveMet(m, earlier *member, until time.Duration) bool {
	until = min(until, m.endedAt(), earlier.endedAt())
	for at := m.from; at < until; at += time.Second {
		end := min(at+time.Second, until)
		if !s.isAlone(m, end) && !s.wereApart(m, earlier, at, end) {
			return false
		}
	}
	return true
}

// newClusterMayReverse is clocksMayReverse for the write of a state with a quorum. found is the
// number of the state that a Get has found. k.mu is held.
func (s *simulation) newClusterMayReverse(w majorityWrite, k *key, st *state, found int) bool {
	if found >= st.number || !s.clocksMayReverse(k, st, found) {
		return false
	}
	earlier := k.states[max(found, 1)-1]
	return s.isInNewCluster(w, earlier.told)
}

func TestClusterIsNewOnlyWithoutEarlierContacts(t *testing.T) {
	const second = time.Second
	for name, example := range map[string]struct {
		cut, heals time.Duration // of the earlier member; the others start at 20 s and 30 s
		after      time.Duration
		want       bool
	}{
		"cut off throughout":             {10 * second, 60 * second, 5 * second, true},
		"the writer's peer has met it":   {25 * second, 60 * second, 5 * second, false},
		"the cut heals before the write": {10 * second, 40 * second, 5 * second, false},
		"the writer's peer is not new":   {10 * second, 60 * second, 25 * second, false},
	} {
		away, peer, writer := &member{}, &member{from: 20 * second}, &member{from: 30 * second}
		s := &simulation{members: []*member{away, peer, writer}}
		for i, m := range s.members {
			m.process = &process{ip: ipOf(i)}
			m.met.Store(int64(m.from + 1))
		}
		s.troubles = []*trouble{{members: []netip.Addr{away.process.ip}, apart: true, from: example.cut, until: example.heals}}
		w := majorityWrite{by: writer, began: 50 * second, ended: 51 * second}
		if got := s.isInNewCluster(w, example.after); got != example.want {
			t.Errorf("%s: the cluster is new: %v, want %v", name, got, example.want)
		}
	}
}

func TestWriteOfNewMembersWinsBeyondClockSkew(t *testing.T) {
	testenv.Long(t)
	for name, unclean := range map[string]bool{"after a shutdown": false, "after an unclean recovery": true} {
		t.Run(name, func(t *testing.T) {
			withQuorum(t, 2, func(q *quorate) {
				q.quorum.unclean = unclean
				fast := q.add(func(how *launch) { how.clockError = notice })
				other := q.growTo(2)[1]
				key := keyOf(fast)
				q.set(fast, key, oldValue)
				if unclean {
					q.kill(other)
				} else {
					q.leave(other)
				}
				time.Sleep(notice)
				heal := q.cutOff(fast)
				writer := q.add()
				q.add()
				time.Sleep(notice)
				q.set(writer, key, newValue)
				heal()
				q.agree(time.Minute)
				q.wantNoOldValue(key)
			})
		})
	}
}
