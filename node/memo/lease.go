package memo

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/internal/keystate"
	"github.com/p2pcache/p2pcache/node/internal/loadlease"
	"github.com/p2pcache/p2pcache/node/internal/origin"
)

// A part that a loader needs is loaded on the loader's member, under a lease from the part's owner:
// see package loadlease. So is a key whose caller has a function. Its entry is an own one with a
// version: see own.go.
//
// Most such values are invalidated again, or only ever read here. So they are encoded when they
// leave the member, and until then a deep copy is used instead of the decoded value.

// takesLease reports whether a lookup that would ask the owner may load its key here instead.
func (c *Cache[K, V]) takesLease(ctx context.Context, l *lookup[K, V]) bool {
	switch {
	case c.leases == nil || l.source != fromOwner:
		return false
	case l.hadLease && c.leases.Holds(l.name): // so the owner cannot have a newer value
		return true
	case !c.leases.IsOffered(ctx):
		return false
	}
	if l.outdated != 0 {
		c.inner.Evict(l.name, l.outdated)
	}
	return c.leases.TakeOwn(l.name)
}

func (l *lookup[K, V]) useLease() { l.entry, l.source, l.isGranted = nil, fromHere, true }

// deferEncoding replaces the result of a leased load by a copy, and reports whether that is as good
// as a round trip through the codec.
func (c *Cache[K, V]) deferEncoding(l *load[K, V]) bool {
	// A value that may exceed MaxValueBytes must be encoded to find that out.
	const sizeMargin = 8
	switch {
	case c.cloner == nil || c.cfg.Strict:
		return false
	case c.json == nil && !c.checker.trustsCodec():
		return false
	case c.json != nil && !c.json.Survives(&l.result):
		return false
	}
	clone := c.cloner.Clone(l.result)
	l.heapBytes = c.sizer.Size(&clone)
	if sizeMargin*(l.heapBytes+int64(l.head.stampsLength())) > int64(c.maxValueBytes()) {
		return false
	}
	l.result = clone
	return true
}

// leasedEntryOf is entryOf for a load under a lease.
func (c *Cache[K, V]) leasedEntryOf(l *load[K, V], version uint64) (e *entry[V]) {
	if l.value.Data != nil {
		e = c.entryOf(l)
		e.encoded = l.value.Data
		e.bytes += int64(len(e.encoded))
	} else {
		e = &entry[V]{head: l.head, name: l.name, value: l.result}
		e.bytes = c.sizeWith(e, func(*V) int64 { return l.heapBytes }) + int64(e.stampsLength())
		c.audit(e)
	}
	e.isLeased = true
	e.isVersioned = !e.is(inexact)
	e.cas = version
	return e
}

// writeBack has a new leased entry sent to its owner.
func (c *Cache[K, V]) writeBack(e *entry[V]) {
	if e.is(unkept) {
		return
	}
	loaded := loadlease.Loaded{Value: e, Bytes: e.bytes, Version: e.cas, TTL: e.life, Mark: e.mark}
	if e.expires != 0 {
		loaded.Needed = max(e.due-c.store.Now(), 1)
	}
	c.leases.WriteBack(e.name, loaded)
}

// lastEntry returns the member's entry of a key, or nil. An evicted one counts until its owner has
// it.
func (c *Cache[K, V]) lastEntry(key K, name string) *entry[V] {
	if e := c.decoded.get(c.keptKey(name, key)); e != nil {
		return e
	}
	e, _ := c.leases.Unwritten(name).(*entry[V])
	return e
}

// lessee implements loadlease.Lessee.
type lessee[K comparable, V any] struct{ *Cache[K, V] }

func (lessee[K, V]) MayLease(key string) bool { return !strings.HasPrefix(key, typedMark) }

func (c lessee[K, V]) Encode(value any) []byte {
	e := value.(*entry[V])
	if _, isOutdated := e.tagsWatch.Load().Refutation(); isOutdated {
		return nil
	}
	data := c.encodeLeased(e)
	if string(data) == notSent {
		return nil
	}
	return data
}

// encodeLeased returns the group's value for a leased entry, or notSent.
func (c *Cache[K, V]) encodeLeased(e *entry[V]) (data []byte) {
	if e.encoded != nil {
		return e.encoded
	}
	l := &load[K, V]{asked: e.name, name: e.name, loaded: loaded[V]{result: e.value, found: !e.is(absent), head: e.head}}
	l.key, _ = c.keys.parse(e.name) // it was loaded
	defer func() {
		if cause := recover(); cause != nil { // no load is left that could fail
			_ = c.withhold(l, noEncoding, c.filterOf(l).Error(fmt.Errorf("the codec panicked: %v", cause)))
			data = l.value.Data
		}
	}()
	_ = c.encode(l) // it fails only in a Strict cache, which defers nothing
	return l.value.Data
}

func (c lessee[K, V]) Recall(ctx context.Context, keys []string, mayLoad bool) []origin.Recalled {
	by := caller{began: c.tags.store.Now(), instant: c.store.KeyState.Now()}
	lookups := make([]lookup[K, V], len(keys))
	var loadable, others []*lookup[K, V]
	for i, name := range keys {
		l := &lookups[i]
		l.name, l.asked, l.source = name, name, fromHere
		key, err := c.keys.parse(name)
		if err != nil {
			continue
		}
		l.key = key
		if c.calls.has(name) || (mayLoad && c.loader.exists()) {
			loadable = append(loadable, l)
		} else {
			others = append(others, l)
		}
		l.entry = c.leasedEntry(key, name) // last, because a call ends after its entry is kept
	}
	c.renew(ctx, &by, loadable)
	c.check(ctx, &by, others)
	results := make([]origin.Recalled, len(keys))
	for i := range lookups {
		results[i] = c.recalled(&by, &lookups[i])
	}
	return results
}

// leasedEntry returns the result of the member's last leased load of a key, or nil. The owner's
// answer to an earlier recall may have replaced it here, although the owner has not stored it.
func (c *Cache[K, V]) leasedEntry(key K, name string) *entry[V] {
	e := c.lastEntry(key, name)
	if e != nil && !e.isLeased {
		e, _ = c.leases.Unwritten(name).(*entry[V])
	}
	if e == nil || e.isUnsendable {
		return nil
	}
	return e
}

// recalled returns the answer to a recall. It leaves the key to the owner if the lookup has failed
// for a reason of this member.
func (c *Cache[K, V]) recalled(by *caller, l *lookup[K, V]) origin.Recalled {
	e := l.entry
	failed, ofLoader := errors.AsType[*node.OriginError](l.err)
	switch {
	case errors.Is(l.err, node.ErrTooLarge): // the owner may have another limit
		return origin.Recalled{}
	case errors.Is(l.err, keystate.ErrNoLoader): // the owner may have a volunteer
		return origin.Recalled{}
	case ofLoader && l.isRead:
		return origin.Recalled{Err: failed.Err, Mark: l.mark, IsAnswered: true, IsNew: l.isLoadedAfter(by)}
	case l.err != nil || e == nil || !e.isLeased:
		return origin.Recalled{}
	}
	r := origin.Recalled{Mark: e.mark, Private: l.isPrivate, IsAnswered: true, IsNew: l.isLoadedAfter(by)}
	r.Data = c.encodeLeased(e)
	r.TTL = e.lifeAt(c.store.Now())
	if e.is(unkept) || string(r.Data) == notSent {
		r.TTL = -1
	}
	return r
}
