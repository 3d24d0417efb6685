package load

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/p2pcache/p2pcache/lru"
	"github.com/p2pcache/p2pcache/node/internal/expiry"
	"github.com/p2pcache/p2pcache/node/internal/keystate"
	"github.com/p2pcache/p2pcache/node/internal/message"
	"github.com/p2pcache/p2pcache/node/internal/peers"
	"github.com/p2pcache/p2pcache/node/internal/slow"
	"github.com/p2pcache/p2pcache/node/internal/task"
	"github.com/p2pcache/p2pcache/node/internal/visibility"
	"github.com/p2pcache/p2pcache/transport"
)

// A key is neither reported as absent nor loaded while a former holder has yet to hand it off. That
// holder drops its entry only after all holders have taken it, and they take entries only in the
// sender's view. So a search is complete if the owner has asked all sources within one view, and
// has then read its own store.

var errOnDisk = errors.New("a member that may have the key has not restored its snapshot from disk yet")

// ReportsUnknown reports whether a read of a key that may exist but cannot be read returns an error
// instead of a miss. That applies to replicated groups without an origin, which have the only
// copies of values such as sessions.
func (r *Runner) ReportsUnknown() bool {
	return !r.Store.HasOrigin && r.Store.Members.View().Replicas > 1
}

// Withheld returns why this member does not serve an entry that it may have for a key, or nil.
func (r *Runner) Withheld(hash uint64, key string) error {
	// A minimum version means that a write has superseded the entry in the snapshot.
	if r.Snapshot.Withholds(key) && r.Store.KeyState.MinVersion(hash, key) == 0 {
		return errOnDisk
	}
	return nil
}

// Newest returns the newest value that any member has for a key whose write this member orders.
// found is false if there is none. unknown is a *message.UnreachableError if the key may exist
// nevertheless.
func (r *Runner) Newest(ctx context.Context, hash uint64, key string) (_ message.Item, found bool, unknown error) {
	out, ok, unknown := r.search(ctx, hash, key, r.Slow)
	if !ok && !r.SelfValidating {
		r.Store.Near.RevokeIfLent(ctx, key) // if ctx has ended, the caller fails
	}
	if r.Store.HasOrigin { // the key may as well have been evicted
		unknown = nil
	}
	return itemOf(&out.Answer), ok && !out.Absent && out.Version >= r.Store.KeyState.MinVersion(hash, key), unknown
}

// NewestHere is a non-blocking Newest. If the result sure is false, the caller must call Newest.
func (r *Runner) NewestHere(hash uint64, key string) (item message.Item, found, sure bool) {
	if a, ok := r.fresh(key); ok {
		found = !a.Absent && a.Version >= r.Store.KeyState.MinVersion(hash, key)
		return itemOf(&a), found, found
	}
	_, sure = r.CertainlyAbsent(hash, key)
	return item, false, sure
}

// fresh returns the store's fresh entry of a key, even if the lease is late. The caller must have
// had a lease since its call began.
func (r *Runner) fresh(key string) (a keystate.Answer, ok bool) {
	var v visibility.Verdict
	if !r.Store.PeekInView(key, &v) || v.From == keystate.FromStale {
		return a, false
	}
	v.Answer(&a)
	return a, true
}

func itemOf(a *keystate.Answer) message.Item {
	return message.Item{Data: a.Data, Flags: a.Flags, TTL: a.TTL, Version: a.Version, Touched: a.Touched}
}

// replaces reports whether a has a higher version than other, or the same with a longer TTL.
func replaces(a, other *keystate.Answer) bool {
	if a.Version != other.Version {
		return a.Version > other.Version
	}
	return other.TTL != 0 && (a.TTL == 0 || a.TTL > other.TTL)
}

// found is what a peer holds of a key. If it is stale, the answer has no TTL.
type found struct {
	keystate.Answer
	life expiry.Life
}

func (f *found) isBetterThan(other *found) bool {
	if f.life.IsStale() != other.life.IsStale() {
		return other.life.IsStale()
	}
	return replaces(&f.Answer, &other.Answer)
}

const (
	// peekTimeout limits a search's peeks, which only help if they are faster than the origin.
	peekTimeout = 250 * time.Millisecond

	// lonePeekTimeout replaces peekTimeout in groups without an origin. It is long enough that only
	// a paused or dead peer times out, and not a busy one.
	lonePeekTimeout = 3 * time.Second

	// peekPause is the wait before the sources are asked again.
	peekPause = 2 * time.Millisecond
)

// search looks for a key in the store, and then at its sources. This member must have acted on
// the key after the call began. The parameter waits records which members delay a write; it is
// nil for a read. If nothing is found, unknown says why the key may exist nevertheless.
func (r *Runner) search(
	ctx context.Context, hash uint64, key string, waits *slow.Watch,
) (_ keystate.Outcome, ok bool, unknown error) {
	v := r.Store.Members.View()
	sources := v.Sources(hash)
	if a, ok := r.fresh(key); ok {
		return keystate.Outcome{Answer: a}, true, nil
	}
	if len(sources) > 0 {
		var out keystate.Outcome
		if out, ok, unknown = r.searchSources(ctx, hash, key, waits); ok {
			return out, true, nil
		}
		if a, ok := r.fresh(key); ok {
			return keystate.Outcome{Answer: a}, true, nil
		}
	}
	if why := r.Withheld(hash, key); why != nil && r.ReportsUnknown() {
		unknown = &message.UnreachableError{Members: []string{v.Me.Name}, Err: why}
	}
	return keystate.Outcome{}, false, unknown
}

// searchSources asks the sources of a key until all have answered in one view, or the time is over.
func (r *Runner) searchSources(
	ctx context.Context, hash uint64, key string, waits *slow.Watch,
) (_ keystate.Outcome, ok bool, unknown error) {
	timeout := peekTimeout
	if !r.Store.HasOrigin {
		timeout = lonePeekTimeout
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	for pause := peekPause; ; pause *= 2 {
		v, minVersion := r.Store.Members.View(), r.Store.KeyState.MinVersion(hash, key)
		held, ok, mayPass, err := r.peekAtOnce(ctx, v, hash, key, waits)
		switch {
		case ok && !held.life.IsStale():
			return r.outcomeOf(&held), true, nil
		case ok && waits == nil:
			r.keepStale(hash, key, minVersion, &held)
		}
		isFinal := err == nil || (r.Store.HasOrigin && !mayPass)
		if isFinal || r.Store.Authority.LacksQuorum() || !task.Sleep(ctx, min(pause, peekTimeout/2)) {
			return keystate.Outcome{}, false, err
		}
	}
}

// peekAtOnce asks the sources of a key at the same time, and returns the newest fresh value, or
// else the newest stale one. The error names those that may have one nevertheless, and mayPass says
// that one of them is only in another view.
func (r *Runner) peekAtOnce(
	ctx context.Context, v *peers.View, hash uint64, key string, waits *slow.Watch,
) (best found, ok, mayPass bool, _ error) {
	sources := v.Sources(hash)
	errs := make([]error, len(sources))
	var mu sync.Mutex // guards the results
	task.Each(len(sources), func(i int) {
		defer waits.Waited(sources[i].Name, slow.OldValue, waits.Now())
		held, err := r.peek(ctx, v, sources[i], hash, key)
		mu.Lock()
		defer mu.Unlock()
		switch {
		case err == nil && (!ok || held.isBetterThan(&best)):
			best, ok = held, true
		case err == nil, errors.Is(err, message.ErrNotHeld):
		case errors.Is(err, message.ErrWithheld) && !r.ReportsUnknown():
		default:
			mayPass = mayPass || errors.Is(err, message.ErrOtherView) || errors.Is(err, transport.ErrClosed)
			// Callers must not mistake a peek's timeout for their own deadline.
			errs[i] = &message.UnreachableError{Members: []string{sources[i].Name}, Err: message.ErrorOfText(err.Error())}
		}
	})
	return best, ok, mayPass, message.Merge(errs...)
}

// peek asks one peer for what it has of a key. It fails with message.ErrNotHeld if the peer has no
// value, or one that is older than a known write. After any other error, the peer may have one.
func (r *Runner) peek(ctx context.Context, v *peers.View, p *peers.Peer, hash uint64, key string) (found, error) {
	// Without an origin, even a slow peer is asked: nobody else may have the key.
	m := message.Peek{AcceptsStale: true, Insist: !r.Store.HasOrigin, View: v.Tag}
	e, err := m.Send(ctx, p, r.Store.Name, key)
	if err != nil {
		return found{}, err
	}
	if !r.Store.KeyState.Accepts(hash, key, e.Version) || r.Store.KeyState.Lagged(hash, key, e.Version) {
		return found{}, message.ErrNotHeld
	}
	if r.SelfValidating && e.Version > 0 && e.Version <= r.Outdated(ctx, key) {
		return found{}, message.ErrNotHeld
	}
	life, ok := r.Store.Expiry.Receive(e.Sent, e.Version)
	if !ok {
		return found{}, message.ErrNotHeld
	}
	return found{keystate.Answer{
		Data: keystate.Share(e.Data), TTL: max(life.Fresh, 0), From: keystate.FromPeer,
		Flags: life.Flags, Touched: life.Touched, Version: e.Version,
	}, life}, nil
}

// outcomeOf returns the outcome of a load that has found a fresh value.
func (r *Runner) outcomeOf(held *found) keystate.Outcome {
	out := r.outcome(held.Answer, nil)
	out.Keep.Version = held.Version
	r.Store.Expiry.Apply(held.life, out.Keep)
	return out
}

// keepStale stores a stale value from a peer, so that the following load can revalidate it, or
// serve it if the origin fails. minVersion is the key's minimum version from before the peek.
func (r *Runner) keepStale(hash uint64, key string, minVersion uint64, held *found) {
	e := lru.Entry{Value: held.Data, Version: held.Version}
	if r.Store.Expiry.Apply(held.life, &e) && r.Claim.Acts(hash) {
		r.Store.KeyState.PutFound(hash, key, minVersion, e)
	}
}
