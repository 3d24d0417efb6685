package snapshot

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/p2pcache/p2pcache/node/internal/peers"
	"github.com/p2pcache/p2pcache/node/internal/snapshot/internal/pb"
	"github.com/p2pcache/p2pcache/node/internal/task"
	"github.com/p2pcache/p2pcache/node/internal/tenure"
)

// Members may start, take writes and stop while all others are down. A restore does not wait for
// them, because nobody knows that they have run. So values have a past: the set of processes whose
// writes they reflect. It is sent to each process that meets their member, and saved in snapshots.
//
// Two processes that meet send each other their pasts. Each answers with the journals of its
// earlier processes that the other one's past lacks. The receiver spreads these writes in its
// cluster.
//
// A process is not known as soon as it is in the view, because it may end before its journal has
// come. Its next process must send that journal then.

const (
	// A past forgets the processes that it has known for longer than knownFor, and those beyond
	// maxKnown. It then begins later.
	knownFor = 24 * time.Hour
	maxKnown = 1024

	// clocksWithin is by how much the times in two pasts may differ for the same moment.
	clocksWithin = int64(time.Minute)
)

// past says which processes may have taken writes that some values do not reflect: all that were
// born after since and are not known, and all that are in parted.
type past struct {
	since  int64
	known  map[uint64]known // by ID
	parted map[uint64]int64 // by ID: the values may lack its writes from then on
}

// known has the times of a process whose writes are reflected.
type known struct {
	born int64 // at the latest; if this is too late, a merge may take the process for unknown
	seen int64 // when it became known
}

func newPast(since int64) past {
	return past{since: since, known: make(map[uint64]known), parted: make(map[uint64]int64)}
}

func (p past) knows(id uint64) bool { _, ok := p.known[id]; return ok }

// lacks reports whether the values may be older than the writes of a process.
func (p past) lacks(id uint64, born int64) bool { return born > p.since && !p.knows(id) }

// learn notes that the values reflect the writes of a process, which was born by some time.
func (p past) learn(id uint64, born int64) {
	k, ok := p.known[id]
	if !ok {
		k = known{born, now()}
	}
	p.known[id] = known{min(k.born, born), k.seen}
}

// merge makes p the past of its own values and of others: it lacks what either of them lacks. It
// keeps the processes whose writes reach both.
func (p *past) merge(other past, reachBoth map[uint64]int64) {
	maps.DeleteFunc(p.known, func(id uint64, k known) bool { return reachBoth[id] == 0 && other.lacks(id, k.born) })
	for id, k := range other.known {
		if p.knows(id) {
			p.learn(id, k.born)
		} else if reachBoth[id] != 0 || !p.lacks(id, k.born) {
			p.known[id] = k
		}
	}
	for id, at := range other.parted {
		p.part(id, at)
	}
	p.since = min(p.since, other.since)
}

// trim bounds p. It never lacks more afterwards.
func (p *past) trim() {
	p.since = max(p.since, now()-int64(knownFor))
	if over := len(p.known) - maxKnown; over > 0 {
		byAge := slices.SortedFunc(maps.Values(p.known), func(a, b known) int { return cmp.Compare(a.seen, b.seen) })
		p.since = max(p.since, byAge[over-1].seen+clocksWithin+1)
	}
	maps.DeleteFunc(p.known, func(_ uint64, k known) bool { return k.seen < p.since-clocksWithin })
	trimTimes(p.parted)
}

// encode returns p with its times counted back from one.
func (p past) encode(at int64) *pb.Past {
	encoded := &pb.Past{SinceNsAgo: at - p.since}
	for id, k := range p.known {
		encoded.Known = append(encoded.Known, &pb.Known{Id: id, SeenNsAgo: at - k.seen, AgeNs: k.seen - k.born})
	}
	for id, parted := range p.parted {
		encoded.Parted = append(encoded.Parted, &pb.Synced{Id: id, NsAgo: at - parted})
	}
	return encoded
}

func decodePast(encoded *pb.Past, at int64) past {
	p := newPast(at - encoded.GetSinceNsAgo())
	for _, k := range encoded.GetKnown() {
		p.known[k.Id] = decodeKnown(k, at)
	}
	for _, parted := range encoded.GetParted() {
		p.parted[parted.Id] = at - parted.NsAgo
	}
	return p
}

func decodeKnown(k *pb.Known, at int64) known {
	return known{at - k.SeenNsAgo - k.AgeNs, at - k.SeenNsAgo}
}

// past returns the past of a file's entries. Format 1 has only that of the process that wrote it.
func (s *source) past() past {
	if s.index.Past != nil {
		return decodePast(s.index.Past, s.index.Saved)
	}
	p := newPast(max(s.writer.Born, s.writer.CompleteAfter))
	p.learn(s.writer.Self.GetId(), s.writer.Born)
	for _, m := range s.writer.Met {
		p.learn(m.Id, min(m.Until, s.index.Saved))
	}
	return p
}

// meetings is the past of all values in a process's cluster.
type meetings struct {
	past    past               // read it with pastLocked
	own     map[uint64]int64   // since when the writes of some processes have come here, by ID
	pending map[uint64]arrival // the processes whose earlier writes may not have come, by ID
	firstAt int64              // when this process first met another one
	asks    bool               // this member or another one has a directory
	begun   bool               // see beginPastLocked
	open    int                // questions without an answer

	// again has the IDs of the processes that are being asked, and whether to ask them once more.
	again map[uint64]bool

	// These are for parted.go.
	gaps      map[uint64]time.Duration // the last result of tenure.Node.Gaps
	delivered map[uint64]int64         // by ID: when a successor last answered for the process
}

// arrival is the first meeting with a process.
type arrival struct {
	at          int64
	needsAnswer bool // it may come from another cluster, whose writes only a meeting brings
}

// metAt returns when this process first met another one, or 0.
func (m *meetings) metAt(id uint64) int64 { return cmp.Or(m.pending[id].at, m.own[id]) }

// learn notes that the writes of a process reach this one.
func (m *meetings) learn(id uint64, born int64) {
	m.own[id] = cmp.Or(m.own[id], now())
	m.past.learn(id, born)
	m.trim()
}

func (m *meetings) merge(other past) {
	m.past.merge(other, m.own)
	for id, seen := range m.own { // the past may begin earlier now, before some that it has trimmed
		m.past.learn(id, seen)
	}
	m.trim()
}

func (m *meetings) trim() {
	m.past.trim()
	maps.DeleteFunc(m.own, func(_ uint64, seen int64) bool { return seen < now()-int64(knownFor) })
	trimTimes(m.delivered)
}

// pastLocked returns the past of the member's values. It first adds the processes whose journals
// have come, and those that were cut off.
func (n *Node) pastLocked() past {
	m := &n.meetings
	for id, a := range m.pending {
		switch {
		case !a.needsAnswer && n.cfg.Tenure.HasHadJournal(tenure.ID(id)):
			if !m.past.knows(id) {
				m.past.known[id] = known{a.at, a.at}
			}
			m.own[id] = a.at
			delete(m.pending, id)
		case n.history.met[id] == nil:
			delete(m.pending, id)
		}
	}
	n.notePartingsLocked()
	return m.past
}

// pastAsOf returns the past of the member's values, with its times counted back from one.
func (n *Node) pastAsOf(at int64) *pb.Past {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.pastLocked().encode(at)
}

// arriveLocked notes that this process has met some others for the first time, and asks them.
func (n *Node) arriveLocked(arrived []*peers.Peer) {
	m := &n.meetings
	inCluster := m.firstAt != 0 && !n.cfg.Tenure.IsJoining() && !n.cfg.Tenure.IsBehind()
	n.beginPastLocked()
	m.firstAt = cmp.Or(m.firstAt, now())
	for _, p := range arrived {
		var strangerSince int64
		if inCluster && !m.past.knows(p.ID) {
			strangerSince = m.past.since
		}
		m.pending[p.ID] = arrival{cmp.Or(m.metAt(p.ID), now()), m.asks && strangerSince != 0}
		if m.asks {
			n.beginMeetingLocked(p, strangerSince)
		}
	}
}

// beginPastLocked must be called before the past is sent or merged. A process that is empty until
// then has no value that could be older than a write.
func (n *Node) beginPastLocked() {
	m := &n.meetings
	if m.begun {
		return
	}
	m.begun = true
	for _, k := range n.groups {
		if k.Store.Raw.Len() > 0 {
			return
		}
	}
	m.past.since = now()
}

// adopt merges the past of entries that are about to be restored. If the member's past lacks more
// then, the others must hear of it, because they may get these entries.
func (n *Node) adopt(restored past) {
	others := n.cfg.Peers.View().Others
	n.mu.Lock()
	defer n.mu.Unlock()
	m := &n.meetings
	n.beginPastLocked()
	wasKnown, was := len(n.pastLocked().known), m.past.since
	m.merge(restored)
	if m.past.since < was || len(m.past.known) < wasKnown || len(restored.parted) > 0 {
		n.meetAgainLocked(others)
	}
}

// meetAgainLocked has some processes hear what this one knows now. One question stands for all
// calls during the previous one, because thousands of groups may be restored at once.
func (n *Node) meetAgainLocked(others []*peers.Peer) {
	for _, p := range others {
		if _, isAsked := n.meetings.again[p.ID]; isAsked {
			n.meetings.again[p.ID] = true
		} else if n.meetings.asks {
			n.beginMeetingLocked(p, 0)
		}
	}
}

func (n *Node) beginMeetingLocked(p *peers.Peer, strangerSince int64) {
	started := n.cfg.Tasks.Go(func() {
		met := n.meet(p, strangerSince)
		for pause := firstPause; !met && n.isPresent(p.ID) && n.cfg.Context.Err() == nil; {
			pause = n.backOff(n.cfg.Context, pause)
			met = n.meet(p, strangerSince)
		}
		n.mu.Lock()
		defer n.mu.Unlock()
		m := &n.meetings
		if a, ok := m.pending[p.ID]; ok && met && strangerSince != 0 {
			m.pending[p.ID] = arrival{at: a.at}
		}
		m.open--
		again := m.again[p.ID]
		delete(m.again, p.ID)
		if again {
			n.beginMeetingLocked(p, 0)
		}
	})
	if started {
		n.meetings.open++
		n.meetings.again[p.ID] = false
	}
}

// awaitMeetings waits for the open questions, for a term at most. Otherwise a member that leaves
// could hand off values without their past.
func (n *Node) awaitMeetings(ctx context.Context) {
	end, limited := ctx.Deadline()
	patience := n.cfg.Tenure.Term()
	if limited {
		patience = min(patience, time.Until(end)/10)
	}
	for began := time.Now(); time.Since(began) < patience && ctx.Err() == nil; time.Sleep(min(firstPause, patience)) {
		n.mu.Lock()
		open := n.meetings.open
		n.mu.Unlock()
		if open == 0 {
			return
		}
	}
}

// meet exchanges pasts with another process, and spreads the writes that this one has lacked. It
// reports whether that is done.
func (n *Node) meet(p *peers.Peer, strangerSince int64) bool {
	n.mu.Lock()
	meeting := &pb.Meeting{Past: n.pastLocked().encode(now()), AskerId: n.history.self.Id}
	n.mu.Unlock()
	if strangerSince != 0 {
		meeting.StrangerSinceNsAgo = int64(since(strangerSince))
	}
	a, err := n.ask(n.cfg.Context, p, &pb.Question{Meeting: meeting})
	if err != nil || a.Past == nil {
		return err == nil
	}
	theirs := decodePast(a.Past, now())
	unmet := writesByGroup(a.Unmet)
	for _, keeper := range n.allKeepers() {
		n.spread(keeper, unmet.of(keeper), p.Name)
	}
	n.mu.Lock()
	defer n.mu.Unlock()
	for _, k := range a.Earlier {
		n.meetings.learn(k.Id, decodeKnown(k, now()).born)
		n.meetings.noteDelivered(k.Id, p.ID, meeting.Past)
	}
	n.meetings.mergePeer(theirs)
	return true
}

// groupWrites has writes by the names of their groups. The empty name stands for all groups.
type groupWrites map[string][]*pb.Write

func writesByGroup(journals []*pb.Log) groupWrites {
	writes := make(groupWrites)
	for _, journal := range journals {
		writes[string(journal.Group)] = append(writes[string(journal.Group)], journal.Writes...)
	}
	return writes
}

func (w groupWrites) of(k *Keeper) []*pb.Write {
	all := slices.Concat(w[""], w[k.Name])
	return slices.DeleteFunc(all, func(w *pb.Write) bool { return w.NeedsOrigin && !k.Store.HasOrigin })
}

func (n *Node) spread(k *Keeper, unmet []*pb.Write, from string) {
	var writes []tenure.Write
	for _, w := range unmet {
		if n.cfg.Clock.Observe(w.Version) {
			writes = append(writes, tenure.Write{Key: string(w.Key), Version: w.Version, Prefix: w.Prefix})
		}
	}
	if len(writes) == 0 {
		return
	}
	k.Tenure.Spread(k.Context, writes)
	if slices.ContainsFunc(writes, func(w tenure.Write) bool { return w.Prefix && w.Key == "" }) {
		n.cfg.Logger.Warn().Str("group", k.Name).Str("peer", from).
			Msg("a member purged the group or overflowed its write journal while disconnected from the cluster; dropping values that may be stale")
		return
	}
	n.cfg.Logger.Info().Str("group", k.Name).Str("peer", from).Int("writes", len(writes)).Msg("applied writes that a member accepted while disconnected from the cluster")
}

// unmetWrites returns the writes that the entries of a restore may lack from before their stop. It
// adds their processes to the past of the entries.
func (r *restore) unmetWrites(ctx context.Context, keeper *Keeper, p past) (writes []*pb.Write, err error) {
	n, others := r.node, r.node.cfg.Peers.View().Others
	q := &pb.Question{Group: r.section.Group, Meeting: &pb.Meeting{Past: p.encode(now())}}
	answers, errs := make([]*pb.Answer, len(others)), make([]error, len(others))
	task.Each(len(others), func(i int) { answers[i], errs[i] = n.ask(ctx, others[i], q) })
	if err := errors.Join(errs...); err != nil {
		return nil, err
	}
	for _, a := range append(answers, n.answerMeeting(q)) {
		writes = append(writes, writesByGroup(a.Unmet).of(keeper)...)
		for _, k := range a.Earlier {
			p.learn(k.Id, decodeKnown(k, now()).born)
			delete(p.parted, k.Id)
		}
	}
	return writes, nil
}

// answerMeeting returns this process's past, and the journals that the asker's past lacks.
func (n *Node) answerMeeting(q *pb.Question) *pb.Answer {
	theirs := decodePast(q.Meeting.Past, now())
	own, before := n.current()
	a := new(pb.Answer)
	for _, p := range before {
		a.Earlier = append(a.Earlier, &pb.Known{Id: p.Self.GetId(), AgeNs: int64(since(p.Born))})
		if theirs.lacks(p.Self.GetId(), p.Born) {
			a.Unmet = append(a.Unmet, unmetJournals(p, q.Group, present)...)
		} else if parted, ok := theirs.parted[p.Self.GetId()]; ok && p.KeptJournal {
			a.Unmet = append(a.Unmet, n.journalsSinceParting(p, q.Group, parted)...)
		}
	}
	if len(q.Group) > 0 {
		if theirs.lacks(own.Self.GetId(), own.Born) {
			a.Unmet = append(a.Unmet, n.ownJournals(q.Group, present)...)
		}
		return a
	}
	if until := n.apartUntil(q.Meeting, theirs); until != 0 {
		a.Unmet = append(a.Unmet, n.ownJournals(nil, until)...)
	}
	others := n.cfg.Peers.View().Others
	n.mu.Lock()
	defer n.mu.Unlock()
	m := &n.meetings
	n.beginPastLocked()
	a.Past = n.pastLocked().encode(now())
	m.mergePeer(theirs)
	if !m.asks {
		m.asks = true
		n.meetAgainLocked(others)
	}
	return a
}

// apartUntil returns until when this process was in another cluster than the asker, which had no
// member in common with it. It returns 0 if it was not. Package tenure covers all other meetings.
func (n *Node) apartUntil(meeting *pb.Meeting, theirs past) int64 {
	n.mu.Lock()
	defer n.mu.Unlock()
	m, until := &n.meetings, now()
	if meeting.StrangerSinceNsAgo == 0 || n.history.born <= until-meeting.StrangerSinceNsAgo {
		return 0
	}
	for id := range n.history.met {
		k, both := theirs.known[id]
		if id == meeting.AskerId {
			until = min(until, m.metAt(id))
		} else if both {
			until = min(until, max(k.seen, m.metAt(id)))
		}
	}
	if m.firstAt == 0 || until <= m.firstAt {
		return 0
	}
	return until
}

// ownJournals is unmetJournals for this process.
func (n *Node) ownJournals(group []byte, until int64) []*pb.Log {
	var open []*Keeper
	if len(group) == 0 {
		open = n.allKeepers()
	} else if k := n.group(group); k != nil {
		open = append(open, k)
	}
	own, _ := n.current()
	for _, k := range open {
		own.Logs = append(own.Logs, n.journalSince(k, own.Born))
	}
	sortJournals(own)
	own.Version = n.cfg.Clock.NowWrite()
	return unmetJournals(own, group, until)
}

// unmetJournals returns the writes of a process up to a time, for one group or for all. A purge
// stands for those that it has forgotten.
func unmetJournals(p *pb.Process, group []byte, until int64) (journals []*pb.Log) {
	purge := []*pb.Write{{Prefix: true, Version: p.Version}}
	if p.CompleteAfter >= p.Born {
		return []*pb.Log{{Writes: purge}}
	}
	wanted := p.Logs
	if len(group) > 0 {
		wanted = journalsOf(p, group)
	}
	for _, journal := range wanted {
		writes := purge
		if journal.CompleteAfter == 0 {
			writes = slices.DeleteFunc(unpack(journal), func(w *pb.Write) bool { return w.At > until })
		}
		journals = append(journals, &pb.Log{Group: journal.Group, Writes: writes})
	}
	return journals
}
