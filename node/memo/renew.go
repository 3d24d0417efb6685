package memo

import (
	"cmp"
	"context"
	"hash/maphash"
	"math/rand/v2"
	"slices"
	"sync/atomic"
	"time"

	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/internal/keystate"
	"github.com/p2pcache/p2pcache/node/internal/meter"
	"github.com/p2pcache/p2pcache/node/internal/visibility"
)

// A Get may return a value for one of two reasons. Either each of its stamps was current at some
// time during the Get. Or its load has begun after the Get, which is called fresh here. The second
// reason ends a Get whose tags change all the time.
//
// A Get that finds an outdated value takes these steps, until it has a value to return:
//
//  1. It asks the owner for a newer value, which is one request and no write. The answer is never
//     fresh. It tries twice, because the owner may learn of a removal a moment after the caller.
//  2. It deletes the value by its CAS number, and reads the key again. Only one caller's deletion
//     succeeds, and all share the next load. That is fresh for this caller alone: the others may
//     get the result of a refresh that began before the removal. They try twice.
//  3. It reads an alias that is named after the outdated value. All callers in its place share that
//     load.
//  4. It reads an alias that this node has made up since the Get began. That load is fresh. This
//     node owns the alias, so the value gets the stamps that this node sees.
//
// A value of another type is foreign. Its owner may run the other program, and would only load it
// alike. So a Get takes step 1 once at most, and not at all soon after it has seen such a load.
// Then it reads the first alias that this node owns. All callers on the node share that load, and
// the group's value stays for the members that can use it. Step 4 follows if necessary.

const (
	maxRequests  = 2
	maxDeletions = 2

	// deletePatience limits step 2. An owner that has died takes no writes for several seconds.
	deletePatience = time.Second

	// longestRemoval is longer than members disagree about a tag that is being removed.
	longestRemoval = time.Second

	// ownFor is for how long a node keeps the value of an alias.
	ownFor = 5 * time.Second

	// foreignFor replaces ownFor if the group's value is foreign. For as long after a foreign load,
	// the node expects more of them.
	foreignFor = time.Minute

	// maxAliasTries is many times the members of a large cluster.
	maxAliasTries = 2000
)

// renewal is how far a lookup has got with these steps.
type renewal struct {
	alias string // what is read in place of the key; empty in steps 1 and 2
	isNew bool   // the entry was just decoded
	fresh bool
	isOwn bool // the alias is one that this node owns

	metForeign bool // the group's value was foreign

	lastWatch   *visibility.Watch // on the tags of the key's last entry that had one
	unconfirmed []stamp           // those of the entry that this node could not confirm by itself

	requests  int // how often it has taken step 1
	deletions int
	deleted   uint64             // the CAS number of the last deletion
	first     map[string]reading // the stamps that the first check has read
}

// renew checks the entries of some lookups, and replaces those that are outdated.
func (c *Cache[K, V]) renew(ctx context.Context, open []*lookup[K, V]) {
	made := c.aliases.made.Load()
	for open = c.check(ctx, open); len(open) > 0; open = c.check(ctx, open) {
		var deleting []*lookup[K, V]
		outdated := make(map[string]uint64)
		for _, l := range open {
			c.decoded.drop(l.key, l.entry)
			switch e := l.entry; {
			case e.isForeign && c.mayReplaceForeign(l):
				outdated[l.name] = e.cas
				l.requests = maxRequests
			case (e.isForeign || e.replacesForeign) && !l.isOwn:
				l.alias = c.ownAlias(l.name, 0)
				l.fresh, l.isOwn, l.metForeign = false, true, true
			case l.fresh || l.alias != "" || (e.is(unkept) && e.ownUntil.IsZero()):
				l.alias = c.ownAlias(l.name, c.aliases.after(made, l.name))
				l.fresh, l.isOwn = true, true
			case c.mayAskForNewer(l):
				outdated[l.name] = e.cas
				l.requests++
			case l.deletions == maxDeletions || l.deleted == e.cas: // a stale value counts as missing
				l.alias = aliasOf(l.name, e.cas)
			default:
				deleting = append(deleting, l)
			}
		}
		c.delete(ctx, deleting)
		for _, l := range open {
			if l.entry = nil; !l.fresh { // another caller may have got a value in the meantime
				l.entry = c.decoded.get(l.key)
			}
		}
		c.read(c.inner.WantNewer(ctx, outdated), open)
	}
}

// mayReplaceForeign reports whether the owner of a foreign value may be of this node's type.
func (c *Cache[K, V]) mayReplaceForeign(l *lookup[K, V]) bool {
	if l.alias != "" || l.requests == maxRequests {
		return false
	}
	return c.store.Members.View().Owns(c.store.Space.Hash(l.name)) || !c.sawForeignLoad.IsWithin(foreignFor)
}

// mayAskForNewer reports whether the next step of a lookup is the first. If tags are evicted, a new
// value may have lost one already, and only a fresh load ends the Get.
func (c *Cache[K, V]) mayAskForNewer(l *lookup[K, V]) bool {
	isFutile := l.isNew && c.tags.mayEvict()
	return l.requests < maxRequests && l.deletions == 0 && l.entry.ownUntil.IsZero() && !isFutile
}

// delete is the first half of step 2.
func (c *Cache[K, V]) delete(ctx context.Context, all []*lookup[K, V]) {
	if len(all) == 0 {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, deletePatience)
	defer cancel()
	updates := make([]node.KeyUpdate, len(all))
	for i, l := range all {
		updates[i] = node.KeyUpdate{Key: l.name, Update: node.Update{Op: node.Delete, CAS: l.entry.cas}}
	}
	c.group.UpdateMany(ctx, updates)
	for i, l := range all {
		l.fresh, l.deleted = updates[i].Err == nil, l.entry.cas
		l.deletions++
	}
}

// read gets the group's values for some lookups.
func (c *Cache[K, V]) read(ctx context.Context, all []*lookup[K, V]) {
	keys := make([]string, len(all))
	for i, l := range all {
		keys[i], l.isNew = cmp.Or(l.alias, l.name), false
	}
	if len(all) == 1 { // so that it is loaded by Load, like a key that is missing
		var a keystate.Answer
		err := c.inner.Read(ctx, keys[0], &a)
		c.take(all[0], &a, err)
		return
	}
	c.inner.ReadMany(ctx, keys, func(i int, r *keystate.Outcome) { c.take(all[i], &r.Answer, r.Err) })
}

// noteForeign is called for a lookup that has read a foreign value. A node that is off the ring
// owns no alias, so it may get one under an alias too. It then loads the key without the group.
func (c *Cache[K, V]) noteForeign(ctx context.Context, l *lookup[K, V]) {
	l.outcome.rejected = meter.ChangedType
	if isLoad(l.from) {
		c.sawForeignLoad.Note()
	}
	if !l.isOwn {
		return
	}
	if l.entry.shape != c.shape {
		v, err := c.loadWithoutGroup(ctx, l.alias)
		if err != nil {
			l.err = &node.OriginError{Err: err}
			return
		}
		c.takeNew(l, v.Data, 0)
	}
	l.entry.isForeign = false // if it has an error, this node's codec cannot decode its own values
}

// check reads the tags of some lookups together, and returns those lookups that need another step.
func (c *Cache[K, V]) check(ctx context.Context, all []*lookup[K, V]) (open []*lookup[K, V]) {
	var tags []string
	for _, l := range all {
		if l.err == nil && l.entry.isForeign {
			c.noteForeign(ctx, l)
		}
		if l.err == nil && !l.entry.isForeign {
			l.unconfirmed = c.confirm(l)
			tags = appendTags(tags, l.unconfirmed)
		}
	}
	slices.Sort(tags)
	now, err := c.tags.read(ctx, slices.Compact(tags))
	hasEnded := func(l *lookup[K, V]) bool { return l.err != nil || (!l.entry.isForeign && c.settle(l, now, err)) }
	return slices.DeleteFunc(all, hasEnded)
}

// confirm returns the stamps of a lookup's entry that this node cannot confirm by itself. If there
// are none, it watches them for the next hit.
func (c *Cache[K, V]) confirm(l *lookup[K, V]) (unconfirmed []stamp) {
	store, own := c.tags.store, l.entry.tagsWatch.Load()
	if own.Holds(store.Now()) {
		return nil
	}
	l.lastWatch = cmp.Or(own, l.lastWatch)
	watch, unconfirmed := store.Watch(l.entry.stamps, l.lastWatch)
	if watch != nil {
		l.entry.tagsWatch.Store(watch)
	}
	return unconfirmed
}

// settle compares the entry of a lookup with the present stamps, and reports whether the lookup has
// ended. err is why some of these stamps are missing.
func (c *Cache[K, V]) settle(l *lookup[K, V], now map[string]reading, err error) bool {
	if l.first == nil {
		l.first = now
	}
	current, wasInvalidated := true, false
	for _, s := range l.unconfirmed {
		switch is, known := now[s.Key]; {
		case !known && !l.fresh: // the value may well be current, so it is not deleted
			l.err = err
			return true
		case known && is.stamp == s.Value:
		case known && l.fresh && l.alias == "" && s.Value != "" && is.stamp == l.first[s.Key].stamp:
			// This node has read the same stamp before and after a load that has got another one.
			// Further loads at that member might end alike.
			c.noteDisagreement(stamp{Key: s.Key, Value: is.stamp})
			return false
		default:
			current = false
			wasInvalidated = wasInvalidated || s.Value == "" || followsInvalidation(is.stamp)
		}
	}
	switch {
	case wasInvalidated:
		l.outcome.rejected = meter.Invalidation
	case !current:
		l.outcome.rejected = meter.LostTag
	}
	if !current {
		c.tags.warnOfEvictions()
	}
	if current && l.isNew {
		c.keep(l)
	}
	if current && l.alias == "" {
		c.watchValue(l.entry)
	}
	return current || l.fresh
}

// keep keeps an entry that is new and current for later Gets.
func (c *Cache[K, V]) keep(l *lookup[K, V]) {
	switch e := l.entry; {
	case l.alias == "" && e.is(unkept):
		return
	case l.alias == "":
	case e.is(uncached), e.is(absent) && !c.keepsAbsent():
		return
	case l.metForeign:
		e.ownUntil, e.replacesForeign = time.Now().Add(shorter(e.life, foreignFor)), true
	default:
		e.ownUntil = time.Now().Add(shorter(e.life, ownFor))
	}
	c.decoded.put(l.key, l.entry)
}

// disagreement is a stamp that this node has, and that another member's load has not seen.
type disagreement struct {
	stamp
	since time.Time
}

// noteDisagreement warns if members keep disagreeing about a stamp. They do so for a moment during
// each removal, until its owner has told the replicas.
func (c *Cache[K, V]) noteDisagreement(own stamp) {
	first := c.disagreement.Load()
	switch {
	case first == nil || !c.tags.hasHere(first.stamp):
		c.disagreement.Store(&disagreement{own, time.Now()})
	case time.Since(first.since) > longestRemoval:
		c.warnings.Do(func() {
			log := c.tags.node.Logger()
			log.Warn().Str("group", c.group.Name()).Str("tag", first.Key).
				Msg("members disagree about a tag, so this one loads values for itself: check that they reach each other")
		})
	}
}

// ownAlias returns the first alias from a number on that this node owns. If the node is off the
// ring, it returns any.
func (c *Cache[K, V]) ownAlias(name string, number uint64) (alias string) {
	n, self := c.tags.node, c.tags.node.Self().Name
	for try := range uint64(maxAliasTries) {
		alias = aliasOf(name, number+try)
		if owners := n.Owners(c.group.Name(), alias, 1); len(owners) == 0 || owners[0].Name == self {
			break
		}
	}
	return alias
}

// aliases has the numbers of the aliases for step 4. Callers that began before a number was made
// share it, and so the load. It is safe for concurrent use.
type aliases struct {
	made atomic.Uint64
	last [64]atomic.Pointer[aliasNumber] // by the hash of the key
}

type aliasNumber struct{ made, random uint64 }

var aliasSeed = maphash.MakeSeed()

// after returns a number for a key that nobody has used until so many were made.
func (a *aliases) after(made uint64, name string) uint64 {
	last := &a.last[maphash.String(aliasSeed, name)%uint64(len(a.last))]
	for {
		n := last.Load()
		if n != nil && n.made > made {
			return n.random
		}
		last.CompareAndSwap(n, &aliasNumber{a.made.Add(1), rand.Uint64()})
	}
}
