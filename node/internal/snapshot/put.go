package snapshot

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/p2pcache/p2pcache/lru"
	"github.com/p2pcache/p2pcache/membership/view"
	"github.com/p2pcache/p2pcache/node/internal/hlc"
	"github.com/p2pcache/p2pcache/node/internal/peers"
)

const (
	// checkBytes is after how many bytes of entries a member reads the clock again.
	checkBytes = 32 << 10

	// One part in spareShare of a group counts as taken, because the store takes memory in steps.
	spareShare = 16
)

var (
	// errInterrupted means that writes may have missed the member while it stored entries.
	errInterrupted = errors.New("the member has dropped its entries")

	errUnreadable = errors.New("cannot read the snapshot")
)

// putter is one attempt to store the entries of a restore whose keys were not written.
type putter struct {
	*restore
	keeper *Keeper
	waited time.Duration // for the other members
	age    time.Duration // of the file
	drops  uint64        // Node.drops when it began

	written writes
	placed  *peers.View // from before the first entry was stored

	strays     []int64 // the offsets of the entries that only other members hold, ascending
	hasReadAll bool    // strays is complete

	leftOut leftOut
}

// leftOut counts the entries that are not stored, by the cause.
type leftOut struct{ ofOtherOrigin, expired, unfit int64 }

// run sets restore.finished unless it fails.
func (p *putter) run(ctx context.Context) error {
	k := p.keeper
	select {
	case k.storing <- struct{}{}:
		defer func() { <-k.storing }()
	case <-ctx.Done():
		return ctx.Err()
	}
	p.drops = p.node.drops.Load()
	if !k.IsIrreplaceable {
		p.node.cfg.Authority.NoteRestore(view.Moment{Cluster: p.index.WroteIn, Age: since(p.writer.Self.GetUntil())})
	}
	release, err := k.Claim.HoldAnyKey(ctx)
	if err != nil {
		return err
	}
	defer release()

	// The journals have all writes up to here, and Keeper.Record gets all later ones.
	p.written = writes{isWanted: p.mayList, hash: k.Store.Space.Hash, keys: make(map[uint64]uint64), prefixes: make(map[string]uint64)}
	k.written.Store(&p.written)
	defer k.written.Store(nil)
	answers, err := p.askAll(ctx, true)
	p.showAnswers(ctx, err)
	if err != nil {
		return err
	}
	for _, a := range answers {
		for _, w := range a.Writes {
			p.written.add(string(w.Key), w.Version, w.Prefix)
		}
	}

	began := time.Now()
	p.stored.Store(0)
	p.placed = k.Store.Members.View()
	if err := p.putAll(); err != nil {
		return err
	}
	p.logResult(time.Since(began))
	if p.leftOut.unfit > 0 {
		p.keepFile()
	}
	p.finished.Store(true)
	_ = p.sendHeld() // after a failure, some entries only lack replicas
	p.showResult()
	p.doneReading()
	return nil
}

func (p *putter) logResult(took time.Duration) {
	log, stored, says := p.node.cfg.Logger, p.stored.Load(), "restored the snapshot"
	if p.isParked() {
		says = "restored the entries that were not written during this member's exclusion"
	}
	log.Info().Str("group", p.keeper.Name).Int64("entries", stored).Int64("dropped", p.section.Entries-stored).
		Dur("waited_ms", p.waited).Dur("took_ms", took).Msg(says)
	if p.leftOut.ofOtherOrigin > 0 {
		log.Warn().Str("group", p.keeper.Name).Int64("entries", p.leftOut.ofOtherOrigin).
			Msg("the group's origin has changed; not restoring values that were loaded from the previous origin")
	}
}

// putAll stores the entries that this member holds, and sends the others to their holders. A spill
// may have more than fits, so its strays pass through the store while that still has room.
func (p *putter) putAll() error {
	first, second := p.putHeld, p.sendStrays
	if p.index.Spilled {
		first, second = second, first
	}
	if err := first(); err != nil {
		return err
	}
	return second()
}

// putHeld stores the entries that this member holds. If the group has become smaller, it leaves out
// those that would cause an eviction: that would take the hottest ones, which come first.
func (p *putter) putHeld() error {
	isSmaller := p.isSmaller()
	room := float64(min(p.keeper.Store.Raw.MaxBytes(), p.section.End-p.section.Begin))
	return p.each(func(key string, e *entry, offset int64) bool {
		switch {
		case p.isStray(key, offset):
			return true
		case p.index.Spilled: // these were evicted, so none is hot
			return p.put(key, e, 1)
		case isSmaller && !p.hasRoomFor(key, e):
			p.leftOut.unfit++
			return true
		}
		return p.put(key, e, float64(offset)/room)
	})
}

// isSmaller reports whether the group is smaller than when the entries were saved.
func (p *putter) isSmaller() bool {
	return p.keeper.Store.Raw.MaxBytes() < cmp.Or(p.section.MaxBytes, p.section.End-p.section.Begin)
}

func (p *putter) hasRoomFor(key string, e *entry) bool {
	store := p.keeper.Store
	return store.Raw.Bytes()+int64(len(key)+len(e.value)) <= store.Raw.MaxBytes()-store.Raw.MaxBytes()/spareShare
}

// each calls do with the entries, and with how many bytes of entries are read. It fails if do
// returns false, or the group closes.
func (p *putter) each(do func(key string, e *entry, offset int64) bool) error {
	var offset, checkAt int64
	goesOn := true
	err := p.entries(p.section, func(key []byte, e *entry) bool {
		offset += int64(len(key) + len(e.value) + 1)
		if offset >= checkAt {
			checkAt = offset + checkBytes
			p.noteTime()
		}
		goesOn = p.keeper.Context.Err() == nil && do(string(key), e, offset)
		return goesOn
	})
	switch {
	case !goesOn || p.isInterrupted():
		return p.whyEnded()
	case err != nil:
		return fmt.Errorf("%w: %w", errUnreadable, err)
	}
	p.hasReadAll = true
	return nil
}

// whyEnded returns the error of an attempt that cannot continue.
func (p *putter) whyEnded() error {
	if cfg := &p.node.cfg; p.keeper.Context.Err() != nil || cfg.Handoff.IsLeaving() || cfg.Authority.IsStopped() {
		return errStopped
	}
	return errInterrupted
}

func (p *putter) isInterrupted() bool { return p.node.drops.Load() != p.drops }

func (p *putter) noteTime() {
	p.age = max(since(p.index.Saved), 0)
	p.keeper.preferOwned()
}

// put stores an entry, unless it has expired or may have been replaced. Its place in the file is
// from 0 to 1. put returns false if the attempt must end.
func (p *putter) put(key string, saved *entry, place float64) bool {
	k := p.keeper
	e, ok := p.revive(key, saved, &p.leftOut)
	if !ok {
		return true
	}
	if !k.allows(key, e.Value) {
		p.leftOut.unfit++
		return true
	}
	isStored, goesOn := p.store(key, e)
	if isStored {
		p.stored.Add(1)
		k.markHot(key, place)
	}
	return goesOn
}

// store stores an entry unless its key was written. A write that comes after the check here has a
// higher version, because the seal of HoldAnyKey has passed on this member's clock.
func (p *putter) store(key string, e lru.Entry) (isStored, goesOn bool) {
	k, hash := p.keeper, p.keeper.Store.Space.Hash(key)
	put := func() {
		isStored = !p.written.replace(hash, key, e.Version) && k.Store.KeyState.PutIfNewer(hash, key, e)
	}
	for {
		tag := k.Store.Members.View().Tag
		if p.node.cfg.Handoff.Accept(k.Handoff, tag, put) {
			break
		}
		if k.Store.Members.View().Tag == tag {
			return false, false
		}
	}
	if p.isInterrupted() { // the drop may have passed the key
		p.dropVersion(key, e.Version)
		return false, false
	}
	return isStored, !p.node.cfg.Handoff.IsLeaving() // or Saver.Save may have missed the entry
}

func (p *putter) dropVersion(key string, version uint64) {
	store := p.keeper.Store
	store.KeyState.DropIf(store.Space.Hash(key), key, func(held lru.Entry) bool {
		return held.Kind == lru.Owned && held.Version == version
	})
}

// allows reports whether a saved entry is within the group's limits, and logs it if not.
func (k *Keeper) allows(key string, value []byte) bool {
	switch {
	case len(key) > k.MaxKeyBytes:
		k.Refusals.LongKey(key, k.MaxKeyBytes)
	case len(value) > k.MaxValueBytes:
		k.Refusals.LongValue(key, k.MaxValueBytes)
	default:
		return true
	}
	return false
}

// isWithinLimits is allows without the log.
func (k *Keeper) isWithinLimits(key string, value []byte) bool {
	return len(key) <= k.MaxKeyBytes && len(value) <= k.MaxValueBytes
}

// revive returns what the store keeps of a saved entry. If that is nothing, it counts the entry in
// left, and returns false.
func (p *putter) revive(key string, saved *entry, left *leftOut) (lru.Entry, bool) {
	k, e, isLoaded := p.keeper, lru.Entry{Value: saved.value, Version: saved.version}, !hlc.IsWrite(saved.version)
	if isLoaded && p.isOfOtherOrigin(k) {
		left.ofOtherOrigin++
		return e, false
	}
	policy, life := k.Store.Expiry, saved.life
	if p.format == 1 && life.Expires {
		present := policy.NewLife(life.Fresh, life.Mark)
		life.StaleFor, life.StaleIfError = present.StaleFor, present.StaleIfError
	}
	life, ok := life.Aged(p.age)
	if isLoaded && !life.Expires {
		life = policy.NewLife(policy.Jittered(k.TTLOf(key)), 0)
	}
	if !ok || !policy.Apply(life, &e) {
		left.expired++
	}
	return e, ok
}

// markHot counts uses of an entry whose place in the file is from 0 to 1. The hottest entries are
// stored first, so without uses they would also be evicted first.
func (k *Keeper) markHot(key string, place float64) {
	for _, hotBefore := range [...]float64{0.5, 0.25, 0.125} {
		if place < hotBefore {
			k.Store.Raw.Get(key)
		}
	}
}

// writes are the writes that the entries of a restore may not reflect. Its methods may be called
// concurrently.
type writes struct {
	isWanted func(key string) bool // bounds the memory by the number of entries
	hash     func(key string) uint64

	mu       sync.Mutex        // guards following
	keys     map[uint64]uint64 // the highest versions, by the hashes of the keys
	prefixes map[string]uint64
	lengths  []int // of the prefixes
}

func (w *writes) add(key string, version uint64, isPrefix bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	switch {
	case isPrefix:
		w.prefixes[key] = max(w.prefixes[key], version)
		if !slices.Contains(w.lengths, len(key)) {
			w.lengths = append(w.lengths, len(key))
		}
	case w.isWanted(key):
		hash := w.hash(key)
		w.keys[hash] = max(w.keys[hash], version)
	}
}

// replace reports whether a write has replaced an entry.
func (w *writes) replace(hash uint64, key string, version uint64) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	last := w.keys[hash]
	for _, length := range w.lengths {
		if length <= len(key) {
			last = max(last, w.prefixes[key[:length]])
		}
	}
	return last > version
}
