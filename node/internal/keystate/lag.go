package keystate

import (
	"time"
	"unsafe"

	"github.com/p2pcache/p2pcache/lru"
	"github.com/p2pcache/p2pcache/node/internal/hlc"
)

// An origin may answer from replicas that lag behind its writes. So for Config.OriginLag after a
// write, a load may return the value that the write has replaced. The result of such a load expires
// when the lag ends, and from then on no new caller joins the load.
//
// The result is stored with the kind lru.Hot, because it must behave like a copy: it is not served
// stale, not handed off, and not treated as the newest known value.

const (
	// A group's lag records use up to 1/lagsDivisor of its MaxBytes, with a limit per shard between
	// minLags and maxLags records. The first minLags are not charged, to spare a tiny MaxBytes.
	lagsDivisor = 16
	minLags     = 16
	maxLags     = 4096

	// lagBytes is the approximate memory for one write in lags.byKey.
	lagBytes = 96

	// endBytes is the memory for one time in lags.purges, to which each overflow of byKey adds one.
	// These are charged up to another 1/lagsDivisor, so that they cannot empty a small group.
	endBytes = int(unsafe.Sizeof(time.Time{}))
)

// lags records when the origin will have caught up with each write that this member has seen. It
// uses this machine's clock, not the versions of the writes, because of clock skew. The shard's
// lock guards it.
type lags struct {
	byKey    map[uint64]ends // by hash
	purges   ends            // for all keys
	count    int             // the total number of times in byKey
	extra    int             // byKey has room for this many times, besides minLags
	reserved int64           // bytes of the store's budget, for extra and for purges
}

// ends are the times at which the origin catches up with some writes, in ascending order. A value
// that is loaded while it lags behind several writes may be older than the first of them.
type ends []time.Time

// after returns the times in e that are later than now.
func (e ends) after(now time.Time) ends {
	for len(e) > 0 && !e[0].After(now) {
		e = e[1:]
	}
	return e
}

// note records a write of the keys with hash, and counts the memory towards the budget of store.
func (l *lags) note(hash uint64, now, end time.Time, store *lru.Cache) {
	if l.byKey == nil {
		l.byKey = make(map[uint64]ends)
	}
	if l.count >= minLags+l.extra {
		l.rebuild(store, store.MaxBytes(), now, end)
	}
	left := l.byKey[hash].after(now)
	l.count += len(left) + 1 - len(l.byKey[hash])
	l.byKey[hash] = append(left, end)
}

// mostLags returns the limit on a shard's lag records in a group of size maxBytes.
func mostLags(maxBytes int64) int {
	return int(min(max(maxBytes/lagsDivisor/shards/lagBytes, minLags), maxLags))
}

// rebuild drops the writes that the origin has caught up with. If too many remain for maxBytes, it
// replaces them with one record for all keys, as after a purge. It updates the memory reserved in
// store.
func (l *lags) rebuild(store *lru.Cache, maxBytes int64, now, end time.Time) {
	most := mostLags(maxBytes)
	old := l.byKey // a map never shrinks
	l.byKey = make(map[uint64]ends)
	l.count = 0
	for hash, e := range old {
		if e = e.after(now); len(e) > 0 {
			l.byKey[hash] = e
			l.count += len(e)
		}
	}
	// If a nearly full table stayed, each further write would rebuild it again.
	if l.count > most-most/8 {
		l.purges = append(l.purges.after(now), end)
		l.count = 0
		l.byKey = make(map[uint64]ends)
	}
	l.extra = min(max(2*l.count, minLags), most) - minLags
	purgeBytes := min(int64(cap(l.purges)*endBytes), maxBytes/lagsDivisor/shards)
	reserved := int64(l.extra*lagBytes) + purgeBytes
	store.Reserve(reserved - l.reserved)
	l.reserved = reserved
}

// noteLagLocked records a write that this member has just seen. The parameter newest is the highest
// version seen before for the same keys, and purge is true for a write of all keys. An older write
// is ignored, because the origin catches up with it no later than with the newer write.
func (t *Table) noteLagLocked(s *shard, hash uint64, version, newest uint64, purge bool) {
	if t.cfg.OriginLag == 0 || version <= newest {
		return
	}
	now := time.Now()
	end := now.Add(t.cfg.OriginLag)
	if purge {
		s.lags.purges = append(s.lags.purges.after(now), end)
	} else {
		s.lags.note(hash, now, end, t.cfg.Cache)
	}
}

// lagsUntilLocked returns when a value of the key that is loaded now must expire. It is zero if the
// origin has caught up with all writes. Config.OriginLag must not be 0.
func (t *Table) lagsUntilLocked(s *shard, hash uint64, key string, now time.Time) time.Time {
	missed := ends{t.cfg.MissedUntil(now).Add(t.cfg.OriginLag)}
	announced := ends{t.Holds.lagsUntil(key, now)}
	return first(now, missed, announced, ends{t.lagsLocked(s, hash, key, now)})
}

// lagsLocked returns when the next lag behind a write of key ends, or zero if none is pending.
// Unlike lagsUntilLocked, it ignores writes that this member has not received.
func (t *Table) lagsLocked(s *shard, hash uint64, key string, now time.Time) time.Time {
	end := first(now, s.lags.purges, s.lags.byKey[hash])
	t.Prefixes.each(key, func(r prefixInvalidation) { end = first(now, ends{end}, r.lags) })
	return end
}

// first returns the earliest time in the lists that is later than now, or zero if there is none.
func first(now time.Time, all ...ends) (end time.Time) {
	for _, e := range all {
		if e = e.after(now); len(e) > 0 && (end.IsZero() || e[0].Before(end)) {
			end = e[0]
		}
	}
	return end
}

// laggedLocked reports whether a value with this version was loaded while the origin lagged behind
// the key's last write. If another member keeps such a value for longer than the lag, it has missed
// the write.
func (t *Table) laggedLocked(s *shard, hash uint64, key string, version uint64) bool {
	return t.cfg.OriginLag > 0 && !hlc.IsWrite(version) && version < t.minVersionLocked(s, hash, key)+uint64(t.cfg.OriginLag)
}

// Lagged reports whether a value with this version, such as one from a peer, was loaded while the
// origin lagged behind the key's last write.
func (t *Table) Lagged(hash uint64, key string, version uint64) bool {
	if t.cfg.OriginLag == 0 {
		return false
	}
	s := t.lockShard(hash)
	defer s.mu.Unlock()
	return t.laggedLocked(s, hash, key, version)
}

// Lags reports whether the origin may lag behind the last write of a key.
func (t *Table) Lags(hash uint64, key string) bool {
	if t.cfg.OriginLag == 0 {
		return false
	}
	s := t.lockShard(hash)
	defer s.mu.Unlock()
	return !t.lagsUntilLocked(s, hash, key, time.Now()).IsZero()
}

// isOutdated reports whether the flight began during an origin lag that has since ended. Its result
// may predate the write that caused the lag, so no new caller may get it.
func (f *Flight) isOutdated() bool { return f.lagsUntil != nil && !time.Now().Before(*f.lagsUntil) }

// currentUntil returns Answer.Until for a load that ends now, and that no write has detached. The
// end of the lag closes the load to new callers here, but not the fetches that wait for it.
func (f *Flight) currentUntil(out *Outcome) time.Time {
	if out.Err == nil && f.isOutdated() {
		return *f.lagsUntil
	}
	return time.Now()
}

// expireWithLag makes an outcome expire by f.lagsUntil, which must not be nil. It skips values that
// were Set and values that a load found at another member, because neither came from the origin.
func (f *Flight) expireWithLag(out *Outcome) {
	a := &out.Answer
	if out.Err != nil || hlc.IsWrite(a.Version) || (f.kind == load && a.From != FromOrigin) {
		return
	}
	left := time.Until(*f.lagsUntil)
	if f.kind == load {
		a.TTL = Shorter(a.TTL, max(left, NearlyOver))
	}
	if out.Keep == nil {
		return
	}
	if out.Keep.Kind == lru.Owned {
		out.Keep.Tag = 0 // or it would be mistaken for the tag of a leased copy
	}
	out.Keep.Kind = lru.Hot
	out.Keep.TTL = Shorter(out.Keep.TTL, left)
	if !a.Absent {
		out.Keep.TTL = Shorter(out.Keep.TTL, a.TTL) // Keep.TTL included the stale window
	}
	if left <= 0 || out.Drop { // a hot entry would be served as fresh
		out.Keep = nil
	}
}

// NearlyOver is the TTL of an answer that nobody may keep.
const NearlyOver = time.Millisecond

// Shorter returns the smaller of ttl and limit. A ttl of 0 means no expiry.
func Shorter(ttl, limit time.Duration) time.Duration {
	if ttl == 0 {
		return limit
	}
	return min(ttl, limit)
}
