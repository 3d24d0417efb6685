package nearcache

import (
	"context"
	"fmt"
	"time"

	"github.com/p2pcache/p2pcache/node/internal/peers"
	"github.com/p2pcache/p2pcache/node/internal/tenure"
	"github.com/p2pcache/p2pcache/transport"
)

const (
	// RequestGroup is the group of revocations and heartbeats. Users cannot make a group of this
	// name.
	RequestGroup = "\x00lend"

	// Op is their transport.Change.Op. Package order lists the other numbers.
	Op = 22
)

// Members returns the members of a view for SetMembers.
func Members(v *peers.View) (members []Member) {
	if !v.Lends() || v.OffRing {
		return nil
	}
	for _, p := range v.Others {
		members = append(members, Member{ID: ID(p.ID), Name: p.Name, Lease: tenure.LeaseOf(p.Term), Link: link{p}})
	}
	return members
}

// link implements Link.
type link struct{ peer *peers.Peer }

func requestWith(message []byte) transport.Request {
	return transport.Request{Op: transport.Order, Group: RequestGroup, Peer: true, Change: &transport.Change{Op: Op, Data: message}}
}

func (l link) Send(ctx context.Context, group string, request []byte) ([]byte, error) {
	resp, err := l.peer.Send(ctx, requestWith(request))
	l.peer.Count(group, &resp, err)
	if err == nil && resp.Code != transport.OK {
		err = fmt.Errorf("%s: %s", resp.Code, resp.Text)
	}
	return resp.Value, err
}

func (l link) Post(group string, request []byte, timeout time.Duration, done func(answered bool)) bool {
	r := requestWith(request)
	r.At = time.Now()
	r.Until = r.At.Add(timeout)
	return l.peer.Post(group, &r, func(code transport.Code, err error) { done(err == nil && code == transport.OK) })
}

// ServeRequest answers a request for RequestGroup.
func (n *Node) ServeRequest(r *transport.Request) transport.Response {
	if r.Op != transport.Order || r.Change.Op != Op {
		return transport.Response{Code: transport.Unsupported, Text: "no such operation"}
	}
	reply, err := n.Serve(r.Change.Data)
	if err != nil {
		return transport.Response{Code: transport.BadRequest, Text: err.Error()}
	}
	return transport.Response{Value: reply}
}
