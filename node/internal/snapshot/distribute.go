package snapshot

import (
	"context"
	"slices"
	"time"

	"github.com/p2pcache/p2pcache/lru"
	"github.com/p2pcache/p2pcache/node/internal/handoff"
	"github.com/p2pcache/p2pcache/node/internal/peers"
	"github.com/p2pcache/p2pcache/node/internal/snapshot/internal/pb"
	"github.com/p2pcache/p2pcache/node/internal/task"
)

// A full member has evicted entries that another holder still had. So the files have more values
// than fit with all their replicas, and the entries that members send each other cause evictions.
// Two rules keep these from losing a value:
//
//   - While entries are sent, all members evict those of other owners before their own.
//   - Each entry is sent from the file, and not from the store, which may have evicted it.
//
// So each value reaches the owner of its key, and stays there. Replicas get the room that is left.

const (
	// A member that sends entries says so every announceEvery. The others then prefer their own
	// keys for preferOwnedFor.
	announceEvery  = 2 * time.Second
	preferOwnedFor = 3 * announceEvery

	// replicatePause lets the other holders restore their own copies of the entries first.
	replicatePause = time.Second
)

// announce tells all members that this one sends entries, until stop is called. The question for
// their writes has told them first.
func (p *putter) announce() (stop func()) {
	n := p.node
	ctx, cancel := context.WithCancel(p.keeper.Context)
	q := &pb.Question{Group: p.section.Group, Sending: true}
	n.cfg.Tasks.Go(func() {
		tick := time.NewTicker(announceEvery)
		defer tick.Stop()
		for {
			select {
			case <-tick.C:
			case <-ctx.Done():
				return
			}
			n.tellAll(ctx, q)
		}
	})
	return cancel
}

// tellAll sends a question to all members, with this one, unless it is alone. A member that misses
// it only evicts as usual.
func (n *Node) tellAll(ctx context.Context, q *pb.Question) {
	others := n.cfg.Peers.View().Others
	if len(others) == 0 {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, announceEvery)
	defer cancel()
	n.answer(q)
	task.Each(len(others), func(i int) { _, _ = n.ask(ctx, others[i], q) })
}

// isStray reports whether the entry at an offset is of a key that this member does not hold. The
// first pass over the file decides that, so that a change of the ring makes no pass skip an entry.
func (p *putter) isStray(key string, offset int64) bool {
	if p.hasReadAll {
		_, found := slices.BinarySearch(p.strays, offset)
		return found
	}
	store := p.keeper.Store
	if store.Members.View().Holds(store.Space.Hash(key), store.Replicas) {
		return false
	}
	p.strays = append(p.strays, offset)
	return true
}

// sendStrays passes the entries of other members through the store, one at a time.
func (p *putter) sendStrays() error {
	entries := p.section.Entries
	if p.hasReadAll {
		entries = int64(len(p.strays))
	}
	if entries == 0 {
		return nil
	}
	store := p.keeper.Store
	return p.distribute(entries, p.isStray, func(key string, saved *entry) bool {
		// A demoted entry from another file would be sent with its shortened TTL.
		hash := store.Space.Hash(key)
		if !store.Members.View().Holds(hash, store.Replicas) {
			p.dropVersion(key, saved.version)
		}
		return p.put(key, saved, 1)
	})
}

// sendHeld sends the entries that putHeld has stored to their other holders.
func (p *putter) sendHeld() error {
	isHeld := func(key string, offset int64) bool { return !p.isStray(key, offset) }
	return p.distribute(p.section.Entries-int64(len(p.strays)), isHeld, p.putAgain)
}

// distribute sends some entries of the file to their holders. It calls put before it sends one,
// and fails with errStopped if that returns false.
func (p *putter) distribute(entries int64, pick func(key string, offset int64) bool, put func(string, *entry) bool) error {
	var err error
	keys := func(yield func(string) bool) {
		err = p.each(func(key string, e *entry, offset int64) bool {
			if !pick(key, offset) {
				return true
			}
			p.noteTime() // the last entry may have waited for long
			return put(key, e) && yield(key)
		})
	}
	source := handoff.Source{Keys: keys, Len: entries, Entries: p.section.Entries, Bytes: p.section.End - p.section.Begin}
	if !p.node.cfg.Handoff.Distribute(p.keeper.Context, p.keeper.Handoff, source) {
		return errStopped
	}
	return err
}

// putAgain stores a replica that was evicted since putHeld, because its owner may lack it. It
// returns false if the member is leaving.
func (p *putter) putAgain(key string, saved *entry) bool {
	k := p.keeper
	hash := k.Store.Space.Hash(key)
	if k.Store.Has(key) || k.Store.Members.View().Owns(hash) || p.isSmaller() || !p.knowsAllWrites() {
		return true
	}
	e, ok := p.revive(key, saved, new(leftOut))
	if !ok || p.written.replace(hash, key, e.Version) || !k.isWithinLimits(key, e.Value) {
		return true
	}
	return p.node.cfg.Handoff.Accept(func() {
		p.store(hash, key, e)
		if !p.knowsAllWrites() { // the scan of a drop may have passed the key
			p.dropVersion(key, e.Version)
		}
	})
}

// knowsAllWrites reports whether written has all writes so far. Otherwise, an entry that is gone
// from the store may have been invalidated, and not evicted.
func (p *putter) knowsAllWrites() bool {
	return !p.hasLostWrites && p.keeper.Dropped.Time().Before(p.began)
}

func (p *putter) dropVersion(key string, version uint64) {
	store := p.keeper.Store
	store.KeyState.DropIf(store.Space.Hash(key), key, func(held lru.Entry) bool {
		return held.Kind == lru.Owned && held.Version == version
	})
}

// othersLackHeld reports whether the entries from putHeld have holders that cannot have saved them.
// before is the view from before putHeld.
func (p *putter) othersLackHeld(before *peers.View) bool {
	store := p.keeper.Store
	ring := peers.RingDiff{From: before, To: store.Members.View()}
	switch {
	case ring.MovesKeys():
		return true
	case !p.hasReplicas():
		return false
	}
	return p.index.Spilled || store.Replicas > int(p.section.Replicas) || !p.hasSameMembers(ring.To)
}

func (p *putter) hasReplicas() bool {
	v := p.keeper.Store.Members.View()
	return len(v.Others) > 0 && v.MostReplicas(p.keeper.Store.Replicas) > 1
}
