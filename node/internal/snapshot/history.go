package snapshot

import (
	"bytes"
	"cmp"
	"maps"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/cespare/xxhash/v2"
	"google.golang.org/protobuf/proto"

	"github.com/p2pcache/p2pcache/node/internal/peers"
	"github.com/p2pcache/p2pcache/node/internal/snapshot/internal/pb"
	"github.com/p2pcache/p2pcache/node/internal/task"
)

const (
	// MaxQuestionBytes bounds a question.
	MaxQuestionBytes = 1 << 20

	// maxMet is how many processes are remembered that have gone.
	maxMet = 4096

	// maxBefore is for how many earlier processes a member answers, and maxBeforeBytes bounds the
	// journals of all but the last one.
	maxBefore      = 64
	maxBeforeBytes = 32 << 20

	// apartFor is for how long after it has started again a member keeps its earlier journals for
	// those that it has not met since. That is as in package tenure.
	apartFor = time.Hour

	// present is the Member.Until of a member in the view.
	present = math.MaxInt64
)

// history is what a process knows besides its journals.
type history struct {
	self           *pb.Member
	born           int64
	bornVersion    uint64                // below all versions that it issues; never changes
	met            map[uint64]*pb.Member // by ID; a Member is replaced, never changed
	completeAfter  int64                 // of met
	before         []*pb.Process         // from the snapshot, the latest first
	forgottenUntil int64                 // see pb.Process
}

// slack is how long before a member began to leave it may have missed a write, in ns. That is as in
// package tenure.
func (n *Node) slack() int64 { return int64(3 * n.cfg.Tenure.Term()) }

// SetView must be called after each change of the cluster. self is the ID of this process, or 0
// if it has none.
func (n *Node) SetView(self uint64, v *peers.View) {
	n.mu.Lock()
	defer n.mu.Unlock()
	h, inView := &n.history, make(map[uint64]bool, len(v.Others))
	h.self = &pb.Member{Id: cmp.Or(self, h.self.Id), Name: []byte(v.Me.Name), Until: present, Placement: placementOf(&v.Me)}
	n.pastLocked() // package tenure forgets the members that have gone
	arrived := n.arrivalsLocked(v)
	for _, p := range v.Others {
		inView[p.ID] = true
		if h.met[p.ID].GetUntil() != present {
			h.met[p.ID] = &pb.Member{Id: p.ID, Name: []byte(p.Name), Until: present, Placement: placementOf(&p.Member)}
		}
	}
	var oldest *pb.Member
	for id, m := range h.met {
		if m.Until == present && !inView[id] {
			h.met[id] = withUntil(m, now())
		} else if oldest == nil || m.Until < oldest.Until {
			oldest = m
		}
	}
	if oldest != nil && len(h.met) > len(v.Others)+maxMet {
		h.completeAfter = oldest.Until
		delete(h.met, oldest.Id)
	}
	n.meetings.learn(h.self.Id, h.born)
	if len(arrived) > 0 {
		n.arriveLocked(arrived)
		for _, s := range n.spills {
			s.stop()
		}
	}
	n.noteLeaversLocked(v)
}

// placementOf returns Member.Placement, which decides with the name which keys a member holds.
func placementOf(m *peers.Member) uint64 { return xxhash.Sum64String(m.Zone) + uint64(m.Weight) }

// withUntil returns a copy of m with another Until.
func withUntil(m *pb.Member, until int64) *pb.Member {
	return &pb.Member{Id: m.GetId(), Name: m.GetName(), Until: until, Placement: m.GetPlacement()}
}

// Add must be called before a group takes writes.
func (n *Node) Add(k *Keeper) {
	n.mu.Lock()
	n.groups[k.Name] = k
	n.mu.Unlock()
	k.expect(n.restores[k.Name])
}

// Remove must be called when a group is closed, after tenure.Claim.Close.
func (n *Node) Remove(k *Keeper) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.groups[k.Name] == k { // there may be a new one of its name
		delete(n.groups, k.Name)
	}
}

func (n *Node) group(name []byte) *Keeper {
	n.mu.Lock()
	defer n.mu.Unlock()
	return n.groups[string(name)]
}

func (n *Node) allKeepers() []*Keeper {
	n.mu.Lock()
	defer n.mu.Unlock()
	return slices.SortedFunc(maps.Values(n.groups), func(a, b *Keeper) int { return strings.Compare(a.Name, b.Name) })
}

// journalSince returns a group's journal from a time on.
func (n *Node) journalSince(k *Keeper, from int64) *pb.Log {
	at := now()
	journal := &pb.Log{Group: []byte(k.Name)}
	lostAgo, lost := k.Tenure.Recent(time.Duration(at-from), func(key []byte, version uint64, prefix bool, ago time.Duration) {
		journal.Writes = append(journal.Writes, &pb.Write{Key: key, Version: version, Prefix: prefix, At: at - int64(ago), Learned: version < n.history.bornVersion})
	})
	if lost {
		journal.CompleteAfter = at - int64(lostAgo)
	}
	return journal
}

// pack makes a journal take less memory.
func pack(journal *pb.Log) *pb.Log {
	if len(journal.Writes) > 0 {
		journal.Packed, _ = proto.Marshal(&pb.Log{Writes: journal.Writes}) // cannot fail: it has no strings
		journal.Writes = nil
	}
	return journal
}

// unpack returns a copy of the list of a journal's writes.
func unpack(journal *pb.Log) []*pb.Write {
	var packed pb.Log
	_ = proto.Unmarshal(journal.Packed, &packed) // it is from pack, and has had a checksum since
	return append(packed.Writes, journal.Writes...)
}

// sortJournals prepares a process for journalsOf.
func sortJournals(p *pb.Process) {
	slices.SortStableFunc(p.Logs, func(a, b *pb.Log) int { return bytes.Compare(a.Group, b.Group) })
}

// journalsOf returns the journals of a group, of which there are two if it was closed and made
// again.
func journalsOf(p *pb.Process, group []byte) []*pb.Log {
	first, _ := slices.BinarySearchFunc(p.Logs, group, func(l *pb.Log, group []byte) int { return bytes.Compare(l.Group, group) })
	end := first
	for end < len(p.Logs) && bytes.Equal(p.Logs[end].Group, group) {
		end++
	}
	return p.Logs[first:end]
}

// inherit makes this process answer for those of a snapshot.
func (n *Node) inherit(index *pb.Index) {
	for _, p := range index.Processes {
		p.Version = cmp.Or(p.Version, index.Version)
		for _, journal := range p.Logs {
			pack(journal)
		}
		sortJournals(p)
	}
	n.cfg.Tenure.RestoreContacts(index.Contacts, since(index.Saved))
	n.mu.Lock()
	n.history.before = index.Processes
	last := index.Processes[0]
	n.history.forgottenUntil = last.ForgottenUntil
	for _, p := range index.Processes { // members that have parted from them will ask this one
		n.meetings.delivered[p.Self.GetId()] = now()
	}
	n.mu.Unlock()
	n.cfg.Tasks.Go(func() {
		if task.Sleep(n.cfg.Context, n.answersFor()) { // otherwise Commit still needs them
			n.mu.Lock()
			defer n.mu.Unlock()
			n.history.before = nil
			n.history.forgottenUntil = last.Self.GetUntil()
		}
	})
}

// answersFor returns for how long a member answers for an earlier process.
func (n *Node) answersFor() time.Duration { return max(n.cfg.MaxAge, apartFor) }

// current returns this process with the journals of its closed groups, and the earlier ones. Get
// the open groups first, or a group that closes meanwhile is missed.
func (n *Node) current() (own *pb.Process, before []*pb.Process) {
	n.mu.Lock()
	defer n.mu.Unlock()
	h := &n.history
	own = &pb.Process{Self: h.self, Born: h.born, Met: slices.Collect(maps.Values(h.met)), CompleteAfter: h.completeAfter}
	own.ForgottenUntil = h.forgottenUntil
	at := now()
	for name, ago := range n.cfg.Tenure.ClosedJournals() {
		if name == "" {
			own.CompleteAfter = max(own.CompleteAfter, at-int64(ago))
		} else {
			own.Logs = append(own.Logs, &pb.Log{Group: []byte(name), CompleteAfter: at - int64(ago)})
		}
	}
	return own, h.before
}

// processes returns what a snapshot has of this process and the earlier ones. A member that has
// disappeared counts as present, unless it is known to have ended: it may have gone on elsewhere.
func (n *Node) processes(version uint64) []*pb.Process {
	groups := n.allKeepers()
	own, before := n.current()
	unsure := n.cfg.Tenure.MayBeRunning()
	own.Self = withUntil(own.Self, now())
	own.Version = version
	for i, m := range own.Met {
		if unsure[m.Id] {
			own.Met[i] = withUntil(m, present)
		}
	}
	own.Synced = n.synced(own.Met)
	for _, k := range groups {
		own.Logs = append(own.Logs, pack(n.journalSince(k, own.Born)))
	}
	all, room := []*pb.Process{own}, maxBeforeBytes
	for _, p := range before {
		isTooOld := len(all) > 1 && since(p.Self.GetUntil()) > n.answersFor()
		if isTooOld {
			own.ForgottenUntil = p.Self.GetUntil()
		}
		if len(all) == maxBefore || isTooOld {
			break
		}
		all = append(all, within(p, &room))
	}
	return all
}

// synced returns Process.Synced for this process, which has met some others.
func (n *Node) synced(met []*pb.Member) (all []*pb.Member) {
	missedFor, at := n.cfg.Tenure.MissedFor(), now()
	for _, m := range met {
		if m.Until == present {
			all = append(all, &pb.Member{Id: m.Id, Until: at - int64(missedFor[m.Id])})
		}
	}
	return all
}

// untilOf returns the Until of a process in a list, and whether it is there.
func untilOf(list []*pb.Member, id uint64) (until int64, ok bool) {
	i := slices.IndexFunc(list, func(m *pb.Member) bool { return m.Id == id })
	if i < 0 {
		return 0, false
	}
	return list[i].Until, true
}

// decodeSynced returns a list from a question with the times of this member's clock.
func decodeSynced(list []*pb.Synced) (all []*pb.Member) {
	for _, s := range list {
		all = append(all, &pb.Member{Id: s.Id, Until: now() - s.NsAgo})
	}
	return all
}

// within returns a process without the journals for which there is no room. These count as lost.
func within(p *pb.Process, room *int) *pb.Process {
	short := &pb.Process{
		Self: p.Self, Born: p.Born, Met: p.Met, Synced: p.Synced,
		CompleteAfter: p.CompleteAfter, Version: p.Version, KeptJournal: p.KeptJournal, LastUnpassed: p.LastUnpassed,
	}
	for _, journal := range p.Logs {
		if len(journal.Packed) > *room {
			journal = &pb.Log{Group: journal.Group, CompleteAfter: p.Self.GetUntil()}
		}
		short.Logs = append(short.Logs, journal)
		*room -= len(journal.Packed)
	}
	return short
}
