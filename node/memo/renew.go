package memo

import (
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/p2pcache/p2pcache/node/internal/keystate"
	"github.com/p2pcache/p2pcache/node/internal/meter"
	"github.com/p2pcache/p2pcache/node/internal/task"
)

// A Get may return a value if each of its stamps was current at some time during the Get, or if its
// load began after the Get. Otherwise the value is outdated, and the Get asks for a newer one.
//
// The request names the outdated version, and says how long the Get has waited. The owner evicts
// that version, and joins or starts a load. Its reply says when that load began. So a Get waits for
// at most one load that it cannot use, however often the tags change. If the owner finds that load
// outdated while it runs, the Get does not wait for it at all: see keystate.Review.
//
// If the owner cannot give a value that this member may use, the member loads it: see own.go.
//
// While no owner acts on a tag, as without a quorum, each read of it makes a new stamp. A Get then
// returns only a value whose load began after it, by the same rule.

// maxRejections is how many outdated values a Get takes from the owner. Only a value that is loaded
// and invalidated again within each round trip needs that many, and such a load is cheap.
const maxRejections = 5

// source is where a lookup reads next.
type source uint8

const (
	fromOwner source = iota
	fromType         // the owner of the key's typed name: see deploy.go
	fromHere         // a load on this member
)

// renew checks the entries of some lookups, and replaces those that the Get may not return.
func (c *Cache[K, V]) renew(ctx context.Context, by *caller, open []*lookup[K, V]) {
	for open = c.check(ctx, by, open); len(open) > 0; open = c.check(ctx, by, open) {
		open = slices.DeleteFunc(open, c.endIfLoaded)
		pauseFor(ctx, open)
		c.read(ctx, by, open)
		c.loadHere(ctx, by, open)
	}
}

// pauseFor waits for the longest pause of some lookups.
func pauseFor[K comparable, V any](ctx context.Context, all []*lookup[K, V]) {
	var longest time.Duration
	for _, l := range all {
		longest = max(longest, l.pause)
		l.pause = 0
	}
	if longest > 0 {
		task.Sleep(ctx, longest) // if ctx ends, the next read fails
	}
}

// read gets the group's values for those lookups whose source is an owner.
func (c *Cache[K, V]) read(ctx context.Context, by *caller, all []*lookup[K, V]) {
	var reading, plain, newer []*lookup[K, V]
	for _, l := range all {
		if c.takesLease(ctx, l) {
			l.useLease()
		}
		if l.source != fromHere {
			reading = append(reading, l)
		}
	}
	// A request has one outdated version for all its keys, and the owner evicts each of them up to
	// that. So a key shares such a request only if its owner has just sent an outdated value.
	for _, l := range reading {
		if l.outdated != 0 && (l.isRead || len(reading) == 1) {
			newer = append(newer, l)
		} else {
			plain = append(plain, l)
		}
	}
	c.readTogether(ctx, by, plain)
	c.readTogether(c.wantNewer(ctx, newer), by, newer)
}

// wantNewer returns a context for the reads of some lookups that have rejected a value.
func (c *Cache[K, V]) wantNewer(ctx context.Context, all []*lookup[K, V]) context.Context {
	if len(all) == 0 || !c.store.Authority.IsInCluster() { // it would evict only a hidden value
		return ctx
	}
	outdated := make(map[string]uint64, len(all))
	for _, l := range all {
		outdated[l.asked] = l.outdated
	}
	return c.inner.WantNewer(ctx, outdated)
}

func (c *Cache[K, V]) readTogether(ctx context.Context, by *caller, reading []*lookup[K, V]) {
	keys := make([]string, len(reading))
	for i, l := range reading {
		keys[i] = l.asked
	}
	switch len(keys) {
	case 0:
	case 1: // so that it is loaded by Load, and not by LoadMany
		var a keystate.Answer
		err := c.inner.Read(ctx, c.since(by), keys[0], &a)
		c.take(by, reading[0], &a, err)
	default:
		c.inner.ReadMany(ctx, c.since(by), keys, func(i int, r *keystate.Outcome) { c.take(by, reading[i], &r.Answer, r.Err) })
	}
}

// check applies the rule to the entries of some lookups, and returns the lookups that must read
// again. It reads the tags of all of them together.
func (c *Cache[K, V]) check(ctx context.Context, by *caller, all []*lookup[K, V]) (open []*lookup[K, V]) {
	var tags []string
	for _, l := range all {
		if l.err == nil && l.entry != nil && !l.isFirstLoad(by) {
			l.unconfirmed = c.confirm(l)
			c.evictEarlierStamps(l)
		}
		if l.err == nil && (l.source != fromHere || !l.isLoadedAfter(by)) {
			tags = appendTags(tags, l.unconfirmed)
		}
	}
	now := c.tags.read(ctx, tags)
	return slices.DeleteFunc(all, func(l *lookup[K, V]) bool {
		switch {
		case l.err != nil:
			return !errors.Is(l.err, keystate.ErrNoLoader) || !c.retryWithoutLoader(l)
		case l.entry == nil:
			return false
		case c.isBehindForQuorum(l.entry, by) && (!l.isLoadedAfter(by) || l.hasPartsOfOthers()):
			l.source = fromHere // the owner keeps its value for the other members
			l.discard()
			return false
		case l.isLoadedAfter(by):
			l.isExempt = c.isBehindForQuorum(l.entry, by)
			return !c.disagrees(by, l, &now) && c.accept(by, l)
		}
		return c.compare(l, &now) && (l.err != nil || c.accept(by, l))
	})
}

func (l *lookup[K, V]) isLoadedAfter(by *caller) bool { return l.loadBegan > by.instant }

// hasPartsOfOthers reports whether another member has built a lookup's entry from cached values.
// That member does not know this one's deadlines.
func (l *lookup[K, V]) hasPartsOfOthers() bool {
	return l.source != fromHere && l.from != keystate.FromOrigin && l.entry.hasParts()
}

// isFirstLoad reports whether a lookup knows of no earlier value than its entry, all of whose data
// were read during the Get. Many keys are read only once, so the next Get begins the watches.
func (l *lookup[K, V]) isFirstLoad(by *caller) bool {
	return l.isLoadedAfter(by) && l.outcome.last == nil && l.rejections == 0 && !l.entry.hasParts()
}

// confirm returns the stamps of a lookup's entry that this member cannot confirm by itself. If
// there are none, it watches them for the next hit.
func (c *Cache[K, V]) confirm(l *lookup[K, V]) (unconfirmed []stamp) {
	store, own := c.tags.store, l.entry.tagsWatch.Load()
	if own.Holds(store.Now()) {
		return nil
	}
	if own != nil {
		l.lastWatch = own
	}
	watch, unconfirmed := store.Watch(l.entry.stamps, l.lastWatch)
	if watch != nil {
		l.entry.tagsWatch.Store(watch)
	}
	return unconfirmed
}

// evictEarlierStamps makes this member ask the owner for a tag of the lookup's key, if its own
// stamp is much older than the value. Otherwise a replica would reject a current value:
//
//  1. The owner drops the tag, which no value has. The replica keeps its stamp.
//  2. The owner loads the key again, with a new stamp whose replication it defers.
func (c *Cache[K, V]) evictEarlierStamps(l *lookup[K, V]) {
	if !l.entry.hasVersion() || l.entry.cas < uint64(longestRemoval) {
		return
	}
	tags := c.tags.store
	for _, s := range l.unconfirmed {
		isOfKey := s.Value != "" && strings.HasPrefix(s.Key, c.keyTags)
		held, ok := tags.Raw.Peek(s.Key)
		differs := ok && string(held.Value) != s.Value
		if isOfKey && differs && !tags.Members.View().Owns(tags.Space.Hash(s.Key)) {
			c.tags.inner.Evict(s.Key, l.entry.cas-uint64(longestRemoval))
		}
	}
}

// rejectIfRefuted rejects the last entry of a lookup if this member knows that one of its stamps
// has changed. That is the usual cause of a miss, and needs no read of the value or its tags.
func (c *Cache[K, V]) rejectIfRefuted(l *lookup[K, V]) {
	if l.entry == nil {
		return
	}
	now, isRefuted := l.lastWatch.Refutation()
	if !isRefuted {
		return
	}
	l.outcome.rejected = meter.LostTag
	if followsInvalidation(string(now.Value)) {
		l.outcome.rejected = meter.Invalidation
	}
	c.tags.warnOfEvictions()
	l.reject(now.Version)
}

// compare rejects the entry of a lookup and returns false if one of its stamps has changed. If a
// present stamp is missing, the lookup fails.
func (c *Cache[K, V]) compare(l *lookup[K, V], now *readings) bool {
	cause := meter.Unknown
	var changed uint64
	for _, s := range l.unconfirmed {
		is, known := now.of(s.Key)
		switch {
		case !known:
			l.err = now.err
			return true
		case is.stamp == s.Value:
			continue
		case s.Value == "" || followsInvalidation(is.stamp):
			cause = meter.Invalidation
		case cause == meter.Unknown:
			cause = meter.LostTag
		}
		changed = max(changed, is.version)
	}
	if cause != meter.Unknown {
		l.outcome.rejected = cause
		c.tags.warnOfEvictions()
		l.reject(changed)
	}
	return cause == meter.Unknown
}

// reject prepares a lookup to ask for a newer value than its entry. changed is the version of a
// stamp that the entry lacks. If that is the earlier one, as after a partition, the owner may have
// a value that is earlier too, and yet current.
func (l *lookup[K, V]) reject(changed uint64) {
	e := l.entry
	if l.isRead || (e.hasVersion() && e.cas < changed) {
		l.outdated = e.cas
	}
	l.hadLease = e.isLeased
	l.rejections++
	if l.rejections >= maxRejections {
		l.source = fromHere
	}
	l.discard()
}

// discard makes a lookup do without its entry.
func (l *lookup[K, V]) discard() {
	if l.staleValue == l.entry {
		l.staleValue = nil
	}
	l.seen = max(l.seen, l.entry.keptAt())
	l.entry, l.unconfirmed = nil, nil
	l.isExempt = false
}

// accept is called for an entry whose stamps allow the Get to return it. It reports whether the
// lookup has ended.
func (c *Cache[K, V]) accept(by *caller, l *lookup[K, V]) bool {
	e := l.entry
	switch {
	case e.isUnsendable && !e.isOwn:
		l.source = fromHere
		l.discard()
		return false
	case e.isForeign || (l.source == fromType && l.from == keystate.FromStale):
		c.passOver(l)
		return false
	case e.isOwn && !l.isRead:
		return c.serveOwn(l)
	case !l.isFirstLoad(by):
		c.watchValue(e)
	}
	return true
}

// disagreement is a stamp that this member has, and that another member's load has not seen.
type disagreement struct {
	stamp
	since time.Time
}

// longestRemoval is longer than it takes the owner of a tag to tell its replicas of a removal.
const longestRemoval = time.Second

// disagreementPauses are the waits for a new stamp to reach the owner of a value.
var disagreementPauses = [...]time.Duration{0, 2 * time.Millisecond, 10 * time.Millisecond}

// disagrees reports whether a load that began after the Get has missed a stamp that is older than
// the Get. A new stamp is probably on its way to the owner, so the lookup asks again. Otherwise
// the owner may have missed an invalidation, and each further Get would cause another load there.
// So the lookup turns to this member. If that lasts, it is logged.
func (c *Cache[K, V]) disagrees(by *caller, l *lookup[K, V], now *readings) bool {
	waited := c.tags.store.Now() - by.began
	i := slices.IndexFunc(l.unconfirmed, func(s stamp) bool {
		is, known := now.of(s.Key)
		return known && s.Value != "" && s.Value != is.stamp && c.store.Clock.Since(is.version) > waited
	})
	if i < 0 || l.source == fromHere {
		return false
	}
	tag := l.unconfirmed[i].Key
	is, _ := now.of(tag)
	mayAskAgain := l.disagreements < len(disagreementPauses) && l.rejections+1 < maxRejections
	if mayAskAgain && c.store.Clock.Since(is.version) < longestRemoval {
		l.pause = disagreementPauses[l.disagreements]
		l.disagreements++
		l.reject(is.version)
		return true
	}
	switch first := c.disagreement.Load(); {
	case first == nil || !c.tags.hasHere(first.stamp):
		c.disagreement.Store(&disagreement{stamp{Key: tag, Value: is.stamp}, time.Now()})
	case time.Since(first.since) > longestRemoval:
		c.warnings.Do(func() {
			log := c.tags.node.Logger()
			log.Warn().Str("group", c.group.Name()).Str("tag", c.tags.store.Keys.ForLog(first.Key)).
				Msg("members disagree about whether a tag was invalidated; loading values locally; check connectivity between members")
		})
	}
	l.source = fromHere
	return true
}
