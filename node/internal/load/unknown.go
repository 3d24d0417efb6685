package load

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/p2pcache/p2pcache/node/internal/keystate"
	"github.com/p2pcache/p2pcache/node/internal/message"
	"github.com/p2pcache/p2pcache/node/internal/peers"
	"github.com/p2pcache/p2pcache/node/internal/task"
	"github.com/p2pcache/p2pcache/node/internal/tenure"
)

// A replicated group without an origin has the only copies of its values, such as sessions. Its
// callers must be able to tell a key that is gone from one that cannot be read at the moment. So
// after a search has found nothing, the key is absent only if:
//
//   - this member hides no entry of it, and
//   - each member that may have an entry which this one lacks has said that it has none.
//
// A holder that has had all entries of its keys for a while need not ask other members. Members
// that have left or were declared failed are not asked, so the errors stop when the fault ends.

var (
	errHidden   = errors.New("a member that may have the key cannot serve it until it has synced the writes that it missed")
	errOnDisk   = errors.New("a member that may have the key has not restored its snapshot from disk yet")
	errNotAsked = errors.New("cannot read the key from a member that is still syncing writes that it missed")
)

// ReportsUnknown reports whether a read of a key that may exist but cannot be read returns an error
// instead of a miss. That applies to replicated groups without an origin.
func (g *Group) ReportsUnknown() bool {
	return !g.HasOrigin && g.Members.View().MostReplicas(g.Replicas) > 1
}

// Withheld returns why this member does not serve an entry that it may have for a key, or nil.
func (g *Group) Withheld(hash uint64, key string) error {
	switch {
	case g.Withholds(key):
		return errHidden
	// A minimum version means that a write has superseded the entry in the snapshot.
	case g.Snapshot.Withholds(key) && g.KeyState.MinVersion(hash, key) == 0:
		return errOnDisk
	}
	return nil
}

// confirmAbsence is called after a search has not found a key. It returns an Absent answer, or the
// value if a last check finds one. It fails with a *message.UnreachableError if the key may exist.
func (g *Group) confirmAbsence(ctx context.Context, hash uint64, key string) (keystate.Answer, error) {
	absent := keystate.Answer{Absent: true, From: keystate.FromOrigin}
	if !g.ReportsUnknown() {
		return absent, nil
	}
	withheld := g.Withheld(hash, key)
	a, ok, silent := g.askWitnesses(ctx, hash, key)
	if !ok { // the entry may have been handed off to this member, or have become visible
		a, ok = g.Lookup(key)
	}
	withheld = cmp.Or(withheld, g.Withheld(hash, key))
	switch {
	case ok:
		return a, nil
	case withheld != nil:
		return keystate.Answer{From: keystate.FromOrigin}, g.unreachableHere(withheld)
	case silent != nil:
		return keystate.Answer{From: keystate.FromOrigin}, silent
	}
	return absent, nil
}

// CheckMiss validates the Absent answer a, which may be from another member. If this member hides
// an entry for the key, it waits for the journals until half a term after the time since. It fails
// with a *message.UnreachableError if the entry stays hidden, and replaces *a if it is current.
func (g *Group) CheckMiss(ctx context.Context, since time.Time, key string, a *keystate.Answer) error {
	if !g.Withholds(key) || !g.ReportsUnknown() {
		return nil
	}
	g.AwaitJournals(ctx, key, g.Tenure.Term()/2-time.Since(since))
	if g.Withholds(key) {
		return g.unreachableHere(errHidden)
	}
	if held, ok := g.Fresh(key); ok && !g.IsElsewhere(g.Space.Hash(key)) {
		*a = held
	}
	return nil
}

func (g *Group) unreachableHere(why error) error {
	return &message.UnreachableError{Members: []string{g.Members.View().Me.Name}, Err: why}
}

// askWitnesses peeks at the peers that Group.witnesses lists, and returns the newest fresh value.
// The error names the peers that gave no definite answer and may still have the key.
func (g *Group) askWitnesses(ctx context.Context, hash uint64, key string) (_ keystate.Answer, ok bool, _ error) {
	members := g.witnesses(g.Members.View(), hash)
	if len(members) == 0 {
		return keystate.Answer{}, false, nil
	}
	ctx, cancel := context.WithTimeout(ctx, lonePeekTimeout)
	defer cancel()
	errs := make([]error, len(members))
	var mu sync.Mutex // guards best and ok
	var best found
	task.Each(len(members), func(i int) {
		held, err := g.sendPeek(ctx, message.Peek{AcceptsStale: true, IsLastResort: true}, hash, key, members[i])
		if err != nil && !errors.Is(err, message.ErrNotHeld) && g.mayReturn(members[i], err) {
			// Do not wrap err: callers must not mistake a peek's timeout for their own deadline.
			errs[i] = &message.UnreachableError{Members: []string{members[i].Name}, Err: errors.New(err.Error())}
		}
		mu.Lock()
		defer mu.Unlock()
		if err == nil && !held.life.IsStale() && (!ok || held.isBetterThan(&best)) {
			best, ok = held, true
		}
	})
	return best.Answer, ok, message.Merge(errs...)
}

// witnesses returns the peers that may have an entry of the keys with hash which this member lacks.
func (g *Group) witnesses(v *peers.View, hash uint64) []*peers.Peer {
	replicas := v.MostReplicas(g.Replicas)
	names := g.Tenure.Audience().YetToHandOff(hash, replicas)
	isNewcomer := g.isRecent(g.Made) || g.isRecent(g.Tenure.Joined())
	mayLack := g.mayLackEntries(v, hash)
	for _, p := range nearby(v, hash) {
		id := tenure.ID(p.ID)
		switch {
		case g.Tenure.Audience().MayHaveAnyKey(p.Name):
		case isNewcomer && g.Tenure.MustCatchUp(id): // p has not announced its entries
		case mayLack && !v.IsOnRing(p) && v.HeldBefore(hash, p, g.Replicas):
		default:
			continue
		}
		names = append(names, p.Name)
	}
	if mayLack {
		for _, p := range peers.WithoutSelf(v.Holders(hash, g.Replicas)) {
			names = append(names, p.Name)
		}
	}
	return v.FindAll(names)
}

// mayLackEntries reports whether other holders of the keys with hash may have entries that this
// member lacks. It ignores joins, after which holders announce such entries: see tenure.Audience.
func (g *Group) mayLackEntries(v *peers.View, hash uint64) bool {
	hasMissedWrites := g.MemberState.MayMissWrites() || !g.Tenure.Trusts(0) || g.isRecent(g.MissedWrite.Time())
	replacesHolder := g.isRecent(g.LostMember.Time()) && !v.HasAlwaysHeld(hash, g.Replicas)
	return !v.Holds(hash, g.Replicas) || hasMissedWrites || replacesHolder || g.Snapshot.IsRestoring()
}

// isRecent reports whether entries may still be on their way after an event.
func (g *Group) isRecent(event time.Time) bool {
	return time.Since(event) < peers.WarmFor+g.Handoff.Longest()
}

// mayReturn reports whether a peer whose peek has failed with err may still serve its entries.
func (g *Group) mayReturn(p *peers.Peer, err error) bool {
	v := g.Members.View()
	if slices.Contains(v.Unreached, p.ID) { // it has just left the ring, and hands off what it has
		return true
	}
	if now := v.Find(p.Name); now == nil || now.ID != p.ID || v.Lacks(now) || p.HasLeft() {
		return false
	}
	hasStopped := p.Refusing() > 0 || errors.Is(err, message.ErrLeft)
	return v.IsOnRing(p) || !hasStopped
}
