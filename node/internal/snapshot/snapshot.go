// Package snapshot returns entries to the cluster that were outside of it for a while: those that a
// member has saved when it left, and those without an origin that it has parked when it was
// excluded. One rule applies to both:
//
// The entries of an identity return if the write journals of all processes that have been members
// since are available, except for the keys in those journals.
//
//   - Each process remembers who has been in a view with it, and until when. A snapshot has that
//     list and the process's journals, so that the member's next processes can answer for it.
//   - The restoring member asks all members. Each names whom it has seen since it last saw the
//     identity. Consecutive views overlap, so the answers name all who may have ordered a write. If
//     one of these has crashed, nobody answers for it, and nothing is restored.
//   - Before it asks, the member announces in a view that it is restoring the group. So each write
//     is either in a journal, or reaches the member.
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
//   - A restore does not wait for a member that had left before the stop. If that one has founded a
//     cluster of its own meanwhile, and comes back only after the restore, the two clusters merge.
//     That holds even if it has restarted, because its snapshot says that it has written.
//
// These faults prevent a restore:
//
//   - A member has crashed or lost its snapshot: no member restores, unless RestoreWithout names
//     that one. A file counts as lost if it is truncated, of a later format or another cluster, or
//     if its time is in the future.
//   - A file is too old (see Config.MaxAge), or its entries did not fit on the disk: that member's
//     entries are lost, but its journal still serves the others.
//   - A group's section of a file is corrupt, or the group is not created before the file is too
//     old: that member's entries of the group are lost.
//   - A group's journal has overflowed since the stop, or a member has closed the group after
//     writes: that group is not restored. Nor is one that needs a journal beyond maxBefore or
//     maxBeforeBytes.
//   - A group's origin has changed: its loaded values are not restored.
//   - An excluded member may still run at the stop: groups with an origin are not saved.
//
// If such a fault hits a file with entries that no origin can replace, it stays: see unrestored.go.
//
//	snapshot.go    a process's start and end
//	dir.go         the files of the directory, and why a crash voids them
//	lock_dir.go    how other nodes are kept out of it
//	file.go        the format
//	save.go        what a member that leaves writes
//	spill.go       what a member evicts for the entries of one that leaves
//	park.go        what a member keeps when it is excluded
//	history.go     what a process remembers of members and writes
//	answer.go      which part of that matters to a restore
//	cover.go       whose journals a restore needs
//	restore.go     when a group is restored
//	await.go       which Gets wait for that
//	put.go         which entries it stores
//	distribute.go  how they reach their holders, even if those are full
//	origin.go      which values may be of another origin
//	unrestored.go  how long a restore may wait, and which files stay if it fails
//	status.go      what an operator is told of all that
package snapshot

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/rs/zerolog"

	"github.com/p2pcache/p2pcache/node/internal/authority"
	"github.com/p2pcache/p2pcache/node/internal/handoff"
	"github.com/p2pcache/p2pcache/node/internal/hlc"
	"github.com/p2pcache/p2pcache/node/internal/meter"
	"github.com/p2pcache/p2pcache/node/internal/peers"
	"github.com/p2pcache/p2pcache/node/internal/snapshot/internal/journal"
	"github.com/p2pcache/p2pcache/node/internal/snapshot/internal/pb"
	"github.com/p2pcache/p2pcache/node/internal/task"
	"github.com/p2pcache/p2pcache/node/internal/visibility"
)

// Config is what a Node needs of its member. The first fields are those of node.Config.
type Config struct {
	Dir, Cluster string

	// MaxAge is the age at which a file is too old. It applies to irreplaceable entries only if
	// LimitsAll is set.
	MaxAge    time.Duration
	LimitsAll bool

	// UncleanRecovery lets parked entries return to a new cluster without the journals of the dead.
	UncleanRecovery bool

	Process   uint64          // see view.ID
	Context   context.Context // ends when the member is closed
	Tasks     *task.Scope
	Logger    zerolog.Logger
	Clock     *hlc.Clock
	Peers     *peers.Set
	Authority *authority.Node
	Handoff   *handoff.Manager
}

// Node has the snapshots of one process. Even without a directory, it answers the questions of
// other members. Call Init before any other method. The methods may be called concurrently.
type Node struct {
	cfg  Config
	dir  dir
	born time.Time

	// drops counts the times that the member has had to drop its entries, because writes may have
	// missed it. It grows before the store is purged.
	drops atomic.Uint64

	// These are set by Open.
	sources  []*source
	restores map[string][]*restore // by the names of the groups
	unused   unused

	mu      sync.Mutex // guards following
	history history
	groups  map[string]*Keeper
	spills  []*spill
	without map[string]bool // the names of the members that no restore waits for
	saving  bool            // a Saver will release the directory
	closed  bool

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
	Claim   *authority.Claim
	Zones   *visibility.Zones

	IsIrreplaceable bool // the group has a program's entries, and no origin

	MaxKeyBytes, MaxValueBytes int // they may be lower than when the snapshot was saved
	Refusals                   *meter.Refusals

	// TTLOf returns the TTL for a key whose loaded value has none, or 0.
	TTLOf func(key string) time.Duration

	origin  atomic.Uint64 // the hash of the origin's ID; 0 matches any
	opened  time.Time
	journal atomic.Pointer[journal.Journal] // nil before Node.Add
	evicted evicted

	mu       sync.Mutex               // guards parked, and is held while restores is replaced
	parked   []*restore               // those that have stopped stay, for Saver.Commit
	restores atomic.Pointer[restores] // nil unless some are under way
	storing  chan struct{}            // full while one of them stores entries
	written  atomic.Pointer[writes]   // of that one, or nil
}

// Init prepares a Node.
func (n *Node) Init(cfg Config) {
	n.cfg = cfg
	n.dir = dir{path: cfg.Dir, log: cfg.Logger, sync: syncDir}
	n.groups = make(map[string]*Keeper)
	n.without = make(map[string]bool)
	n.born = time.Now()
	n.history = history{self: member{process: cfg.Process, until: present}, met: make(map[uint64]member), closed: make(map[string]int64)}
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

// source is a file whose sections wait to be restored, or parked entries.
type source struct {
	*reader
	parking
	node     *Node
	name     string
	file     *os.File    // nil for parked entries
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
	writer := &pb.Process{Self: p.Self, Born: p.Born, Met: p.Met}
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
	if !s.isParked() && s.unread.Add(-1) == 0 {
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
