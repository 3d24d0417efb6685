package node

import (
	"context"
	"errors"
	"slices"

	"github.com/p2pcache/p2pcache/node/internal/cause"
	"github.com/p2pcache/p2pcache/node/internal/delegate"
	"github.com/p2pcache/p2pcache/node/internal/message"
	"github.com/p2pcache/p2pcache/node/internal/origin"
	"github.com/p2pcache/p2pcache/transport"
)

// This file connects a group to package delegate, which has other members run its loads while its
// origin fails on this member.

// newOrigin returns the Origin of a group, and prepares the delegation of its loads.
func newOrigin(g *Group, cfg origin.Config) *origin.Origin {
	cfg.Subject = g.options.Subject
	cfg.Expected = slices.DeleteFunc(slices.Clone(g.cfg.Errors), func(err error) bool { return errors.Is(err, g.options.Denial) })
	if g.options.Local || g.options.LoadsHere {
		return origin.New(cfg)
	}
	n := g.node
	cfg.Delegate = g.delegate.Load
	cfg.Log = &n.log
	cfg.Group = g.name
	cfg.Member = n.name
	known := append(slices.Clone(g.cfg.Errors), ErrNotFound, ErrOverloaded, ErrTooLarge, ErrUnchanged, context.DeadlineExceeded)
	g.delegate = delegate.Group{
		Name: g.name, Member: n.name, Context: g.ctx, Tasks: &g.tasks, Log: &n.log,
		Origin: origin.New(cfg), KeyState: &g.keyState, Members: g.members, Space: g.space,
		MaxKeyBytes: g.cfg.MaxKeyBytes, MaxLoadKeys: g.loader.MaxKeys(), Trace: n.cfg.TraceParent,
		Encode: func(err error) (text, causes string) {
			if failed, ok := err.(*OriginError); ok { //nolint:errorlint // only that of the flight itself
				err = failed.Err
			}
			return err.Error(), cause.Encode(err, known)
		},
		Decode: func(text, causes string) error { return cause.Decode(text, causes, known) },
	}
	g.delegate.Init()
	return g.delegate.Origin
}

// serveLoad answers a request of message.KindLoad.
func (h *handler) serveLoad(ctx context.Context, r *transport.Request) transport.Response {
	m, err := message.ParseLoad(message.Payload(r))
	if err != nil {
		return message.Answer{Err: err}.Encode()
	}
	g, ok := h.groups.find(m.Group)
	if !ok {
		return delegate.Declined.Encode()
	}
	reply := g.delegate.Serve(ctx, &m)
	if g.closed() != nil { // the Loader may have failed only for that
		return delegate.Declined.Encode()
	}
	return reply.Encode()
}
