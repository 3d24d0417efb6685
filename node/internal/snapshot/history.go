package snapshot

import (
	"bytes"
	"cmp"
	"maps"
	"math"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/p2pcache/p2pcache/membership/view"
	"github.com/p2pcache/p2pcache/node/internal/peers"
	"github.com/p2pcache/p2pcache/node/internal/snapshot/internal/journal"
	"github.com/p2pcache/p2pcache/node/internal/snapshot/internal/pb"
	"github.com/p2pcache/p2pcache/node/internal/task"
)

const (
	// maxMet is how many identities are remembered that have gone, and maxClosed how many groups.
	maxMet    = 4096
	maxClosed = 4096

	// maxBefore is for how many earlier processes a member answers, and maxBeforeBytes bounds the
	// journals of all but the last one.
	maxBefore      = 64
	maxBeforeBytes = 32 << 20

	// apartFor is for how long after its start a member answers for its earlier processes, at
	// least.
	apartFor = time.Hour

	// present is the Member.Until of a member in the view.
	present = math.MaxInt64
)

// history is what a process knows besides the journals of its open groups. Its times are by
// Node.uptime, so that a jump of the wall clock does not reorder them.
type history struct {
	self    member // with the last identity that was a member of a founded cluster
	cluster uint64 // of that identity
	number  uint64 // of its last view

	met           map[uint64]member // by identity
	closed        map[string]int64  // the times of the last writes of closed groups
	completeAfter int64             // of met and closed

	// These are from the snapshot, so their times are by the wall clock.
	before         []*pb.Process // the latest first
	forgottenUntil int64
	wroteIn        uint64
	wroteBy        int64
}

// member is a pb.Member.
type member struct {
	process, identity uint64
	name              string
	until             int64
}

// uptime returns a positive reading of the monotonic clock.
func (n *Node) uptime() int64 { return int64(time.Since(n.born)) + 1 }

// epoch is the wall-clock time at which Node.uptime was 0.
type epoch int64

func (n *Node) epoch() epoch {
	at := time.Now()
	return epoch(at.UnixNano() - int64(at.Sub(n.born)) - 1)
}

// wall converts an uptime, unless that stands for never or for the present.
func (e epoch) wall(uptime int64) int64 {
	if uptime == 0 || uptime == present {
		return uptime
	}
	return int64(e) + uptime
}

func (m member) encode(e epoch) *pb.Member {
	return &pb.Member{Id: m.process, Identity: m.identity, Name: []byte(m.name), Until: e.wall(m.until)}
}

// identityOf returns the identity of a member. Before there were views, each process had one.
func identityOf(m *pb.Member) uint64 { return cmp.Or(m.GetIdentity(), m.GetId()) }

// SetView must be called for each view, before the member seals it. It does not block.
func (n *Node) SetView(v *peers.View) {
	n.mu.Lock()
	defer n.mu.Unlock()
	h := &n.history
	h.self.name = v.Me.Name
	if v.ID != h.self.identity {
		n.endIdentityLocked()
	}
	if !v.IsMember {
		return
	}
	if n.noteMembersLocked(v) {
		for _, s := range n.spills {
			s.stop()
		}
	}
	n.noteLeaversLocked(v)
}

// endIdentityLocked notes that the identity of this process is no longer a member.
func (n *Node) endIdentityLocked() {
	if h := &n.history; h.number != 0 {
		h.number = 0
		h.keepOnly(nil, n.uptime())
		n.drops.Add(1)
	}
}

// keepOnly notes that all identities have gone, but for some.
func (h *history) keepOnly(identities map[uint64]bool, at int64) {
	for identity, m := range h.met {
		if m.until == present && !identities[identity] {
			m.until = at
			h.met[identity] = m
		}
	}
}

// noteMembersLocked adds the members of this identity's new views, and reports whether one is new.
func (n *Node) noteMembersLocked(v *peers.View) (hasJoiner bool) {
	h, at := &n.history, n.uptime()
	isSelf := func(m view.Member) bool { return peers.IDOf(m.ID) == v.ID }
	for _, agreed := range v.Agreed {
		if agreed.Number <= h.number || !slices.ContainsFunc(agreed.Members, isSelf) {
			continue
		}
		if agreed.Drop != view.DropNothing {
			n.drops.Add(1)
		}
		h.self.identity, h.cluster, h.number = v.ID, agreed.Cluster, agreed.Number
		inView := make(map[uint64]bool, len(agreed.Members))
		for _, m := range agreed.Members {
			identity := peers.IDOf(m.ID)
			hasJoiner = hasJoiner || h.met[identity].until != present
			h.met[identity] = member{m.ID.Process, identity, m.Name, present}
			inView[identity] = true
		}
		h.keepOnly(inView, at)
		h.trimMet(len(inView) + maxMet)
	}
	return hasJoiner
}

// trimMet forgets the identities that have gone first.
func (h *history) trimMet(most int) {
	for len(h.met) > most {
		oldest := slices.MinFunc(slices.Collect(maps.Values(h.met)), func(a, b member) int { return cmp.Compare(a.until, b.until) })
		h.completeAfter = max(h.completeAfter, oldest.until)
		delete(h.met, oldest.identity)
	}
}

// Add must be called before a group takes writes.
func (n *Node) Add(k *Keeper) {
	k.opened, k.storing = time.Now(), make(chan struct{}, 1)
	k.journal.Store(journal.New(journal.BytesFor(k.Store.Raw.MaxBytes())))
	n.mu.Lock()
	n.groups[k.Name] = k
	n.mu.Unlock()
	k.expect(n.restores[k.Name])
}

// Remove must be called when a group is closed, and takes no more writes. Its journal is lost.
func (n *Node) Remove(k *Keeper) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.groups[k.Name] == k { // there may be a new one of its name
		delete(n.groups, k.Name)
	}
	h, last := &n.history, k.journal.Load().Last()
	if last == 0 {
		return
	}
	if len(h.closed) == maxClosed {
		h.completeAfter = max(h.completeAfter, slices.Max(slices.Collect(maps.Values(h.closed))))
		clear(h.closed)
	}
	h.closed[k.Name] = max(h.closed[k.Name], last)
}

// Record must be called for each write that the member applies, before that is acknowledged. It
// does nothing unless the group was added to the Node. The caller may hold any lock.
func (k *Keeper) Record(key string, version uint64, isPrefix bool) {
	j := k.journal.Load()
	if j == nil {
		return
	}
	k.reserve(j.Add(journal.Write{Key: key, Version: version, IsPrefix: isPrefix, At: k.Node.uptime()}))
	if w := k.written.Load(); w != nil {
		w.add(key, anyVersion, isPrefix)
	}
}

// Resize adapts the journal to a new memory budget of the group.
func (k *Keeper) Resize(maxBytes int64) {
	if j := k.journal.Load(); j != nil {
		k.reserve(j.Resize(journal.BytesFor(maxBytes)))
	}
}

func (k *Keeper) reserve(bytes int) {
	if bytes != 0 {
		k.Store.Raw.Reserve(int64(bytes))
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

// journalSince returns the group's journal from a time on.
func (k *Keeper) journalSince(from int64, e epoch) *pb.Log {
	writes, lost := k.journal.Load().Since(from - int64(e))
	log := &pb.Log{Group: []byte(k.Name), CompleteAfter: e.wall(lost)}
	for w := range writes {
		log.Writes = append(log.Writes, &pb.Write{Key: []byte(w.Key), Version: w.Version, Prefix: w.IsPrefix, At: e.wall(w.At)})
	}
	return log
}

// pack makes a journal take less memory.
func pack(log *pb.Log) *pb.Log {
	if len(log.Writes) > 0 {
		log.Packed, _ = proto.Marshal(&pb.Log{Writes: log.Writes}) // cannot fail: it has no strings
		log.Writes = nil
	}
	return log
}

// unpack returns a copy of the list of a journal's writes.
func unpack(log *pb.Log) []*pb.Write {
	var packed pb.Log
	_ = proto.Unmarshal(log.Packed, &packed) // it is from pack, and has had a checksum since
	return append(packed.Writes, log.Writes...)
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
		for _, log := range p.Logs {
			pack(log)
		}
		sortJournals(p)
	}
	last := index.Processes[0]
	ended := last.Self.GetUntil()
	n.mu.Lock()
	n.history.before, n.history.forgottenUntil = index.Processes, last.ForgottenUntil
	n.history.wroteIn, n.history.wroteBy = index.WroteIn, int64(index.WroteBy)
	n.mu.Unlock()
	n.cfg.Tasks.Go(func() {
		if task.Sleep(n.cfg.Context, n.answersFor()) { // otherwise Commit still needs them
			n.mu.Lock()
			defer n.mu.Unlock()
			n.history.before, n.history.forgottenUntil = nil, ended
		}
	})
}

// LastWrite returns what the snapshot has of authority.Node.LastWrite, or the zero value.
func (n *Node) LastWrite() view.Moment {
	n.mu.Lock()
	defer n.mu.Unlock()
	if h := &n.history; h.wroteIn != 0 {
		return view.Moment{Cluster: h.wroteIn, Age: since(h.wroteBy)}
	}
	return view.Moment{}
}

// answersFor returns for how long a member answers for an earlier process.
func (n *Node) answersFor() time.Duration { return max(n.cfg.MaxAge, apartFor) }

// current returns this process with the journals of its closed groups, and the earlier ones. Get
// the open groups first, or a group that closes meanwhile is missed.
func (n *Node) current(e epoch) (own *pb.Process, before []*pb.Process) {
	n.mu.Lock()
	defer n.mu.Unlock()
	h := &n.history
	own = &pb.Process{
		Self: h.self.encode(e), Born: e.wall(1), CompleteAfter: e.wall(h.completeAfter), ForgottenUntil: h.forgottenUntil,
	}
	for _, m := range h.met {
		own.Met = append(own.Met, m.encode(e))
	}
	for name, last := range h.closed {
		own.Logs = append(own.Logs, &pb.Log{Group: []byte(name), CompleteAfter: e.wall(last)})
	}
	return own, h.before
}

// processes returns what a snapshot has of this process and the earlier ones.
func (n *Node) processes() []*pb.Process {
	groups, e := n.allKeepers(), n.epoch()
	own, before := n.current(e)
	own.Self.Until = now()
	for _, k := range groups {
		own.Logs = append(own.Logs, pack(k.journalSince(own.Born, e)))
	}
	all, room := []*pb.Process{own}, maxBeforeBytes
	for _, p := range before {
		isTooOld := len(all) > 1 && since(p.Self.GetUntil()) > n.answersFor()
		if isTooOld || len(all) == maxBefore {
			own.ForgottenUntil = p.Self.GetUntil()
			break
		}
		all = append(all, within(p, &room))
	}
	return all
}

// within returns a process without the journals for which there is no room. These count as lost.
func within(p *pb.Process, room *int) *pb.Process {
	short := &pb.Process{Self: p.Self, Born: p.Born, Met: p.Met, CompleteAfter: p.CompleteAfter}
	for _, log := range p.Logs {
		if len(log.Packed) > *room {
			log = &pb.Log{Group: log.Group, CompleteAfter: p.Self.GetUntil()}
		}
		short.Logs = append(short.Logs, log)
		*room -= len(log.Packed)
	}
	return short
}

// lastSeen returns until when a process was in a view with an identity, or 0 if it never was.
func lastSeen(p *pb.Process, identity uint64) int64 {
	if i := slices.IndexFunc(p.Met, func(m *pb.Member) bool { return identityOf(m) == identity }); i >= 0 {
		return p.Met[i].Until
	}
	if identityOf(p.Self) == identity {
		return present
	}
	return 0
}

// setWriter says in the index of a file that one of the identities of a process has had its
// entries.
func setWriter(index *pb.Index, own *pb.Process, identity uint64) {
	self := &pb.Member{Id: own.Self.Id, Identity: identity, Name: own.Self.Name, Until: own.Self.Until}
	index.Processes = []*pb.Process{{Self: self, Born: own.Born, Met: own.Met}}
	index.Stopped = stopOf(own, identity, index.Stopped)
}

// stopOf returns Index.Stopped for entries that an identity has set aside at a time. The identity
// may have ended before.
func stopOf(own *pb.Process, identity uint64, setAside int64) int64 {
	return min(setAside, cmp.Or(lastSeen(own, identity), present))
}
