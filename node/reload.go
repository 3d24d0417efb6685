package node

import (
	"cmp"
	"context"
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/p2pcache/p2pcache/lru"
	"github.com/p2pcache/p2pcache/node/internal/flight"
	"github.com/p2pcache/p2pcache/node/internal/load"
	"github.com/p2pcache/p2pcache/node/internal/origin"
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
	defer origin.CallOf(ctx).Suspend().Resume(ctx)
	hash := g.space.Hash(key)
	for _, next := range []func(context.Context, uint64, string, uint64) (flight.Answer, error){g.askForNewer, g.loadForSelf} {
		a, err := next(ctx, hash, key, bad.Version)
		switch {
		case errors.Is(err, load.ErrReloaded) || err == nil && a.Absent:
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

// askForNewer asks the key's owner for something newer than a version. It returns load.ErrReloaded
// if the owner has nothing newer, or does not answer.
func (g *Group) askForNewer(ctx context.Context, hash uint64, key string, version uint64) (flight.Answer, error) {
	v := g.members.View()
	if v.Owns(hash) {
		return g.reload(ctx, hash, key, version, true)
	}
	// If this node has loaded the key for itself, the owner's value could not be decoded.
	if last, _ := g.flights.Reloaded(hash, reloadKey(key, version)); last != nil {
		return flight.Answer{}, load.ErrReloaded
	}
	owner := v.Owner(hash)
	asking, cancel := context.WithTimeout(ctx, g.loadTimeout())
	defer cancel()
	resp, err := owner.Ask(asking, &transport.Request{
		Op: transport.Get, Group: g.name, Key: key, Peer: true, MaxReply: g.cfg.MaxValueBytes,
		Version: version, Trace: g.node.traceParent(ctx), Nested: flight.RunOf(ctx) != nil,
	})
	var out flight.Outcome
	final := g.fetched(hash, key, &resp, err, &out)
	switch {
	case ctx.Err() != nil:
		return flight.Answer{}, ctx.Err()
	case !final || out.Err == nil && out.Version <= version:
		return flight.Answer{}, load.ErrReloaded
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

// reload is load.Loader.Reload.
func (g *Group) reload(ctx context.Context, hash uint64, key string, version uint64, keep bool) (flight.Answer, error) {
	name := key
	if !keep && !g.members.View().Owns(hash) {
		name = reloadKey(key, version)
	}
	return g.loader.Reload(ctx, hash, key, name, version, keep)
}
