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
func (r *Runner) ReportsUnknown() bool {
	return !r.Store.HasOrigin && r.Store.Members.View().MostReplicas(r.Store.Replicas) > 1
}

// Withheld returns why this member does not serve an entry that it may have for a key, or nil.
func (r *Runner) Withheld(hash uint64, key string) error {
	switch {
	case r.Store.Withholds(key):
		return errHidden
	// A minimum version means that a write has superseded the entry in the snapshot.
	case r.Snapshot.Withholds(key) && r.Store.KeyState.MinVersion(hash, key) == 0:
		return errOnDisk
	}
	return nil
}

// confirmAbsence is called after a search has not found a key. It returns an Absent answer, or the
// value if a last check finds one. It fails with a *message.UnreachableError if the key may exist.
func (r *Runner) confirmAbsence(ctx context.Context, hash uint64, key string) (keystate.Answer, error) {
	absent := keystate.Answer{Absent: true, From: keystate.FromOrigin}
	if !r.ReportsUnknown() {
		return absent, nil
	}
	withheld := r.Withheld(hash, key)
	a, ok, silent := r.askWitnesses(ctx, hash, key)
	if !ok { // the entry may have been handed off to this member, or have become visible
		a, ok = r.Store.Lookup(key)
	}
	withheld = cmp.Or(withheld, r.Withheld(hash, key))
	switch {
	case ok:
		return a, nil
	case withheld != nil:
		return keystate.Answer{From: keystate.FromOrigin}, r.unreachableHere(withheld)
	case silent != nil:
		return keystate.Answer{From: keystate.FromOrigin}, silent
	}
	return absent, nil
}

// CheckMiss validates the Absent answer a, which may be from another member. If this member hides
// an entry for the key, it waits for the journals until half a term after the time since. It fails
// with a *message.UnreachableError if the entry stays hidden, and replaces *a if it is current.
func (r *Runner) CheckMiss(ctx context.Context, since time.Time, key string, a *keystate.Answer) error {
	if !r.Store.Withholds(key) || !r.ReportsUnknown() {
		return nil
	}
	r.Store.AwaitJournals(ctx, key, r.Store.Tenure.Term()/2-time.Since(since))
	if r.Store.Withholds(key) {
		return r.unreachableHere(errHidden)
	}
	if held, ok := r.Store.Fresh(key); ok && !r.Store.IsElsewhere(r.Store.Space.Hash(key)) {
		*a = held
	}
	return nil
}

func (r *Runner) unreachableHere(why error) error {
	return &message.UnreachableError{Members: []string{r.Store.Members.View().Me.Name}, Err: why}
}

// askWitnesses peeks at the peers that Runner.witnesses lists, and returns the newest fresh value.
// The error names the peers that gave no definite answer and may still have the key.
func (r *Runner) askWitnesses(ctx context.Context, hash uint64, key string) (_ keystate.Answer, ok bool, _ error) {
	members := r.witnesses(r.Store.Members.View(), hash)
	if len(members) == 0 {
		return keystate.Answer{}, false, nil
	}
	ctx, cancel := context.WithTimeout(ctx, lonePeekTimeout)
	defer cancel()
	errs := make([]error, len(members))
	var mu sync.Mutex // guards best and ok
	var best found
	task.Each(len(members), func(i int) {
		held, err := r.sendPeek(ctx, message.Peek{AcceptsStale: true, IsLastResort: true}, hash, key, members[i])
		if err != nil && !errors.Is(err, message.ErrNotHeld) && r.mayReturn(members[i], err) {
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
func (r *Runner) witnesses(v *peers.View, hash uint64) []*peers.Peer {
	replicas := v.MostReplicas(r.Store.Replicas)
	names := r.Store.Tenure.Audience().YetToHandOff(hash, replicas)
	isNewcomer := r.isRecent(r.Made) || r.isRecent(r.Store.Tenure.Joined())
	mayLack := r.mayLackEntries(v, hash)
	for _, p := range nearby(v, hash) {
		id := tenure.ID(p.ID)
		switch {
		case r.Store.Tenure.Audience().MayHaveAnyKey(p.Name):
		case isNewcomer && r.Store.Tenure.MustCatchUp(id): // p has not announced its entries
		case isNewcomer && slices.Contains(r.Claim.Unaware(), p.Name): // nor has it yet
		case mayLack && !v.IsOnRing(p) && v.HeldBefore(hash, p, r.Store.Replicas):
		default:
			continue
		}
		names = append(names, p.Name)
	}
	if mayLack {
		for _, p := range peers.WithoutSelf(v.Holders(hash, r.Store.Replicas)) {
			names = append(names, p.Name)
		}
	}
	return v.FindAll(names)
}

// mayLackEntries reports whether other holders of the keys with hash may have entries that this
// member lacks. It ignores joins, after which holders announce such entries: see tenure.Audience.
func (r *Runner) mayLackEntries(v *peers.View, hash uint64) bool {
	hasMissedWrites := r.Store.MemberState.MayMissWrites() || !r.Store.Tenure.Trusts(0) || r.isRecent(r.Store.MissedWrite.Time())
	replacesHolder := r.isRecent(r.LostMember.Time()) && !v.HasAlwaysHeld(hash, r.Store.Replicas)
	return !v.Holds(hash, r.Store.Replicas) || hasMissedWrites || replacesHolder || r.Snapshot.IsRestoring()
}

// isRecent reports whether entries may still be on their way after an event.
func (r *Runner) isRecent(event time.Time) bool {
	return time.Since(event) < peers.WarmFor+r.Handoff.Longest()
}

// mayReturn reports whether a peer whose peek has failed with err may still serve its entries.
func (r *Runner) mayReturn(p *peers.Peer, err error) bool {
	v := r.Store.Members.View()
	if slices.Contains(v.Unreached, p.ID) { // it has just left the ring, and hands off what it has
		return true
	}
	if now := v.Find(p.Name); now == nil || now.ID != p.ID || v.Lacks(now) || p.HasLeft() {
		return false
	}
	hasStopped := p.Refusing() > 0 || errors.Is(err, message.ErrLeft)
	return v.IsOnRing(p) || !hasStopped
}
