package nearcache

import (
	"context"
	"time"

	"github.com/p2pcache/p2pcache/node/internal/message"
	"github.com/p2pcache/p2pcache/node/internal/peers"
)

// LeaseFor returns the duration of the leases that a member with a term grants.
func LeaseFor(term time.Duration) time.Duration { return term / 2 }

// Members returns the members of a view for SetMembers.
func Members(v *peers.View) (members []Member) {
	if !v.IsMember {
		return nil
	}
	for _, p := range v.Others {
		members = append(members, Member{ID: ID(p.ID), Name: p.Name, Lease: LeaseFor(p.Term), Link: link{p}})
	}
	return members
}

// Link sends requests to a member. The parameter group names the group whose statistics count them.
type Link interface {
	// Send sends a request and returns the reply. It must still work after the member is gone from
	// SetMembers.
	Send(ctx context.Context, group string, request []byte) (reply []byte, err error)

	// Post is an asynchronous Send, for a request whose reply is empty. It returns false if it
	// cannot send at once. Otherwise another goroutine calls done once; done must not block. The
	// caller may reuse request only after done(true).
	Post(group string, request []byte, timeout time.Duration, done func(answered bool)) bool
}

type link struct{ peer *peers.Peer }

func (l link) Send(ctx context.Context, group string, request []byte) ([]byte, error) {
	return message.SendLease(ctx, l.peer, group, request)
}

func (l link) Post(group string, request []byte, timeout time.Duration, done func(answered bool)) bool {
	return message.PostLease(l.peer, group, request, timeout, done)
}
