package snapshot

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/p2pcache/p2pcache/lru"
	"github.com/p2pcache/p2pcache/node/internal/peers"
	"github.com/p2pcache/p2pcache/node/internal/snapshot/internal/pb"
	"github.com/p2pcache/p2pcache/node/internal/task"
)

// A member that leaves does not know whether the others will stop too. So it hands off its
// entries, even if the others must evict theirs for them. They spill what they evict into a file.
// That is a snapshot of these entries, as of when it was begun. If a member joins, the cluster is
// not being stopped, and the file is removed.

// spillEvery is how often a member writes what it has evicted while another one leaves.
const spillEvery = 100 * time.Millisecond

// evicted collects what a group evicts while another member leaves.
type evicted struct {
	mu       sync.Mutex // guards following; taken after the store's locks
	watchers int
	entries  []evictedEntry
	bytes    int64 // of entries

	writing sync.Mutex // guards spill, and is held during its I/O
	spill   *spill
}

type evictedEntry struct {
	key      string
	at       int64 // when it was evicted; its life counts from then
	identity uint64
	*entry
}

// spill is a file with evicted entries of one group.
type spill struct {
	node            *Node
	began           int64
	identity        uint64             // that has evicted the entries
	isIrreplaceable bool               // see Keeper.IsIrreplaceable
	stop            context.CancelFunc // ends the wait for its expiry

	mu      sync.Mutex // guards following
	file    *syncingFile
	w       *writer // nil after the end
	section *pb.Section
}

// lingerTerms is how long evictions are still spilled after the last member has left.
const lingerTerms = 2

// noteLeaversLocked spills all evictions while the view has a member that leaves, and shortly
// afterwards. Its tombstones need room too, and not only its entries.
func (n *Node) noteLeaversLocked(v *peers.View) {
	if n.cfg.Dir == "" || !hasLeaver(v) {
		return
	}
	n.sawLeaver = time.Now()
	if n.watchesLeavers {
		return
	}
	groups := slices.Collect(maps.Values(n.groups))
	for _, k := range groups {
		k.watchEvictions()
	}
	n.watchesLeavers = true
	n.cfg.Tasks.Go(func() {
		for task.Sleep(n.cfg.Context, spillEvery) && n.hasLeavers() {
			for _, k := range groups {
				k.spillEvicted()
			}
		}
		for _, k := range groups {
			k.unwatchEvictions()
		}
	})
}

// hasLeavers reports whether the task of noteLeaversLocked must continue.
func (n *Node) hasLeavers() bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	if hasLeaver(n.cfg.Peers.View()) {
		n.sawLeaver = time.Now()
	}
	n.watchesLeavers = time.Since(n.sawLeaver) < lingerTerms*n.cfg.Authority.Term()
	return n.watchesLeavers
}

func hasLeaver(v *peers.View) bool {
	return slices.ContainsFunc(v.Others, func(p *peers.Peer) bool { return p.Draining })
}

// Receive calls store, which stores an entry that another member hands off. If that member may be
// leaving, it spills what the group evicts meanwhile.
func (k *Keeper) Receive(store func()) {
	v := k.Store.Members.View()
	if v.HasRestoringMember() {
		k.preferOwned()
	}
	if k.Node.cfg.Dir == "" || !hasLeaver(v) {
		store()
		return
	}
	k.watchEvictions()
	store()
	k.unwatchEvictions() // before the reply, so that the sender waits for a slow disk
}

func (k *Keeper) watchEvictions() {
	e := &k.evicted
	e.mu.Lock()
	defer e.mu.Unlock()
	e.watchers++
	if e.watchers == 1 {
		k.Store.Raw.OnEvict(k.noteEvicted)
	}
}

// unwatchEvictions undoes a call of watchEvictions, and spills what was evicted.
func (k *Keeper) unwatchEvictions() {
	e := &k.evicted
	e.mu.Lock()
	e.watchers--
	if e.watchers == 0 {
		k.Store.Raw.OnEvict(nil)
	}
	e.mu.Unlock()
	k.spillEvicted()
}

func (k *Keeper) noteEvicted(key string, held lru.Entry) {
	v := k.Store.Members.View()
	mayBeStale := k.mayBeOfOtherOrigin(&held) || k.mayMissInvalidations() || !k.Node.cfg.Authority.IsClean(v)
	if !isOwnValue(&held) || mayBeStale {
		return
	}
	e := &k.evicted
	e.mu.Lock()
	defer e.mu.Unlock()
	// Loads and writes do not wait for a slow disk, so what they evict needs a bound.
	if e.watchers > 0 && e.bytes < k.Store.Raw.MaxBytes()/2 {
		saved := &entry{held.Value, held.Version, k.Store.Expiry.LifeOf(&held)}
		e.entries = append(e.entries, evictedEntry{key: key, at: now(), identity: v.ID, entry: saved})
		e.bytes += int64(len(key) + len(held.Value))
	}
}

// spillEvicted writes the entries that were collected.
func (k *Keeper) spillEvicted() {
	e := &k.evicted
	e.mu.Lock()
	entries := e.entries
	e.entries = nil
	e.bytes = 0
	e.mu.Unlock()
	if len(entries) > 0 {
		k.Node.spill(k, entries)
	}
}

// spillShare: a spill takes entries for one part in spillShare of MaxAge. Later ones would be too
// old to be restored soon after they were written.
const spillShare = 4

// spill writes entries that were evicted a moment ago.
func (n *Node) spill(k *Keeper, entries []evictedEntry) {
	identity := n.cfg.Authority.ID()
	began := entries[0].at // the restore needs the writes from then on
	entries = slices.DeleteFunc(entries, func(e evictedEntry) bool {
		return e.identity != identity || !k.Store.MaySave(e.key, e.version)
	})
	e := &k.evicted
	e.writing.Lock()
	defer e.writing.Unlock()
	s := e.spill
	isCurrent := s != nil && s.identity == identity && since(s.began) <= n.cfg.MaxAge/spillShare && s.section.Origin == k.origin.Load()
	if !isCurrent || !s.add(entries) {
		e.spill = n.newSpill(k, identity, began)
		e.spill.add(entries)
	}
}

// newSpill begins a spill. If the file cannot be made, the spill drops all that it gets.
func (n *Node) newSpill(k *Keeper, identity uint64, began int64) *spill {
	ctx, cancel := context.WithTimeout(n.cfg.Context, n.cfg.MaxAge)
	s := &spill{node: n, began: began, identity: identity, isIrreplaceable: k.IsIrreplaceable, stop: cancel}
	s.file, s.w = n.dir.newFile()
	s.section = k.newSection(s.w)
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
	n.cfg.Logger.Info().Str("group", k.Name).
		Msg("not enough memory for all entries from a departing member; saving evicted entries to disk in case the whole cluster is stopping")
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
		life, lives := e.life.Aged(time.Duration(s.began - e.at))
		if !lives {
			continue
		}
		e.life = life
		s.section.Entries++
		if s.w.err == nil {
			s.w.add(e.key, e.entry)
		}
	}
	return true
}

// end completes the file with an index, and reports whether it can be restored. It returns no error
// if the spill has ended before.
func (s *spill) end(index *pb.Index) (bool, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	w := s.w
	s.w = nil
	if w == nil {
		return false, nil
	}
	err := w.err
	if s.file != nil {
		s.section.End = w.endBlock(nil)
		index.Saved, index.Spilled, index.Sections = s.began, true, []*pb.Section{s.section}
		if err = errors.Join(w.end(index), s.file.close()); err != nil {
			s.node.dir.remove(s.file.name) // the snapshot's index needs the room
		}
	}
	if err != nil {
		s.warn(err)
	}
	return err == nil, err
}

func (s *spill) warn(err error) {
	s.node.cfg.Logger.Warn().Err(err).Bytes("group", s.section.Group).Int64("entries", s.section.Entries).
		Msg("cannot save evicted entries to disk during a handoff")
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
