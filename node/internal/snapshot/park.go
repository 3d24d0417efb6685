package snapshot

import (
	"bytes"
	"context"
	"errors"
	"math"
	"slices"

	"github.com/p2pcache/p2pcache/node/internal/snapshot/internal/pb"
)

// A member whose identity changes must drop all its entries, because it no longer gets the writes.
// It first parks those that no origin can replace: it writes them to a snapshot in memory, which is
// restored like a file once the member is in a view again.

// parkedTerms is for how long Gets of parked keys wait, from when the member is in a view again.
const parkedTerms = 2

// parking is the part of a source that only parked entries have.
type parking struct {
	blocks  []byte // a file without its index
	cluster uint64 // that the identity was in
}

func (s *source) isParked() bool { return s.file == nil }

// Park sets aside the entries that may return after an identity has ended. It must be called while
// no write runs, and before the store is purged.
func (k *Keeper) Park(identity uint64) {
	n := k.Node
	if !k.IsIrreplaceable || k.journal.Load() == nil || k.Store.Raw.Len() == 0 {
		return
	}
	if k.parkedBytes() > k.Store.Raw.MaxBytes() {
		n.cfg.Logger.Warn().Str("group", k.Name).Int("entries", k.Store.Raw.Len()).
			Msg("dropping entries after an exclusion from the cluster, because those from earlier exclusions still wait to return")
		return
	}
	n.mu.Lock()
	if n.history.self.identity == identity {
		n.endIdentityLocked()
	}
	cluster := n.history.cluster
	n.mu.Unlock()

	index := &pb.Index{Cluster: []byte(n.cfg.Cluster), Stopped: now(), Saved: now(), Version: n.cfg.Clock.NowWrite()}
	own, _ := n.current(n.epoch())
	setWriter(index, own, identity)
	blocks, section := k.copyEntries(index.Saved)
	if section.Entries == 0 {
		return
	}
	index.Sections = []*pb.Section{section}
	s := &source{
		reader: &reader{bytes.NewReader(blocks), formatVersion, index}, parking: parking{blocks, cluster},
		node: n, writer: index.Processes[0],
	}
	r := newRestore(s, section)
	r.waitUntil.Store(math.MaxInt64)
	k.addRestore(r)
	k.mu.Lock()
	k.parked = append(k.parked, r)
	k.mu.Unlock()
	if !n.cfg.Tasks.Go(func() { r.run(k) }) {
		k.removeRestore(r)
	}
}

// forgetFinishedLocked releases the memory of the parked entries that are stored or dropped.
func (k *Keeper) forgetFinishedLocked() {
	k.parked = slices.DeleteFunc(k.parked, func(r *restore) bool { return r.finished.Load() })
}

func (k *Keeper) unfinishedParked() []*restore {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.forgetFinishedLocked()
	return slices.Clone(k.parked)
}

func (k *Keeper) parkedBytes() (sum int64) {
	for _, r := range k.unfinishedParked() {
		sum += int64(len(r.blocks))
	}
	return sum
}

func (n *Node) parkedRestores() (all []*restore) {
	for _, k := range n.allKeepers() {
		all = append(all, k.unfinishedParked()...)
	}
	return all
}

// copyEntries returns the blocks of a file with the group's entries.
func (k *Keeper) copyEntries(saved int64) ([]byte, *pb.Section) {
	blocks := bytes.NewBuffer(make([]byte, 0, k.Store.Raw.Bytes()))
	w := newWriter(blocks)
	section := k.newSection(w)
	for key, e := range k.Store.Raw.All() {
		if isOwnValue(&e) && k.Store.MaySave(key, e.Version) {
			section.Entries++
			w.add(key, k.entryOf(&e, saved))
		}
	}
	section.End = w.endBlock(nil)
	return blocks.Bytes(), section
}

// awaitView waits until the member that has parked some entries is in a view again.
func (r *restore) awaitView(ctx context.Context) error {
	authority := r.node.cfg.Authority
	if _, ok := authority.AwaitOpen(ctx); !ok {
		return errStopped
	}
	r.waitUntil.Store(now() + parkedTerms*int64(authority.Term()))
	return nil
}

// keepParked adds the parked entries to the snapshot, and returns their number.
func (s *Saver) keepParked() (entries int64) {
	for _, r := range s.node.parkedRestores() {
		name, err := s.node.dir.writeParked(r.source)
		if err != nil {
			s.unspilled, s.spillErr = s.unspilled+r.section.Entries, err
			continue
		}
		s.index.Kept = append(s.index.Kept, &pb.Kept{Name: []byte(name), Groups: [][]byte{r.section.Group}})
		entries += r.section.Entries
	}
	return entries
}

// writeParked writes a file with parked entries, and returns its name.
func (d *dir) writeParked(s *source) (name string, err error) {
	file, err := d.create()
	if err != nil {
		return "", err
	}
	w := &writer{to: file, block: make([]byte, headBytes)}
	w.write(s.blocks)
	if err := errors.Join(w.end(s.index), file.close()); err != nil {
		d.remove(file.name)
		return "", err
	}
	return file.name, nil
}
