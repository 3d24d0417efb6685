package memo

import (
	"bytes"
	"context"
	"encoding/binary"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/p2pcache/p2pcache/lru"
	"github.com/p2pcache/p2pcache/node/internal/task"
	"github.com/p2pcache/p2pcache/node/internal/visibility"
)

// A tag outlives its values, because other members hold those. Unused tags would fill any budget,
// and evict the tags of values that are seldom read. So a member whose tags take half of their
// budget asks all members which of them their values have, and drops the others.
//
// The question is a Get of a key that the other member owns, and that names the asker. The answer
// is not stored. A sweep only evicts, so a wrong answer costs loads and never causes a stale read.

const (
	// A member looks at the size of its tags whenever it has made 1/checksPerBudget of their
	// budget.
	checksPerBudget = 16

	// tagOverhead is about what the store takes for a tag besides its text.
	tagOverhead = 45

	// restFactor is how many times as long as a sweep or a scan has taken the next one waits.
	restFactor = 10

	// maxGrace is for how long a new tag stays although no value has it: its load may be running.
	maxGrace = 10 * time.Second
)

// sweeps says when the next sweep is due.
type sweeps struct {
	madeBytes atomic.Int64 // of the tags since the last check
	isRunning atomic.Bool
	checked   task.Moment
}

// noteNewTag starts a sweep in the background if one may be needed.
func (t *Tags) noteNewTag(tag string) {
	if !t.store.Authority.Serves() { // it is not stored, and most members could not be asked
		return
	}
	s, size := &t.sweeps, len(tag)+tagOverhead
	made := s.madeBytes.Add(int64(size * t.store.Members.View().Replicas)) // it gets as many from other owners
	if made < t.store.Raw.MaxBytes()/checksPerBudget || !s.isRunning.CompareAndSwap(false, true) {
		return
	}
	s.madeBytes.Store(0)
	grace := min(time.Since(s.checked.Time()), maxGrace)
	s.checked.Note()
	t.inner.Go(func(ctx context.Context) {
		defer s.isRunning.Store(false)
		if t.store.Raw.Stats().Owned.Bytes > t.store.Raw.MaxBytes()/2 {
			t.sweep(ctx, grace)
		}
	})
}

// sweep drops the tags that no value has, unless they are younger than grace. It drops none if a
// member does not answer, or cannot list the tags that it uses.
func (t *Tags) sweep(ctx context.Context, grace time.Duration) {
	asked := time.Now()
	questions := t.usesKeys()
	answers, _ := t.group.GetMany(ctx, questions) // a missing answer ends the sweep
	var used []uint32
	var oldest time.Duration
	for _, question := range questions {
		age, hashes, ok := decodeUses(answers[question].Data)
		if !ok {
			return
		}
		used, oldest = append(used, hashes...), max(oldest, age)
	}
	began := time.Now()
	slices.Sort(used)
	for tag, version := range t.store.Raw.Scan() {
		_, isUsed := slices.BinarySearch(used, uint32(t.store.Space.Hash(tag)))
		if !isUsed && t.store.Clock.Since(version) >= time.Since(asked)+oldest+grace && t.holds(tag) {
			t.inner.Evict(tag, version)
		}
	}
	task.Sleep(ctx, restFactor*time.Since(began))
}

// holds reports whether this member has a tag as its owner or replica.
func (t *Tags) holds(tag string) bool {
	e, ok := t.store.Raw.Peek(tag)
	return ok && e.Kind == lru.Owned
}

const (
	usesPrefix      = "uses "
	usesNonceLength = 16
	usesFormat      = "\x00uses1"
)

// usesKeys returns a question for each member on the ring.
func (t *Tags) usesKeys() []string {
	const triesPerMember = 200 // enough for a member with a twentieth of the average weight
	view, first := t.store.Members.View(), rand.Uint64()
	byOwner, members := make(map[string]string), 1+len(view.Others)
	for try := 0; try < triesPerMember*members && len(byOwner) < members; try++ {
		key := fmt.Sprintf("%s%0*x%s", usesPrefix, usesNonceLength, first+uint64(try), view.Me.Name)
		name := view.Me.Name
		if owner := view.Owner(t.store.Space.Hash(key)); !owner.IsSelf() {
			name = owner.Name
		}
		byOwner[name] = key
	}
	return slices.Sorted(maps.Values(byOwner))
}

// cutUsesKey returns the member that asks, if a key of the group is a question.
func cutUsesKey(key string) (member string, ok bool) {
	rest, ok := strings.CutPrefix(key, usesPrefix)
	if !ok || len(rest) < usesNonceLength {
		return "", false
	}
	return rest[usesNonceLength:], true
}

// users knows the tags of the values that this member holds. It is safe for concurrent use.
type users struct {
	caches sync.Map // each user, as keys

	mu       sync.Mutex          // guards following, and is held during a scan
	byHolder map[string][]uint32 // the hashes of the tags that each member holds
	scanned  time.Time           // when the last scan began
	reuseFor time.Duration
}

// user is a Cache without its type parameters.
type user interface {
	// usedStamps yields the stamps of each value that this member answers for.
	usedStamps(yield func([]stamp) bool)
}

// usedStamps includes stale values. Their owners answer for near-cache copies.
func (c *Cache[K, V]) usedStamps(yield func([]stamp) bool) {
	for e := range c.decoded.all {
		if e.isOwn && !yield(e.stamps) {
			return
		}
	}
	for name := range c.store.Raw.Scan() {
		e, ok := c.store.Raw.Peek(name)
		if !ok || e.Kind != lru.Owned {
			continue
		}
		h, _, _ := cutHead(e.Value) // what is no value of this package has no tags
		if !yield(h.stamps) {
			return
		}
	}
}

// answer returns the age of the last scan, and the hashes of the used tags that a member holds.
// Members that ask at about the same time share a scan.
func (u *users) answer(tags *visibility.Store, member string) []byte {
	u.mu.Lock()
	defer u.mu.Unlock()
	if time.Since(u.scanned) >= u.reuseFor {
		u.scanned = time.Now()
		u.byHolder = u.scan(tags)
		u.reuseFor = restFactor * time.Since(u.scanned)
	}
	b := binary.LittleEndian.AppendUint64([]byte(usesFormat), uint64(time.Since(u.scanned)))
	for _, hash := range u.byHolder[member] {
		b = binary.LittleEndian.AppendUint32(b, hash)
	}
	return b
}

func decodeUses(b []byte) (age time.Duration, hashes []uint32, ok bool) {
	b, ok = bytes.CutPrefix(b, []byte(usesFormat))
	if !ok || len(b) < 8 || len(b)%4 != 0 {
		return 0, nil, false
	}
	for hash := range slices.Chunk(b[8:], 4) {
		hashes = append(hashes, binary.LittleEndian.Uint32(hash))
	}
	return time.Duration(binary.LittleEndian.Uint64(b)), hashes, true
}

// scan reads all values.
func (u *users) scan(tags *visibility.Store) (byHolder map[string][]uint32) {
	hashes := make(map[uint64]struct{})
	for cache := range u.caches.Range {
		for stamps := range cache.(user).usedStamps {
			for _, s := range stamps {
				hashes[tags.Space.Hash(s.Key)] = struct{}{}
			}
		}
	}
	view := tags.Members.View()
	byHolder = make(map[string][]uint32)
	for hash := range hashes {
		for _, holder := range view.First(hash, view.Replicas) {
			name := view.Me.Name
			if !holder.IsSelf() {
				name = holder.Name
			}
			byHolder[name] = append(byHolder[name], uint32(hash))
		}
	}
	return byHolder
}
