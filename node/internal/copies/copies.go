// Package copies keeps copies of keys that other members own. Package lend has the rules for that.
// This package connects them to the store, to the requests of fetches, and to the network:
//
//	lending.go    the owner's side
//	borrowing.go  the borrower's side
//	writing.go    a borrower that writes the key
package copies

import (
	"context"
	"fmt"

	"github.com/p2pcache/p2pcache/hashring"
	"github.com/p2pcache/p2pcache/lru"
	"github.com/p2pcache/p2pcache/node/internal/expiry"
	"github.com/p2pcache/p2pcache/node/internal/flight"
	"github.com/p2pcache/p2pcache/node/internal/hlc"
	"github.com/p2pcache/p2pcache/node/internal/lend"
	"github.com/p2pcache/p2pcache/node/internal/order"
	"github.com/p2pcache/p2pcache/node/internal/peers"
	"github.com/p2pcache/p2pcache/node/internal/standing"
	"github.com/p2pcache/p2pcache/node/internal/tenure"
	"github.com/p2pcache/p2pcache/transport"
)

// RequestGroup is the group of the requests of package lend. Users cannot make a group of this
// name.
const RequestGroup = "\x00lend"

// Config is what a Group needs of its cache group.
type Config struct {
	Name     string
	Space    hashring.Namespace
	Store    *lru.Cache
	Flights  *flight.Table
	Members  *peers.Group
	Tenure   *tenure.Group
	Clock    *hlc.Clock
	Expiry   *expiry.Policy
	Standing *standing.Node

	IsHidden func(key string, version uint64) bool // the entry may be older than a write

	Replicas  int
	HasOrigin bool
	HotQPS    float64 // a key is copied without a lease from this rate on
}

// Group lends and borrows the keys of one cache group. Its methods may be called concurrently.
type Group struct {
	*lend.Group
	cfg Config
}

// Init prepares a Group. Call it before any other method.
func (g *Group) Init(n *lend.Node, cfg Config) {
	g.cfg = cfg
	g.Group = n.NewGroup(lend.GroupConfig{
		Name: cfg.Name, Keys: cfg.Flights, Store: cfg.Store, DirectoryBytes: g.directoryBytes,
		DropCopy: func(key string) (held, served bool) { return cfg.Flights.DropCopy(cfg.Space.Hash(key), key) },
		CountHit: func(key string) { cfg.Store.Get(key) },
	})
}

// wantBit returns the bit of transport.Request.Wants that stands for the keys with hash.
func wantBit(hash uint64) uint64 { return 1 << (hash % 64) }

// Members returns the members of a view as package lend needs them.
func Members(v *peers.View) (members []lend.Member) {
	if !v.Lends() || v.OffRing {
		return nil
	}
	for _, p := range v.Others {
		send := func(ctx context.Context, group string, request []byte) ([]byte, error) {
			resp, err := p.Send(ctx, transport.Request{
				Op: transport.Order, Group: RequestGroup, Peer: true, Change: &transport.Change{Op: uint8(order.Lend), Data: request},
			})
			if p.Count(group, &resp, err); err == nil && resp.Code != transport.OK {
				err = fmt.Errorf("%s: %s", resp.Code, resp.Text)
			}
			return resp.Value, err
		}
		members = append(members, lend.Member{ID: lend.ID(p.ID), Lease: tenure.LeaseOf(p.Term), Send: send})
	}
	return members
}

// Serve answers a request for RequestGroup.
func Serve(n *lend.Node, r *transport.Request) transport.Response {
	if r.Op != transport.Order || order.Op(r.Change.Op) != order.Lend {
		return transport.Response{Code: transport.Unsupported, Text: "no such operation"}
	}
	reply, err := n.Serve(r.Change.Data)
	if err != nil {
		return transport.Response{Code: transport.BadRequest, Text: err.Error()}
	}
	return transport.Response{Value: reply}
}
