package snapshot

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/p2pcache/p2pcache/lru"
	"github.com/p2pcache/p2pcache/node/internal/handoff"
	"github.com/p2pcache/p2pcache/node/internal/snapshot/internal/pb"
)

// Saver writes the snapshot of a member that leaves. A nil Saver does nothing.
type Saver struct {
	node  *Node
	index *pb.Index
	file  *syncingFile
	w     *writer
	left  int64 // entries for which there was no time
	took  time.Duration

	// These count irreplaceable entries.
	written, unwritten int64 // of the file
	unspilled          int64 // of the spills and the parked entries that were not written

	spillErr error // why the last of those has failed
}

// BeginLeave must be called before the member announces that it leaves. It returns nil if there is
// no directory. Otherwise the caller must call Commit.
func (n *Node) BeginLeave() *Saver {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.saving = n.cfg.Dir != "" && !n.closed
	if !n.saving {
		return nil
	}
	return &Saver{node: n, index: &pb.Index{Cluster: []byte(n.cfg.Cluster), Stopped: now()}}
}

// Save writes the entries that were not handed off, the hottest of each group first. It stops at
// the deadline of ctx, and gives each group its share of the time. Further calls do nothing.
func (s *Saver) Save(ctx context.Context) {
	if s == nil || s.index.Saved != 0 {
		return
	}
	s.index.Saved = now()
	s.saveGroups(ctx)
	if s.w.err != nil && s.dropSpills(s.w.err) {
		s.saveGroups(ctx)
	}
	s.took = since(s.index.Saved)
}

// beginFile begins the file, in place of one that has failed.
func (s *Saver) beginFile() {
	if s.file != nil {
		s.file.abandon()
		s.node.dir.remove(s.file.name)
	}
	s.index.Sections, s.index.Kept, s.left = nil, nil, 0
	s.written, s.unwritten = 0, 0
	s.file, s.w = s.node.dir.newFile()
}

// dropSpills makes room on the disk after an error, and reports whether there were spills.
func (s *Saver) dropSpills(cause error) bool {
	spills := s.node.takeSpills()
	for _, spill := range spills {
		spill.drop(cause)
		s.noteFailed(spill, cause)
	}
	return len(spills) > 0
}

// noteFailed counts the entries of a spill that has ended with an error.
func (s *Saver) noteFailed(spill *spill, err error) {
	if spill.isIrreplaceable {
		s.unspilled += spill.section.Entries
		s.spillErr = err
	}
}

func (s *Saver) saveGroups(ctx context.Context) {
	s.beginFile() // after an error, the loop still counts what is lost
	groups, left := s.node.allKeepers(), float64(1)
	for _, k := range groups {
		left += float64(k.Store.Raw.Bytes())
	}
	for _, k := range groups {
		end, _ := ctx.Deadline()
		bytes := float64(k.Store.Raw.Bytes())
		share, cancel := context.WithTimeout(ctx, time.Duration(float64(time.Until(end))*min(1, minShare+bytes/max(left, 1))))
		s.index.Sections, left = append(s.index.Sections, s.saveGroup(share, k)), left-bytes
		cancel()
	}
}

// minShare is the part of the time that a group gets even if it is small.
const minShare = 0.1

func (s *Saver) saveGroup(ctx context.Context, k *Keeper) *pb.Section {
	section, unseen, outdated := k.newSection(s.w), int64(k.Store.Raw.Len()), 0
	if k.mayMissInvalidations() {
		s.node.cfg.Logger.Warn().Str("group", k.Name).Strs("members", s.node.cfg.Authority.Silent()).
			Msg("excluded members may still run and accept invalidations; leaving the group's entries out of the snapshot; " +
				"if a member is dead, run p2pcache members forget NAME before a stop")
		section.End = s.w.endBlock(nil)
		return section
	}
	var left int64
	for key, e := range k.Store.Raw.All() {
		blockEnded := false
		unseen--
		switch {
		case !isOwnValue(&e):
		case k.mayBeOfOtherOrigin(&e):
			outdated++
		case k.Store.MaySave(key, e.Version):
			section.Entries++
			blockEnded = s.w.add(key, k.entryOf(&e, s.index.Saved))
		}
		if blockEnded && (ctx.Err() != nil || s.w.err != nil) {
			left += max(unseen, 0)
			break
		}
	}
	section.End = s.w.endBlock(nil)
	s.left += left
	if k.IsIrreplaceable {
		s.written += section.Entries
		s.unwritten += left
	}
	k.spillEvicted()
	if outdated > 0 {
		s.node.cfg.Logger.Warn().Str("group", k.Name).Int("entries", outdated).Msg("another member has a different origin for the group; leaving loaded values out of the snapshot")
	}
	return section
}

// mayMissInvalidations reports whether the group has an origin, and a restore could undo a write:
//
//  1. A is cut off, and excluded. The others stop, and save their entries.
//  2. The network heals. A sees that they have exited, and founds a cluster.
//  3. A acknowledges an invalidation, and crashes.
//  4. The others start. Nobody is left to tell them of the invalidation.
//
// Entries without an origin are saved, because they would also outlast a merge with A.
func (k *Keeper) mayMissInvalidations() bool {
	return k.Store.HasOrigin && len(k.Node.cfg.Authority.Silent()) > 0
}

// newSection returns the section for the entries that w writes next.
func (k *Keeper) newSection(w *writer) *pb.Section {
	return &pb.Section{
		Group: []byte(k.Name), Begin: w.offset,
		MaxBytes: k.Store.Raw.MaxBytes(), Origin: k.origin.Load(),
	}
}

func isOwnValue(e *lru.Entry) bool { return e.Kind == lru.Owned && !e.Absent }

// entryOf returns an entry that was just read from the store, for a file that was begun at a time.
func (k *Keeper) entryOf(e *lru.Entry, saved int64) *entry {
	life := k.Store.Expiry.LifeOf(e)
	if life.Expires { // saves the others a reading of the clock
		life, _ = life.Aged(-since(saved))
	}
	return &entry{e.Value, e.Version, life}
}

// Commit adds the journal, puts the file in place, and gives up the directory. The member must be
// closed, so that the journal has all of its writes. If Save was not called, there is no snapshot.
// Commit fails with handoff.ErrLost if the snapshot lacks irreplaceable entries.
func (s *Saver) Commit() error {
	if s == nil {
		return nil
	}
	n, began := s.node, time.Now()
	if s.index.Saved == 0 {
		n.release(nil)
		return nil
	}
	entries, err := s.commit(true)
	if err != nil {
		lost := s.written + s.unwritten + n.unfinishedEntries()
		s.commitJournalOnly(err)
		return lossError(lost+s.unspilled, err)
	}
	n.release(s.index.Kept)
	n.cfg.Logger.Info().Str("file", n.dir.join(FileName)).Int64("entries", entries.saved).Int64("bytes", s.w.offset).
		Int64("unrestored", entries.unrestored).Int64("spilled", entries.spilled).Dur("took_ms", s.took+time.Since(began)).Msg("saved a snapshot")
	if s.left > 0 {
		n.cfg.Logger.Warn().Int64("entries", s.left).Msg("ran out of time to save the snapshot, so the least used entries were left out; raise the drain timeout")
	}
	return errors.Join(lossError(s.unwritten, errNoTime), lossError(s.unspilled, s.spillErr))
}

var errNoTime = errors.New("ran out of time; raise the drain timeout")

// lossError returns the error for irreplaceable entries that were not saved, or nil for none.
func lossError(entries int64, cause error) error {
	if entries == 0 {
		return nil
	}
	return fmt.Errorf("%w: cannot save up to %d of them in the snapshot: %w", handoff.ErrLost, entries, cause)
}

// commitJournalOnly is Commit after an error. The other members need only the journal for their
// snapshots.
func (s *Saver) commitJournalOnly(cause error) {
	n, says := s.node, "cannot save entries in the snapshot; this member will restart with an empty cache"
	s.dropSpills(cause)
	n.keepUnfinished(nil)
	n.dir.removeOthers(nil)
	s.beginFile()
	if _, err := s.commit(false); err != nil {
		says = "cannot save the snapshot; this member and any that stop at the same time will restart with an empty cache"
	}
	n.release(nil)
	n.cfg.Logger.Error().Err(cause).Str("file", n.dir.join(FileName)).Msg(says)
}

// counts says how many entries a snapshot has.
type counts struct{ saved, unrestored, spilled int64 }

func (s *Saver) commit(keepsOthers bool) (entries counts, err error) {
	n := s.node
	if s.w.err != nil {
		return entries, s.w.err
	}
	s.index.Version = n.cfg.Clock.NowWrite()
	wrote := n.cfg.Authority.LastWrite()
	s.index.WroteIn, s.index.WroteBy = wrote.Cluster, uint64(now()-int64(wrote.Age))
	s.index.Processes = n.processes()
	own := s.index.Processes[0]
	s.index.Stopped = stopOf(own, own.Self.Identity, s.index.Stopped)
	for _, section := range s.index.Sections {
		entries.saved += section.Entries
	}
	if keepsOthers {
		entries.unrestored, entries.spilled = s.keepUnrestored()+s.keepParked(), s.keepSpills()
	}
	if err := errors.Join(s.w.end(s.index), s.file.close()); err != nil {
		return entries, err
	}
	return entries, n.dir.rename(s.file.name, FileName)
}

// keepUnrestored adds the sections to the snapshot that this process has neither restored nor
// dropped. It returns the number of their entries.
func (s *Saver) keepUnrestored() (entries int64) {
	for _, source := range s.node.sources {
		kept := &pb.Kept{Name: []byte(source.name)}
		for _, r := range source.restores {
			if r.section.Entries > 0 && !r.finished.Load() {
				kept.Groups, entries = append(kept.Groups, r.section.Group), entries+r.section.Entries
			}
		}
		if len(kept.Groups) > 0 {
			s.index.Kept = append(s.index.Kept, kept)
		}
	}
	return entries
}

// keepSpills adds the spills to the snapshot, and returns the number of their entries.
func (s *Saver) keepSpills() (entries int64) {
	own := s.index.Processes[0]
	for _, spill := range s.node.takeSpills() {
		index := &pb.Index{Cluster: s.index.Cluster, Version: s.index.Version, Stopped: spill.began, WroteIn: s.index.WroteIn}
		setWriter(index, own, spill.identity)
		isComplete, err := spill.end(index)
		if err != nil {
			s.noteFailed(spill, err)
		}
		if isComplete {
			s.index.Kept = append(s.index.Kept, &pb.Kept{Name: []byte(spill.file.name), Groups: [][]byte{spill.section.Group}})
			entries += spill.section.Entries
		}
	}
	return entries
}
