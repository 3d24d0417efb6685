// Package snapshot saves what a member holds when it leaves, and restores it in the next process.
//
// An entry may be restored only if its key was not written since. Any process that has run since
// may have ordered such a write. So the entries stay on disk until the member has the journals of
// all of them:
//
//   - Each process remembers whom it has met. A snapshot has that list and the process's journal.
//   - The next processes of the member answer for it, from the snapshot.
//   - A member needs an answer for each process on its own list, and for each one that those have
//     met since. If one has crashed, nobody answers for it, and nothing is restored.
//   - An answer has the writes since the stop, or since the asker began to miss them if that was
//     earlier, as in a partition.
//
// From the answers on, writes reach the member as usual. So it stores the entries like those that
// another member hands off.
//
// A process that none of them has met was like the other side of a partition. Its writes are
// applied once its member is back: see past.go. So are the last writes of a process that has
// stopped behind a partition, if no restore waits for it: see parted.go.
//
// These rules make the order of stops and starts irrelevant:
//
//   - A process renames its snapshot before it serves, and only an orderly stop writes a new one.
//     So there is none after a crash. A file gets its name only when it is complete and on the
//     disk.
//   - A member that leaves cannot know that the others will stop too, so it hands off everything.
//     What they evict for that goes into a file, which becomes a part of their snapshot.
//   - A file has a hash of each group's origin. Entries move, so a member saves no loaded values
//     while a peer has another origin.
//   - Between processes that have never met, the higher version wins. So their clocks matter.
//
// These faults prevent a restore:
//
//   - A member has crashed or lost its snapshot: no member restores, unless RestoreWithout names
//     that one. A file counts as lost if it is truncated, of a later format or another cluster, or
//     if its time is in the future.
//   - A member has vanished in the hour before the stop, and does not return with its snapshot: the
//     same, unless its port refused connections, or an operator had it forgotten. Members that
//     have started since do not wait for it. But they pass on the writes that it has missed when
//     they leave, so those count as written since the stop, and may overflow a journal.
//   - A file is too old (see Config.MaxAge), or its entries did not fit on the disk: that member's
//     entries are lost, but its journal still serves the others.
//   - A group's section of a file is corrupt, or the group is not created before the file is too
//     old: that member's entries of the group are lost.
//   - A group's journal has overflowed since the stop, or a member has closed the group after
//     writes: that group is not restored. Nor is one that needs a journal beyond maxBefore or
//     maxBeforeBytes.
//   - A group's origin has changed: its loaded values are not restored.
//
// If such a fault hits entries that no origin can replace, their file stays: see unrestored.go.
//
// A restore does not wait for a member that had left before the stop. What that one has saved is
// missing until it returns.
//
// Package tenure/missed solves a similar problem, but the two share only the live journal. Its gaps
// are between running processes, which answer for themselves and measure ages by their own clocks.
// Here, all of them may have ended: a successor answers from a file, times must survive a restart,
// and no missing journal can be vouched for, because nobody has run throughout. Stored files also
// fix the format. Only the last step is shared: tenure.Claim.Spread applies what past.go finds.
//
// A snapshot is one or more files, and each of them is restored by these rules.
//
//	snapshot.go    a process's start and end
//	dir.go         the files of the directory, and why a crash voids them
//	lock_dir.go    how other nodes are kept out of it
//	file.go        the format
//	save.go        what a member that leaves writes
//	spill.go       what a member evicts for the entries of one that leaves
//	history.go     what a process answers
//	past.go        the writes of processes that a cluster has never met
//	parted.go      the writes of processes that have stopped behind a partition
//	origin.go      which values may be of another origin
//	unrestored.go  how long a restore may wait, and which files stay if it fails
//	restore.go     when a group is restored, and which Gets wait for that
//	cover.go       whose journals a restore needs
//	put.go         which entries it stores
//	distribute.go  how they reach their holders, even if those are full
//	status.go      what an operator is told of all that
package snapshot

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/rs/zerolog"

	"github.com/p2pcache/p2pcache/node/internal/handoff"
	"github.com/p2pcache/p2pcache/node/internal/hlc"
	"github.com/p2pcache/p2pcache/node/internal/meter"
	"github.com/p2pcache/p2pcache/node/internal/peers"
	"github.com/p2pcache/p2pcache/node/internal/snapshot/internal/pb"
	"github.com/p2pcache/p2pcache/node/internal/task"
	"github.com/p2pcache/p2pcache/node/internal/tenure"
	"github.com/p2pcache/p2pcache/node/internal/visibility"
)

// Config is what a Node needs of its member. The first fields are those of node.Config.
type Config struct {
	Dir, Cluster string

	// MaxAge is the age at which a file is too old. It applies to irreplaceable entries only if
	// LimitsAll is set.
	MaxAge    time.Duration
	LimitsAll bool

	Context context.Context // ends when the member is closed
	Tasks   *task.Scope
	Logger  zerolog.Logger
	Clock   *hlc.Clock
	Peers   *peers.Set
	Tenure  *tenure.Node
	Handoff *handoff.Manager
}

// Node has the snapshots of one process. Even without a directory, it answers the questions of
// other members. Call Init before any other method. The methods may be called concurrently.
type Node struct {
	cfg Config
	dir dir

	// These are set by Open.
	sources  []*source
	restores map[string][]*restore // by the names of the groups
	unused   unused

	mu       sync.Mutex // guards following
	history  history
	meetings meetings
	groups   map[string]*Keeper
	spills   []*spill
	without  map[string]bool // the names of the members that no restore waits for
	saving   bool            // a Saver will release the directory
	closed   bool

	watchesLeavers bool      // the task of noteLeaversLocked is running
	sawLeaver      time.Time // when the view last had a member that leaves
}

// Keeper saves and restores the entries of one cache group. Set the exported fields before the
// first use.
type Keeper struct {
	Node    *Node
	Name    string
	Context context.Context // ends when the group is closed
	Store   *visibility.Store
	Handoff *handoff.Rebalancer
	Tenure  *tenure.Claim
	Zones   *visibility.Zones
	Dropped *task.Moment // when entries were last dropped because a journal was missing

	IsIrreplaceable bool // the group has a program's entries, and no origin

	MaxKeyBytes, MaxValueBytes int // they may be lower than when the snapshot was saved
	Refusals                   *meter.Refusals

	// TTLOf returns the TTL for a key whose loaded value has none, or 0.
	TTLOf func(key string) time.Duration

	origin   atomic.Uint64            // the hash of the origin's ID; 0 matches any
	saved    atomic.Int64             // see SavedByCluster
	restores atomic.Pointer[restores] // nil unless some are under way
	evicted  evicted
}

// Init prepares a Node.
func (n *Node) Init(cfg Config) {
	n.cfg = cfg
	n.dir = dir{path: cfg.Dir, log: cfg.Logger, sync: syncDir}
	n.groups = make(map[string]*Keeper)
	n.without = make(map[string]bool)
	n.history = history{
		self: &pb.Member{Id: rand.Uint64(), Until: present}, born: now(), bornVersion: cfg.Clock.Now(), met: make(map[uint64]*pb.Member),
	}
	n.meetings = meetings{
		past: newPast(now()), own: make(map[uint64]int64), pending: make(map[uint64]arrival), again: make(map[uint64]bool), asks: cfg.Dir != "",
		delivered: make(map[uint64]int64),
	}
}

// now returns the wall clock, because only that is comparable between two processes.
func now() int64 { return time.Now().UnixNano() }

func since(t int64) time.Duration { return time.Duration(now() - t) }

// Open locks the directory, and marks its snapshot as in use. It must be called before the member
// serves. A snapshot with wrong content costs a line in the log.
//
// Open fails with ErrInUse, or if the system refuses to write to the directory, or to read or
// rename the snapshot. The files then stay as they are. The member must not serve, because a later
// process would restore them without knowing its writes.
func (n *Node) Open(name string) error {
	if n.cfg.Dir == "" {
		return nil
	}
	if err := n.dir.lock(); err != nil {
		return err
	}
	if err := n.dir.checkWritable(); err != nil {
		n.dir.unlock() // so that Close removes nothing
		return fmt.Errorf("cannot write to the snapshot directory %s: %w; "+
			"check that its volume is mounted, and that this user may write there", n.cfg.Dir, err)
	}
	claimed, err := n.dir.claim()
	if err != nil {
		n.dir.unlock()
		return fmt.Errorf("cannot open the snapshot: %w; give this user access to the file and "+
			"its directory, or delete the file to start with an empty cache", err)
	}
	if claimed == "" {
		n.startCold()
		return nil
	}
	err = n.open(claimed, name)
	if err != nil {
		n.cfg.Logger.Warn().Err(err).Str("file", n.dir.join(FileName)).Msg("cannot use the snapshot; starting with an empty cache")
	}
	if err != nil && !errors.Is(err, errTooOld) { // the groups of an old file are known
		n.unused.whole = droppedFor(err, 0)
	}
	var used []string
	for _, s := range n.sources {
		used = append(used, s.name)
		n.cfg.Tasks.Go(s.expire)
	}
	n.giveUpOthers(used)
	return nil
}

// startCold is Open for a directory without a snapshot.
func (n *Node) startCold() {
	n.cfg.Logger.Info().Str("file", n.dir.join(FileName)).Msg("no snapshot found; starting with an empty cache")
	if n.giveUpOthers(nil) > 0 {
		n.unused.whole = droppedFor(errCrashed, 0)
	}
}

// open prepares the restores of the snapshot in a file, for the member with a name.
func (n *Node) open(file, name string) error {
	s, err := n.openSource(file)
	if err != nil {
		return err
	}
	n.inherit(s.index) // even if the entries are too old: other members may need the journals
	n.restores = make(map[string][]*restore)
	if err := n.add(s, func(*pb.Section) bool { return true }); err != nil {
		for _, kept := range s.index.Kept { // they are older
			n.unused.addKept(kept.Groups, err)
		}
		return err
	}
	if was := string(s.writer.Self.GetName()); was != name {
		n.cfg.Logger.Warn().Str("saved_by", was).Str("dir", n.cfg.Dir).
			Msg("the snapshot was saved by a member with a different name; assuming that this member replaces it")
	}
	for _, kept := range s.index.Kept {
		s, err := n.openSource(string(kept.Name))
		if err == nil {
			err = n.add(s, func(section *pb.Section) bool {
				return slices.ContainsFunc(kept.Groups, func(group []byte) bool { return string(group) == string(section.Group) })
			})
		} else {
			n.unused.addKept(kept.Groups, err)
		}
		if err != nil {
			n.cfg.Logger.Warn().Err(err).Str("file", n.dir.join(string(kept.Name))).Msg("cannot use one of the snapshot's files; skipping its entries")
		}
	}
	return nil
}

// source is a file whose sections wait to be restored.
type source struct {
	*reader
	node     *Node
	name     string
	file     *os.File
	writer   *pb.Process // without its journals
	restores []*restore
	unread   atomic.Int64 // restores that still need the file
}

// maxStepBack is by how much a clock may have been set back since a snapshot was saved.
const maxStepBack = time.Second

// openSource reads the index of a file. Its entries are checked when their group is made.
func (n *Node) openSource(name string) (*source, error) {
	file, size, err := n.dir.open(name)
	if err != nil {
		return nil, err
	}
	r, err := newReader(file, size)
	switch {
	case err != nil:
	case string(r.index.Cluster) != n.cfg.Cluster:
		err = fmt.Errorf("the snapshot belongs to a different cluster, %q", r.index.Cluster)
	case since(r.index.Saved) < -maxStepBack || !n.cfg.Clock.Observe(r.index.Version):
		err = errors.New("the snapshot's timestamp is in the future; check the system clock")
	}
	if err != nil {
		file.Close()
		return nil, err
	}
	p := r.index.Processes[0]
	writer := &pb.Process{Self: p.Self, Born: p.Born, Met: p.Met, Synced: p.Synced, CompleteAfter: p.CompleteAfter}
	return &source{reader: r, node: n, name: name, file: file, writer: writer}, nil
}

// add prepares the restores of some sections of a file, unless that is too old.
func (n *Node) add(s *source, wanted func(*pb.Section) bool) error {
	s.index.Processes = nil // their journals may be large
	if err := n.checkAge(s.index); err != nil && n.cfg.LimitsAll {
		s.file.Close()
		for _, section := range s.index.Sections {
			if wanted(section) && section.Entries > 0 {
				n.unused.add(section.Group, section.Entries, err)
			}
		}
		return err
	}
	for _, section := range s.index.Sections {
		if wanted(section) {
			r := newRestore(s, section)
			s.restores = append(s.restores, r)
			n.restores[string(section.Group)] = append(n.restores[string(section.Group)], r)
		}
	}
	s.unread.Store(int64(len(s.restores)))
	if len(s.restores) == 0 {
		s.file.Close()
	} else {
		n.sources = append(n.sources, s)
	}
	return nil
}

// expire gives up the sections whose groups were not made in time.
func (s *source) expire() {
	if !task.Sleep(s.node.cfg.Context, time.Until(s.deadline(true))) {
		return
	}
	for _, r := range s.restores {
		if r.begun.CompareAndSwap(false, true) {
			r.show(Dropped, errLateMade.Error())
			r.keepFile()
			r.finish()
		}
	}
}

// doneReading removes a file after its last use.
func (s *source) doneReading() {
	if s.unread.Add(-1) == 0 {
		s.file.Close()
		s.node.dir.remove(s.name)
	}
}

// Close gives up the directory, unless a Saver is still to do so. The member must be closed.
func (n *Node) Close() {
	n.mu.Lock()
	saving := n.saving
	n.closed = true
	n.mu.Unlock()
	if !saving {
		n.release(nil)
	}
}

// release closes all files, removes those in use but for some, and unlocks the directory.
func (n *Node) release(kept []*pb.Kept) {
	n.keepUnfinished(kept)
	for _, s := range n.sources {
		s.file.Close()
	}
	for _, s := range n.takeSpills() {
		s.discard()
	}
	var names []string
	for _, k := range kept {
		names = append(names, string(k.Name))
	}
	n.dir.removeOthers(names)
	n.dir.unlock()
}
