package snapshot

import (
	"cmp"
	"math"
	"slices"
	"time"

	"github.com/p2pcache/p2pcache/lru"
	"github.com/p2pcache/p2pcache/node/internal/hlc"
	"github.com/p2pcache/p2pcache/node/internal/snapshot/internal/pb"
)

const (
	// relearnEvery is how often a member looks at its own journal while it stores entries. It
	// forgets tombstones sooner than that journal.
	relearnEvery = time.Second

	// checkBytes is after how many bytes of entries a member reads the clock again.
	checkBytes = 32 << 10

	// One part in spareShare of a group counts as taken, because the store takes memory in steps.
	spareShare = 16
)

// putter stores the entries of a restore whose keys were not written.
type putter struct {
	*restore
	keeper *Keeper
	began  time.Time     // before it asked for the writes
	age    time.Duration // of the file

	written       *writes
	learned       int64 // when written last got the member's own journal
	hasLostWrites bool  // that journal had forgotten some by then

	strays     []int64 // the offsets of the entries that only other members hold, ascending
	hasReadAll bool    // strays is complete

	leftOut leftOut
}

// leftOut counts the entries that are not stored, by the cause.
type leftOut struct{ ofOtherOrigin, expired, unfit int64 }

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

// each calls do with the entries, and with how many bytes of entries are read. It fails with
// errStopped if do returns false, or the group closes.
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
	if !goesOn {
		return errStopped
	}
	p.hasReadAll = true
	return err
}

// noteTime updates the age of the file, and adds the writes that have come meanwhile.
func (p *putter) noteTime() {
	p.age = max(since(p.index.Saved), 0)
	if since(p.learned) < relearnEvery {
		return
	}
	from := p.learned - int64(relearnEvery)
	p.learned = now()
	journal := p.node.journalSince(p.keeper, from)
	p.written.add(journal.Writes)
	p.hasLostWrites = p.hasLostWrites || journal.CompleteAfter >= from
}

// put stores an entry, unless it has expired or may have been replaced. Its place in the file is
// from 0 to 1. put returns false if the member is leaving.
func (p *putter) put(key string, saved *entry, place float64) bool {
	k, hash := p.keeper, p.keeper.Store.Space.Hash(key)
	e, ok := p.revive(key, saved, &p.leftOut)
	if !ok || p.written.replace(hash, key, e.Version) {
		return true
	}
	if !k.allows(key, e.Value) {
		p.leftOut.unfit++
		return true
	}
	return p.node.cfg.Handoff.Accept(func() {
		if p.store(hash, key, e) {
			p.stored.Add(1)
			k.markHot(key, place)
		}
	})
}

// store is PutIfNewer, but refuses a loaded value if the key's last write is not one that the file
// reflects. A write from a slow clock has a lower version than the value that it invalidates.
func (p *putter) store(hash uint64, key string, e lru.Entry) bool {
	keys := p.keeper.Store.KeyState
	isInvalidated := func() bool {
		return !hlc.IsWrite(e.Version) && !p.written.isApplied(keys.MinVersion(hash, key))
	}
	if isInvalidated() || !keys.PutIfNewer(hash, key, e) {
		return false
	}
	if isInvalidated() { // between the check and the put
		p.dropVersion(key, e.Version)
		return false
	}
	return true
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

// writes are the writes that a snapshot's entries do not reflect.
type writes struct {
	hash     func(key string) uint64
	applied  map[write]uint64  // the highest versions that the entries reflect
	versions map[uint64]bool   // of the last writes before the stop
	keys     map[uint64]uint64 // the highest versions, by the hashes of the keys
	later    map[uint64]uint64 // by the hashes of the keys: the only version that addLater spares
	prefixes map[string]uint64
	lengths  []int // of the prefixes
}

type write struct {
	key    string
	prefix bool
}

func newWrites(applied []*pb.Write, hash func(string) uint64) *writes {
	w := &writes{
		hash: hash, applied: make(map[write]uint64), versions: make(map[uint64]bool),
		keys: make(map[uint64]uint64), later: make(map[uint64]uint64), prefixes: make(map[string]uint64),
	}
	for _, one := range applied {
		id := write{string(one.Key), one.Prefix}
		w.applied[id] = max(w.applied[id], one.Version)
		w.versions[one.Version] = true
	}
	return w
}

// isApplied reports whether the entries reflect the write with a version. 0 stands for no write.
func (w *writes) isApplied(version uint64) bool { return version == 0 || w.versions[version] }

func (w *writes) add(some []*pb.Write) {
	for _, one := range some {
		switch key := string(one.Key); {
		case one.Version <= w.applied[write{key, one.Prefix}]:
		case !one.Prefix:
			w.keys[w.hash(key)] = max(w.keys[w.hash(key)], one.Version)
		default:
			w.prefixes[key] = max(w.prefixes[key], one.Version)
			if !slices.Contains(w.lengths, len(key)) {
				w.lengths = append(w.lengths, len(key))
			}
		}
	}
}

// addLater has the writes that only processes after the stop know replace entries of any version.
// The clock of such a process may be behind the versions in the snapshot. It may also have learned
// an earlier write. Then that is older than the process, or one that was there at the stop knows
// it, or it is the write that has made the entry.
func (w *writes) addLater(answers []*pb.Answer) {
	type versioned struct {
		write
		version uint64
	}
	onlyLater := make(map[versioned]bool)
	for _, a := range answers {
		for _, one := range a.Writes {
			if one.Learned && one.At != 0 {
				continue
			}
			id := versioned{write{string(one.Key), one.Prefix}, one.Version}
			only, seen := onlyLater[id]
			onlyLater[id] = one.At != 0 && (only || !seen)
		}
	}
	for id, only := range onlyLater {
		switch hash := w.hash(id.key); {
		case !only:
		case !id.prefix && w.later[hash] == 0:
			w.later[hash] = id.version
		default:
			w.add([]*pb.Write{{Key: []byte(id.key), Prefix: id.prefix, Version: math.MaxUint64}})
		}
	}
}

// replace reports whether a write may have replaced an entry. If a clock was ahead, a value that
// was loaded before a write has a higher version than the write.
func (w *writes) replace(hash uint64, key string, version uint64) bool {
	if spared, ok := w.later[hash]; ok && spared != version {
		return true
	}
	last := w.keys[hash]
	for _, length := range w.lengths {
		if length <= len(key) {
			last = max(last, w.prefixes[key[:length]])
		}
	}
	return last > version || last > 0 && !hlc.IsWrite(version)
}
