package broadcast

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"syscall"

	"github.com/p2pcache/p2pcache/node/internal/order"
	"github.com/p2pcache/p2pcache/node/internal/peers"
	"github.com/p2pcache/p2pcache/node/internal/slow"
	"github.com/p2pcache/p2pcache/node/internal/task"
	"github.com/p2pcache/p2pcache/node/internal/tenure"
	"github.com/p2pcache/p2pcache/transport"
)

// ErrLeft means that a member has left, or takes no values any more. A member drops everything that
// it holds before the others hear that it has left. So a write need not reach it.
var ErrLeft = &order.Refusal{Code: transport.Unavailable, Text: "this member has left"}

// errNoGroup means that a member does not have the group, and so needs the write just as little.
var errNoGroup = fmt.Errorf("%w, or lacks the group", ErrLeft)

// removalFor returns the request to forget the key that a write replaces.
func removalFor(write *transport.Request) transport.Request {
	return transport.Request{Op: transport.Remove, Group: write.Group, Key: write.Key, Version: write.Version, Sent: write.Sent, Peer: true}
}

// sendEach calls send for members at once. It returns the highest version in a reply.
func (g *Group) sendEach(members []*peers.Peer, why slow.Reason, send func(*peers.Peer) (uint64, error)) (newest uint64, err error) {
	versions, errs := make([]uint64, len(members)), make([]error, len(members))
	task.Each(len(members), func(i int) {
		defer g.waited(members[i], why, g.Slow.Now())
		if versions[i], errs[i] = send(members[i]); errors.Is(errs[i], ErrLeft) {
			errs[i] = nil
		}
	})
	return slices.Max(append(versions, 0)), order.Merge(errs...)
}

// waited notes that a write has waited for a peer since a time, unless that is Self.
func (g *Group) waited(p *peers.Peer, why slow.Reason, since slow.Time) {
	if !p.IsSelf() {
		g.Slow.Waited(p.Name, why, since)
	}
}

// SendOrRemove is send for a write of one key. If the member refuses the value of a Set, it forgets
// what is older.
func (g *Group) SendOrRemove(ctx context.Context, p *peers.Peer, write transport.Request) (uint64, error) {
	version, err := g.send(ctx, p, write)
	if _, refused := errors.AsType[*order.Refusal](err); refused && !errors.Is(err, ErrLeft) && write.Op == transport.Set {
		return g.send(ctx, p, removalFor(&write))
	}
	return version, err
}

// send makes a write at a member, which may be Self. It returns the version of the write, or a
// newer one that the member knows. It fails with an *order.UnreachableError or an *order.Refusal.
func (g *Group) send(ctx context.Context, p *peers.Peer, r transport.Request) (uint64, error) {
	if p.IsSelf() {
		version, _, err := g.Apply(ctx, &r)
		return version, err
	}
	version, err := g.sendToPeer(ctx, p, r)
	if missed, ok := errors.AsType[*order.UnreachableError](err); ok && len(missed.Members) > 0 {
		g.Log.Missed(tenure.ID(p.ID), tenure.Write{Key: r.Key, Version: r.Version, Prefix: !isOfOneKey(&r)})
	}
	return version, err
}

func (g *Group) sendToPeer(ctx context.Context, p *peers.Peer, r transport.Request) (uint64, error) {
	resp, err := p.Do(ctx, &r)
	switch {
	case p.Draining && errors.Is(err, syscall.ECONNREFUSED): // gossip may take long to say so
		return 0, ErrLeft
	case err != nil && ctx.Err() == nil && g.Peers.HasLeft(ctx, p):
		return 0, ErrLeft
	case err != nil:
		return 0, &order.UnreachableError{Members: []string{p.Name}, Err: err}
	}
	switch resp.Code {
	case transport.OK:
		return resp.Version, nil
	case transport.UnknownGroup:
		return 0, errNoGroup
	case transport.Superseded, transport.TooLarge:
		return 0, &order.Refusal{Code: resp.Code, Text: resp.Text}
	case transport.Unreachable: // the peer made the write, but could not forward it to all
		return resp.Version, &order.UnreachableError{Err: errors.New(resp.Text)}
	case transport.Unavailable:
		// It has left, or is not on the ring. It need not forget the key at once: it stores
		// nothing, and hides what it holds.
		return 0, ErrLeft
	case transport.BadRequest:
		if r.Op == transport.RemovePrefix {
			return g.removePrefixAtFirstRelease(ctx, p, r)
		}
	}
	return 0, &order.UnreachableError{Members: []string{p.Name}, Err: errors.New(resp.Code.String() + ": " + resp.Text)}
}

// removePrefixAtFirstRelease makes up for a removal by prefix at a member that does not know it.
func (g *Group) removePrefixAtFirstRelease(ctx context.Context, p *peers.Peer, r transport.Request) (uint64, error) {
	if !g.Cache.HasOrigin { // a purge would lose the only copies of other keys
		return 0, ErrFirstRelease(p.Name)
	}
	r.Op, r.Key = transport.Purge, ""
	return g.send(ctx, p, r)
}

// ErrFirstRelease returns the error for an operation that a member of the first release does not
// know.
func ErrFirstRelease(member string) error {
	text := fmt.Sprintf("%v while %s is a member, which is of an earlier release", errors.ErrUnsupported, member)
	return &order.Refusal{Code: transport.Unsupported, Text: text}
}
