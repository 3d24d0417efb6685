package node

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/p2pcache/p2pcache/lru"
	"github.com/p2pcache/p2pcache/node/internal/flight"
	"github.com/p2pcache/p2pcache/transport"
)

// The reader of a value may be unable to decode it, because it is damaged, or because another
// program with another codec wrote it, such as another release during a rollout. Then the key's
// owner is asked for a newer value, and loads the key again if necessary. If the reader cannot
// decode that value either, owner and reader are different programs. The reader then loads the key
// for itself, and stores nothing. Otherwise the two programs would replace each other's values for
// as long as both run.

// getDecodable gets a key whose value the caller could not decode. It calls decode with one value
// after another until that returns nil.
func (g *Group) getDecodable(ctx context.Context, key string, decode func(Value) error) error {
	ctx = cmp.Or(ctx, context.Background())
	var bad flight.Answer
	if err := g.get(ctx, key, &bad); err != nil {
		return err
	}
	cause := decode(valueOf(&bad)) // the value may have changed since the caller tried
	if cause == nil || g.cfg.Load == nil {
		return cause
	}
	defer releaseSlotWhileWaiting(ctx).reacquire(ctx)
	hash := g.space.Hash(key)
	for _, load := range []func(context.Context, uint64, string, uint64) (flight.Answer, error){g.askForNewer, g.loadForSelf} {
		a, err := load(ctx, hash, key, bad.Version)
		switch {
		case errors.Is(err, errReloaded) || err == nil && a.Absent:
		case err != nil:
			return fmt.Errorf("%w; loading it again: %w", cause, err)
		case decode(valueOf(&a)) == nil:
			return nil
		default:
			bad = a
		}
	}
	return cause
}

// askForNewer asks the key's owner for something newer than a version. It returns errReloaded if
// the owner has nothing newer, or does not answer.
func (g *Group) askForNewer(ctx context.Context, hash uint64, key string, version uint64) (flight.Answer, error) {
	v := g.members.View()
	if v.Owns(hash) {
		return g.reload(ctx, hash, key, version, true)
	}
	// If this node has loaded the key for itself, the owner's value could not be decoded.
	if last, _ := g.flights.Reloaded(hash, reloadKey(key, version)); last != nil {
		return flight.Answer{}, errReloaded
	}
	owner := v.Owner(hash)
	asking, cancel := context.WithTimeout(ctx, g.cfg.LoadTimeout)
	defer cancel()
	resp, err := owner.Ask(asking, &transport.Request{
		Op: transport.Get, Group: g.name, Key: key, Peer: true, MaxReply: g.cfg.MaxValueBytes,
		Version: version, Trace: g.node.traceParent(ctx),
	})
	var out flight.Outcome
	final := g.fetched(hash, key, &resp, err, &out)
	switch {
	case ctx.Err() != nil:
		return flight.Answer{}, ctx.Err()
	case !final || out.Err == nil && out.Version <= version:
		return flight.Answer{}, errReloaded
	}
	g.flights.DropIf(hash, key, func(held lru.Entry) bool { return held.Version <= version })
	return out.Answer, out.Err
}

// loadForSelf loads a key for the callers on this node alone.
func (g *Group) loadForSelf(ctx context.Context, hash uint64, key string, version uint64) (flight.Answer, error) {
	return g.reload(ctx, hash, key, version, false)
}

// reloadKey returns the key of the flight in which a node loads another member's key for itself.
// The node may not hear of writes. So callers share a load only if the owner gave them the same
// version.
func reloadKey(key string, version uint64) string {
	return string(binary.BigEndian.AppendUint64([]byte(key), version))
}

// reload loads a key again, because its value of a version could not be decoded. If that was done a
// moment ago, it returns the result of that. The store gets the value if keep is true.
func (g *Group) reload(ctx context.Context, hash uint64, key string, version uint64, keep bool) (flight.Answer, error) {
	shared := key
	if !keep && !g.members.View().Owns(hash) {
		shared = reloadKey(key, version)
	}
	switch last, may := g.flights.Reloaded(hash, shared); {
	case last != nil && last.Err == nil && !g.isHidden(key, last.Version):
		return last.Answer, nil
	case !may:
		return flight.Answer{}, errReloaded
	}
	defer g.loans.RevokeIfLent(ctx, key)
	return g.flights.Do(ctx, hash, shared, g.reloadRun(hash, key, shared, version, keep))
}

// reloadRun returns what the load flight for reload runs. If the origin fails or does not have the
// key, the entry in the store stays, because others may be able to decode it.
func (g *Group) reloadRun(hash uint64, key, shared string, version uint64, keep bool) func(context.Context) flight.Outcome {
	return func(ctx context.Context) flight.Outcome {
		if a, ok := g.lookup(key); keep && ok && a.Version > version {
			return flight.Outcome{Answer: a}
		}
		if last, _ := g.flights.Reloaded(hash, shared); last != nil { // by a flight that just ended
			return flight.Outcome{Answer: last.Answer, Err: last.Err}
		}
		v, err := g.callLoader(ctx, key, nil) // the previous value cannot be used
		a, err := g.loaded(key, v, err)
		out := flight.Outcome{Answer: a, Err: err}
		if err == nil && !a.Absent {
			out = g.cacheOutcome(a, lru.Owned)
		}
		if !keep {
			out.Keep, out.Drop = nil, false
		}
		out.Reloaded = true
		return out
	}
}

// errReloaded says that a key was loaded again a moment ago, and that the caller cannot use the
// result.
var errReloaded = errors.New("loaded again a moment ago")
