package snapshot

import (
	"cmp"
	"maps"
	"slices"

	"github.com/p2pcache/p2pcache/node/internal/snapshot/internal/pb"
)

// A partitioned process continues to accept writes. If it is the last one of its side to stop,
// only its snapshot has them. The other side knows the process, and may take it for crashed, so no
// restore waits for it. A past therefore also says when its values have parted from each process,
// and the next process answers a meeting with the writes since then.
//
// A write that is applied again costs a reload. So the writes are sent only if both of these hold:
//
//   - The process has kept its journal. Otherwise the members that stayed answer for its side.
//   - The asker's values have parted from the process. A graceful shutdown is no parting, and a
//     parting ends when the journal has come, from the process itself or from its successor.

// part notes that the values may lack the writes of a process from a time on.
func (p past) part(id uint64, at int64) { p.parted[id] = min(at, cmp.Or(p.parted[id], at)) }

// trimTimes deletes the times that are older than knownFor, and the oldest beyond maxKnown.
func trimTimes(times map[uint64]int64) {
	oldest := now() - int64(knownFor)
	if over := len(times) - maxKnown; over > 0 {
		oldest = max(oldest, slices.Sorted(maps.Values(times))[over])
	}
	maps.DeleteFunc(times, func(_ uint64, at int64) bool { return at < oldest })
}

// NotePartings must be called after package tenure has got a view, and also periodically, because a
// parting ends only after the view has changed. It also tells that package which processes have
// successors. A joiner has no address for them, and would pass journals on for them for an hour.
func (n *Node) NotePartings() {
	n.mu.Lock()
	n.notePartingsLocked()
	ended := slices.Collect(maps.Keys(n.meetings.delivered))
	n.mu.Unlock()
	if len(ended) > 0 {
		n.cfg.Tenure.NoteEnded(ended)
	}
}

// notePartingsLocked begins and ends the partings in the member's past. The others must hear of a
// new one, because they may get this member's entries without ever having met that process.
func (n *Node) notePartingsLocked() {
	m, v := &n.meetings, n.cfg.Peers.View()
	if !m.asks || v.Static {
		return
	}
	gaps, hasNew := n.cfg.Tenure.Gaps(), false
	for id, age := range gaps {
		// A joiner also has gaps for processes whose successors have answered long ago.
		hasMet := n.history.met[id] != nil
		switch {
		case age == 0:
			delete(m.past.parted, id)
		case hasMet && m.gaps[id] == 0:
			m.past.part(id, now()-int64(age))
			hasNew = true
		}
	}
	m.gaps = gaps
	delete(m.past.parted, n.history.self.Id)
	if hasNew {
		n.meetAgainLocked(v.Others)
	}
}

// noteDelivered notes that a successor has answered for a process. The successor is asked again if
// the question did not have the parting yet.
func (m *meetings) noteDelivered(id, successor uint64, sent *pb.Past) {
	m.delivered[id] = now()
	if slices.ContainsFunc(sent.Parted, func(parted *pb.Synced) bool { return parted.Id == id }) {
		delete(m.past.parted, id)
	} else if m.past.parted[id] != 0 {
		m.again[successor] = true
	}
}

// mergePeer merges the past of another member. It leaves out the partings from processes whose
// successors have come: that member asks them itself, and spreads the writes.
func (m *meetings) mergePeer(theirs past) {
	maps.DeleteFunc(theirs.parted, func(id uint64, _ int64) bool { return m.delivered[id] != 0 })
	m.merge(theirs)
}

// NoteJournal must be called with the result of tenure.Node.Leave. That is false if nobody seems to
// need the journal, as after a partition that refuses connections or has lasted an hour.
func (s *Saver) NoteJournal(isLost bool) {
	if s == nil {
		return
	}
	v := s.node.cfg.Peers.View()
	s.keepsJournal = isLost || !slices.ContainsFunc(v.Others, v.IsOnRing)
}

// journalsSinceParting returns the writes of an earlier process since the asker parted from it, for
// one group or for all. A purge stands for the writes of its side that it has forgotten or never
// got. The asker spreads that to all members, so it is only for groups that can reload values.
func (n *Node) journalsSinceParting(p *pb.Process, group []byte, parted int64) (journals []*pb.Log) {
	purge := &pb.Write{Prefix: true, Version: p.Version, NeedsOrigin: true}
	if max(p.CompleteAfter, p.LastUnpassed) >= parted {
		journals = append(journals, &pb.Log{Writes: []*pb.Write{purge}})
	}
	wanted := p.Logs
	if len(group) > 0 {
		wanted = journalsOf(p, group)
	}
	for _, journal := range wanted {
		writes := slices.DeleteFunc(unpack(journal), func(w *pb.Write) bool { return w.At < parted-n.slack() })
		if journal.CompleteAfter >= parted {
			writes = append(writes, purge)
		}
		journals = append(journals, &pb.Log{Group: journal.Group, Writes: writes})
	}
	return journals
}
