package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/p2pcache/p2pcache/lru"
	"github.com/p2pcache/p2pcache/node/internal/peers"
	"github.com/p2pcache/p2pcache/node/internal/task"
	"github.com/p2pcache/p2pcache/transport"
)

// Set stores a value at the key's owner and the owner's replicas. Every other member forgets what
// it holds of the key. If v.TTL is 0, the value gets the group's TTL; a negative one is an error.
// An *UnreachableError names the members that the write did not reach.
func (g *Group) Set(ctx context.Context, key string, v Value) error {
	if err := g.checkKey(key); err != nil {
		return err
	}
	if err := g.checkValue(v); err != nil {
		return err
	}
	if v.TTL < 0 {
		return fmt.Errorf("set: the TTL is %v: want no negative duration", v.TTL)
	}
	return g.write(ctx, transport.Request{
		Op: transport.Set, Group: g.name, Key: key, Value: v.Data, TTL: g.life(v.TTL), Peer: true,
	})
}

// Remove makes every member forget the keys. A Get that begins after Remove has returned nil
// returns neither a value from before the call, nor one from a load that began before it. An
// *UnreachableError names the members that the write did not reach.
func (g *Group) Remove(ctx context.Context, keys ...string) error {
	for _, key := range keys {
		if err := g.checkKey(key); err != nil {
			return err
		}
	}
	errs := make([]error, len(keys))
	task.Each(len(keys), func(i int) {
		errs[i] = g.write(ctx, g.invalidation(keys[i], 0))
	})
	return unreachable(errs...)
}

// RemovePrefix makes every member forget all keys that begin with a prefix. It is as final as
// Remove. An *UnreachableError names the members that the write did not reach.
//
// Members remember each prefix for a minute, and have room for about 60,000 short ones. Beyond
// that, RemovePrefix waits for room until ctx ends.
//
// A member of the first release cannot remove a prefix. If the group has an origin, that member
// forgets all its keys instead. Otherwise it keeps them, and RemovePrefix fails with
// errors.ErrUnsupported.
func (g *Group) RemovePrefix(ctx context.Context, prefix string) error {
	if err := g.checkKey(prefix); err != nil {
		return err
	}
	if prefix == "" {
		return g.Purge(ctx)
	}
	_, err := g.writeAll(ctx, transport.Request{Op: transport.RemovePrefix, Group: g.name, Key: prefix, Peer: true})
	return err
}

// Purge makes every member forget every key of the group. An *UnreachableError names the members
// that the write did not reach.
func (g *Group) Purge(ctx context.Context) error {
	version, err := g.writeAll(ctx, transport.Request{Op: transport.Purge, Group: g.name, Peer: true})
	if version > 0 {
		g.spreadPurge(version)
	}
	return err
}

// writeAll makes all members forget many keys, and returns the version of the write.
//
// All members get the write twice. After the first time, a member may still have fetched an old
// value from one that did not have the write yet. And if a clock is ahead, values may have been Set
// or loaded with a newer version than the write's: the second time, its version is above theirs.
func (g *Group) writeAll(ctx context.Context, r transport.Request) (uint64, error) {
	if err := g.closed(); err != nil {
		return 0, err
	}
	ctx = cmp.Or(ctx, context.Background())
	r.Version = g.node.clock.NowWrite()
	newest, first := g.broadcast(ctx, g.node.peers.View().Everyone(), r)
	r.Version = max(r.Version, newest)
	_, second := g.broadcast(ctx, g.node.peers.View().Everyone(), r)
	g.notifyFailed(ctx, r)
	return r.Version, unreachable(first, second)
}

// write makes a change of one key on all members. It sends the change to the members that may hold
// the key, one after the other, in the order of the ring. Then it makes all others forget the key,
// at once. The order matters: a member that has the change fetches the key only from members that
// got it before.
func (g *Group) write(ctx context.Context, change transport.Request) error {
	if err := g.closed(); err != nil {
		return err
	}
	ctx = cmp.Or(ctx, context.Background())
	v := g.node.peers.View()
	result, err := g.writeReplicas(ctx, v, change)
	switch {
	case err != nil:
		return err
	case result.holding == 0 && len(result.left) > 0 && !g.node.isJoining(): // others own the key now
		return g.retryWithNewOwners(ctx, change, v)
	case result.holding == 0 && len(result.left) > 0: // others own the key now, or this node will
		return g.retryWhenJoined(ctx, change, v)
	case result.holding == 0 && change.Op == transport.Set && len(result.errs) == 0:
		// This node is the only holder, and stores nothing while it is joining.
		return g.retryWhenJoined(ctx, change, v)
	case result.holding == 0 && change.Op == transport.Set && g.cfg.Load == nil:
		// Without an origin, the other members may have the only copies: they must not forget them.
		return unreachable(result.errs...)
	}
	made := change
	made.Version = result.version
	if change.Version == 0 {
		made.Sent = made.Version
	}
	newest, err := g.invalidateOthers(ctx, v, without(result.holders, result.left), made)
	if newest = max(newest, result.newest); newest > result.version && change.Version == 0 {
		// A clock is ahead, or that of the member which issued the version is behind. A member knew
		// something newer of the key: a loaded value, or a write. Members that got the change
		// before may have fetched that since, and taken it for newer. So all get the change again,
		// with a version above all that was known. This node has observed it in the replies.
		change.Version = g.node.clock.NowWrite()
		return g.write(ctx, change)
	}
	return unreachable(append(result.errs, err)...)
}

// writeResult is the result of a change at the holders of its key.
type writeResult struct {
	version uint64        // of the change; if it had none, the first holder that replied has issued it
	newest  uint64        // the highest version in a holder's reply
	holding int           // how many holders have made the change, without this node if it is joining
	errs    []error       // of the holders that were not reached
	holders []*peers.Peer // that were asked, in the order of the ring

	// left are the holders that have left, or take no value. They forget the old one with all
	// others, and not before: until another holder has the new value, theirs may be the only one.
	left []*peers.Peer
}

// add notes that a holder has made the change. keeps is false for a node that stores nothing.
func (r *writeResult) add(version uint64, keeps bool) {
	r.version = cmp.Or(r.version, version)
	if keeps {
		r.holding++
	}
}

// writeReplicas sends a change to the holders of its key, one after the other. The first of them
// make the change, as many as the group has replicas; the others forget the key. The next owner
// takes the place of a member that does not have the group. writeReplicas fails if the value is too
// large for a holder before any has stored it. The old value then stays.
func (g *Group) writeReplicas(ctx context.Context, v *peers.View, change transport.Request) (writeResult, error) {
	hash := g.space.Hash(change.Key)
	result := writeResult{version: change.Version, holders: v.Holders(hash, max(fetchAttempts, g.cfg.Replicas))}
	for i := 0; i < len(result.holders); i++ {
		p := result.holders[i]
		keeps := p != nil || !g.node.isJoining()
		made := change
		if made.Version = result.version; change.Version == 0 {
			made.Sent = made.Version // so that p tells of a newer write
		}
		var version uint64
		var err error
		if keeps && result.holding < g.cfg.Replicas {
			version, err = g.sendToHolder(ctx, p, change, made)
		} else {
			version, err = g.sendToOther(ctx, v, p, made)
		}
		result.newest = max(result.newest, version)
		switch {
		case err == nil:
			result.add(version, keeps)
		case errors.Is(err, errLeft):
			result.left = append(result.left, p)
		case result.holding == 0 && errors.Is(err, ErrTooLarge):
			return result, err
		case errors.Is(err, ErrUnknownGroup):
			result.errs = append(result.errs, err)
			result.holders = v.Holders(hash, len(result.holders)+1)
		default:
			if result.errs = append(result.errs, err); version > 0 {
				result.add(version, keeps) // it made the change, but could not forward it to all
			}
		}
	}
	if result.holding > 0 { // a member without the group holds nothing of the key
		result.errs = slices.DeleteFunc(result.errs, func(err error) bool { return errors.Is(err, ErrUnknownGroup) })
	}
	return result, nil
}

// sendToHolder sends a change to a member that must hold the key from now on. made is the change
// with the version that the first holder has issued.
func (g *Group) sendToHolder(ctx context.Context, p *peers.Peer, change, made transport.Request) (uint64, error) {
	version, err := g.send(ctx, p, made)
	if errors.Is(err, errSuperseded) {
		return g.send(ctx, p, g.invalidateNewer(change, made.Version))
	}
	return version, err
}

// sendToOther makes a member forget a key that others hold.
//
// While the ring changes, a member that has held the key until a moment ago may not know that
// another one has taken its place, and still answer for the key. If it only forgot the old value of
// a group without an origin, it would tell that there is none. So it gets the new one as well, and
// keeps it if it takes itself for a holder.
func (g *Group) sendToOther(ctx context.Context, v *peers.View, p *peers.Peer, made transport.Request) (uint64, error) {
	if made.Op == transport.Set && g.cfg.Load == nil && p != nil && time.Now().Before(v.WarmUntil()) &&
		v.HeldBefore(g.space.Hash(made.Key), p.Name, g.cfg.Replicas) {
		made.CachedOnly = true
		return g.sendOrInvalidate(ctx, p, made)
	}
	return g.send(ctx, p, g.removalFor(&made))
}

// removalFor returns the request to forget the key that a change replaces.
func (g *Group) removalFor(change *transport.Request) transport.Request {
	r := g.invalidation(change.Key, change.Version)
	r.Sent = change.Sent
	return r
}

// invalidateNewer returns the request to a holder that refused a Set because it knows a newer
// version of the key.
//
// The first holder issued the version of the Set. If that holder has just joined, has seen no write
// yet, and has a clock that is behind, then the version can be older than that of an earlier write.
// So the holder that refused must forget the key with a new version, above all that it knows. write
// then makes the Set again with that version. If a holder refuses the Set even then, the newer
// write began later than the Set, and stays.
func (g *Group) invalidateNewer(change transport.Request, version uint64) transport.Request {
	if change.Version == 0 {
		version = 0
	}
	return g.invalidation(change.Key, version)
}

// invalidateOthers makes all members except the holders of a key forget it. These include members
// that joined after v, and members that failed lately. It returns the highest version in a member's
// reply.
func (g *Group) invalidateOthers(ctx context.Context, v *peers.View, holders []*peers.Peer, change transport.Request) (newest uint64, err error) {
	send := func(p *peers.Peer) (uint64, error) { return g.sendToOther(ctx, v, p, change) }
	newest, err = sendEach(without(v.Everyone(), holders), send)
	g.notifyFailed(ctx, change)
	if later := g.node.peers.View(); later != v {
		// A new member may have fetched the key from one that did not have the change yet.
		newer, missed := sendEach(without(later.Everyone(), v.Everyone()), send)
		newest, err = max(newest, newer), unreachable(err, missed)
	}
	return newest, err
}

// invalidation returns the request to forget a key because of a write with a version. If the
// version is 0, the receiver issues one.
func (g *Group) invalidation(key string, version uint64) transport.Request {
	return transport.Request{Op: transport.Remove, Group: g.name, Key: key, Version: version, Peer: true}
}

// without removes some members from a list, in place.
func without(all, some []*peers.Peer) []*peers.Peer {
	return slices.DeleteFunc(all, func(p *peers.Peer) bool { return slices.Contains(some, p) })
}

// broadcast sends a write to members at once. It returns the highest version in a member's reply.
func (g *Group) broadcast(ctx context.Context, members []*peers.Peer, r transport.Request) (newest uint64, err error) {
	return sendEach(members, func(p *peers.Peer) (uint64, error) { return g.send(ctx, p, r) })
}

// sendEach is broadcast with a function that sends to one member.
func sendEach(members []*peers.Peer, send func(*peers.Peer) (uint64, error)) (newest uint64, err error) {
	versions, errs := make([]uint64, len(members)), make([]error, len(members))
	task.Each(len(members), func(i int) {
		if versions[i], errs[i] = send(members[i]); errors.Is(errs[i], errLeft) {
			errs[i] = nil
		}
	})
	return slices.Max(append(versions, 0)), unreachable(errs...)
}

// send makes a write at a peer, or here if p is nil. It returns the version of the write. This is
// above the request's if the member held a loaded value with a newer version. errLeft means that
// the peer need not get the write any more.
func (g *Group) send(ctx context.Context, p *peers.Peer, r transport.Request) (uint64, error) {
	if err := g.closed(); err != nil {
		return 0, err
	}
	if p == nil {
		version, _, err := g.applyLocally(ctx, g.space.Hash(r.Key), r)
		return version, err
	}
	resp, err := g.request(ctx, p, r)
	if err != nil {
		if ctx.Err() == nil && g.node.hasLeft(ctx, p) {
			return 0, errLeft
		}
		return 0, &UnreachableError{Members: []string{p.Name}, Err: err}
	}
	switch resp.Code {
	case transport.OK:
		return resp.Version, nil
	case transport.Superseded:
		return 0, errSuperseded
	case transport.Unreachable: // the peer made the write, but could not forward it to all
		return resp.Version, errorOf(resp)
	case transport.TooLarge:
		return 0, errorOf(resp)
	case transport.Unavailable:
		// It has left, or is not on the ring. It need not forget the key at once: it stores
		// nothing, or revalidates what it holds.
		return 0, errLeft
	case transport.BadRequest:
		switch {
		case r.Op != transport.RemovePrefix:
		case g.cfg.Load == nil: // a purge would lose the only copies of other keys
			return 0, errOldMember(p.Name)
		default: // the peer is of the first release
			r.Op, r.Key = transport.Purge, ""
			return g.send(ctx, p, r)
		}
	case transport.UnknownGroup:
		if r.Op != transport.Set {
			return 0, nil // the peer holds nothing of the group
		}
	}
	return 0, &UnreachableError{Members: []string{p.Name}, Err: errorOf(resp)}
}

// request sends a write to a peer. If the peer issues the version and refuses the write as late,
// request sends it once more.
func (g *Group) request(ctx context.Context, p *peers.Peer, r transport.Request) (transport.Response, error) {
	if r.Version > 0 {
		return p.Do(ctx, &r)
	}
	r.Sent = g.node.clock.NowWrite()
	resp, err := p.Do(ctx, &r)
	if err != nil || resp.Code != transport.Superseded {
		return resp, err
	}
	// The clock has observed the version in the reply, so this is above all that the peer knew.
	r.Sent = g.node.clock.NowWrite()
	resp, err = p.Do(ctx, &r)
	if err == nil && resp.Code == transport.Superseded { // a concurrent write is newer
		return transport.Response{Version: r.Sent}, nil
	}
	return resp, err
}

// setLocally stores the value of a Set as this node's own. If the Set has no version, this node
// issues one. Otherwise setLocally fails with errSuperseded if this node knows something as new of
// the key. It returns the version, and whether this node sees the Set for the first time.
func (g *Group) setLocally(hash uint64, r *transport.Request) (version uint64, first bool, err error) {
	e, err := g.entryToSet(hash, r)
	if err != nil {
		return 0, false, err
	}
	if r.Version > 0 {
		e.Version = r.Version
		if !g.flights.PutIfNewer(hash, r.Key, *e) {
			return 0, false, errSuperseded
		}
		return r.Version, true, nil
	}
	version, first = g.flights.Invalidate(hash, r.Key, 0, g.storing(r.Key, e))
	return version, first, nil
}

// entryToSet returns what the store keeps of the value of a Set.
func (g *Group) entryToSet(hash uint64, r *transport.Request) (*lru.Entry, error) {
	if err := g.checkValue(Value{Data: r.Value}); err != nil {
		return nil, err
	}
	g.size.note(hash, len(r.Value))
	e := g.entry(r.Value, r.TTL, lru.Owned)
	if e.Mark = uint64(r.Flags); !g.store.Fits(r.Key, *e) {
		return nil, fmt.Errorf("%w: a value of %d bytes does not fit in MaxBytes, which is %d", ErrTooLarge, len(r.Value), g.cfg.MaxBytes)
	}
	return e, nil
}

// storing returns a function that stores an entry with a version, unless this node stores nothing
// any more.
func (g *Group) storing(key string, e *lru.Entry) func(version uint64) {
	return func(version uint64) {
		if e.Version = version; !g.node.sealed.Load() && g.closed() == nil {
			g.store.SetProtected(key, *e)
		}
	}
}

// invalidateLocally forgets a key because of a write with a version, unless this node owns a value
// as new. A hot copy as new goes: it may be of a concurrent write with the same version. The result
// is the version, or a newer one if something newer was loaded, and whether this node sees the
// write for the first time. If the version is 0, this node issues one.
func (g *Group) invalidateLocally(hash uint64, key string, version uint64) (uint64, bool) {
	return g.flights.Invalidate(hash, key, version, func(version uint64) {
		if held, ok := g.store.Get(key); !ok || held.Version < version || held.Version == version && held.Kind == lru.Hot {
			g.store.Remove(key)
		}
	})
}
