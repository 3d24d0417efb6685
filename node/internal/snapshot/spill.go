package snapshot

import (
	"context"
	"errors"
	"slices"
	"sync"

	"github.com/p2pcache/p2pcache/lru"
	"github.com/p2pcache/p2pcache/node/internal/snapshot/internal/pb"
)

// A member that leaves does not know whether the others will stop too. So it hands off its
// entries, even if the others must evict theirs for them. They spill what they evict into a file.
// That is a snapshot of these entries, as of when it was begun. If a member joins, the cluster is
// not being stopped, and the file is removed.

// evicted collects what a group evicts while it stores the entries of a member that leaves.
type evicted struct {
	mu       sync.Mutex // guards following; taken after the store's locks
	watchers int
	entries  []evictedEntry

	writing sync.Mutex // guards spill, and is held during its I/O
	spill   *spill
}

type evictedEntry struct {
	key string
	*entry
}

// spill is a file with evicted entries of one group.
type spill struct {
	node  *Node
	began int64
	stop  context.CancelFunc // ends the wait for its expiry

	mu      sync.Mutex // guards following
	file    *syncingFile
	w       *writer // nil after the end
	section *pb.Section
}

// Receive calls store, which stores an entry with a hash that another member hands off. If that
// member may be leaving, it spills what the group evicts meanwhile.
func (g *Group) Receive(hash uint64, store func()) {
	n, e := g.Node, &g.evicted
	if n.cfg.Dir == "" || !g.mayBeFromLeaver(hash) {
		store()
		return
	}
	e.mu.Lock()
	e.watchers++
	if e.watchers == 1 {
		g.Store.OnEvict(g.noteEvicted)
	}
	e.mu.Unlock()
	store()
	e.mu.Lock()
	e.watchers--
	if e.watchers == 0 {
		g.Store.OnEvict(nil)
	}
	entries := e.entries
	e.entries = nil
	e.mu.Unlock()
	if len(entries) > 0 {
		n.spill(g, entries) // before the reply, so that the sender waits for a slow disk
	}
}

func (g *Group) mayBeFromLeaver(hash uint64) bool {
	v := g.Store.Members.View()
	return len(v.Leaving()) > 0 || !v.Holds(hash, g.Store.Replicas)
}

func (g *Group) noteEvicted(key string, e lru.Entry) {
	if !isOwnValue(&e) || g.mayBeOfFormerOrigin(&e) {
		return
	}
	g.evicted.mu.Lock()
	defer g.evicted.mu.Unlock()
	if g.evicted.watchers > 0 {
		g.evicted.entries = append(g.evicted.entries, evictedEntry{key, &entry{e.Value, e.Version, g.Store.Expiry.LifeOf(&e)}})
	}
}

// spillShare: a spill takes entries for one part in spillShare of MaxAge. Later ones would be too
// old to be restored soon after they were written.
const spillShare = 4

// spill writes entries that were evicted a moment ago.
func (n *Node) spill(g *Group, entries []evictedEntry) {
	entries = slices.DeleteFunc(entries, func(e evictedEntry) bool {
		return g.Store.IsHidden(e.key, e.version) || g.Store.Standing.IsLongOffRing()
	})
	e := &g.evicted
	e.writing.Lock()
	defer e.writing.Unlock()
	if s := e.spill; s == nil || since(s.began) > n.cfg.MaxAge/spillShare || s.section.Origin != g.origin.Load() || !s.add(entries) {
		e.spill = n.newSpill(g)
		e.spill.add(entries)
	}
}

// newSpill begins a spill. If the file cannot be made, the spill drops all that it gets.
func (n *Node) newSpill(g *Group) *spill {
	ctx, cancel := context.WithTimeout(n.cfg.Context, n.cfg.MaxAge)
	s := &spill{node: n, began: now(), stop: cancel}
	s.file, s.w = n.dir.newFile()
	s.section = g.newSection(s.w)
	n.mu.Lock()
	n.spills = append(n.spills, s)
	n.mu.Unlock()
	n.cfg.Tasks.Go(func() {
		<-ctx.Done()
		if n.cfg.Context.Err() == nil { // else Commit may need it
			s.discard()
			n.mu.Lock()
			defer n.mu.Unlock()
			n.spills = slices.DeleteFunc(n.spills, func(other *spill) bool { return other == s })
		}
	})
	n.cfg.Logger.Info().Str("group", g.Name).
		Msg("no room for all entries of a member that leaves: keeping the evicted ones on disk, in case that all members stop")
	return s
}

// add writes entries, and returns false if the spill has ended.
func (s *spill) add(entries []evictedEntry) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.w == nil {
		return false
	}
	for _, e := range entries {
		s.section.Entries++
		if s.w.err == nil {
			e.life, _ = e.life.Aged(-since(s.began))
			s.w.add(e.key, e.entry)
		}
	}
	return true
}

// end completes the file with an index, and reports whether it can be restored.
func (s *spill) end(index *pb.Index) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	w := s.w
	s.w = nil
	if w == nil {
		return false
	}
	err := w.err
	if s.file != nil {
		s.section.End = w.endBlock(nil)
		index.Stopped, index.Saved, index.Spilled, index.Sections = s.began, s.began, true, []*pb.Section{s.section}
		if err = errors.Join(w.end(index), s.file.close()); err != nil {
			s.node.dir.remove(s.file.name) // the snapshot's index needs the room
		}
	}
	if err != nil {
		s.warn(err)
	}
	return err == nil
}

func (s *spill) warn(err error) {
	s.node.cfg.Logger.Warn().Err(err).Bytes("group", s.section.Group).Int64("entries", s.section.Entries).
		Msg("cannot save the entries that were evicted for those of other members")
}

// drop discards a spill because the disk has failed.
func (s *spill) drop(err error) {
	s.discard()
	s.warn(err)
}

// discard removes the file, unless the spill has ended.
func (s *spill) discard() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.w != nil && s.file != nil {
		s.file.abandon()
		s.node.dir.remove(s.file.name)
	}
	s.w = nil
}

// takeSpills returns the spills. The caller must end or discard them.
func (n *Node) takeSpills() []*spill {
	n.mu.Lock()
	defer n.mu.Unlock()
	spills := n.spills
	n.spills = nil
	return spills
}
