package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"syscall"
	"time"

	"github.com/cespare/xxhash/v2"

	"github.com/p2pcache/p2pcache/membership"
	"github.com/p2pcache/p2pcache/node/internal/lend"
	"github.com/p2pcache/p2pcache/node/internal/order"
	"github.com/p2pcache/p2pcache/node/internal/peers"
	"github.com/p2pcache/p2pcache/node/internal/tenure"
	"github.com/p2pcache/p2pcache/transport"
)

// Package tenure decides whether this node may act as an owner, and serve what it holds. This file
// gives it the views, and carries its messages.

// tenureGroup is the group of the requests of package tenure. Users cannot make a group of this
// name.
const tenureGroup = "\x00tenure"

// shortestTerm keeps a member that is merely busy from being left out.
const shortestTerm = time.Second

func (n *Node) initTenure() {
	lan, p := membership.LAN(), n.cfg.GossipProfile
	patience := time.Duration(cmp.Or(p.SuspicionMult, lan.SuspicionMult)) * cmp.Or(p.ProbeInterval, lan.ProbeInterval)
	cfg := tenure.Config{
		Context: n.ctx, Go: n.tasks.Go, Clock: &n.clock, Logger: n.log, Lags: n.lags, OnCurrent: n.handoff.PeerAnswers, OnPause: n.lend.EndLeases,
		Timing:  tenure.Timing{Pause: patience, Term: max(patience, shortestTerm)},
		Running: n.cfg.machine.Running, Stood: n.cfg.machine.Stood,
	}
	if n.cfg.Gossip != "" {
		cfg.Suspected = func() time.Time { return n.cluster.Suspected() }
	}
	n.tenure.Init(cfg)
	n.lend.Init(lend.Config{
		Context: n.ctx, Go: n.tasks.Go, Lease: cfg.Timing.Lease(), Stood: n.cfg.machine.Stood,
		IsCurrent: func() bool { return !n.tenure.IsBehind() && !n.sealed.Load() },
	})
}

// lags reports whether this node or the others are short of processor time, as gossip measures it.
func (n *Node) lags() bool { return n.process.Load() != 0 && n.cluster.Lags() }

// tenureView returns a view as package tenure needs it.
func (n *Node) tenureView(v *peers.View) tenure.View {
	self := tenure.Member{ID: tenure.ID(n.process.Load()), Name: v.Me.Name, Weight: v.Me.Weight, OnRing: v.IsOnRing(nil)}
	if v.Static {
		self.ID = tenure.ID(xxhash.Sum64String(v.Me.Name))
	}
	view := tenure.View{Serial: v.Serial, Self: self, Unreached: v.OffRing, Static: v.Static, Lends: v.Lends()}
	for _, id := range v.Unreached {
		view.Off = append(view.Off, tenure.ID(id))
	}
	for _, p := range v.Others {
		view.Others = append(view.Others, tenure.Member{
			ID: tenure.ID(p.ID), Name: p.Name, Addr: p.HTTPAddr, Weight: p.Weight, OnRing: v.IsOnRing(p),
			Ask:      func(ctx context.Context, question []byte) ([]byte, error) { return n.askToConfirm(ctx, p, question) },
			Refusing: p.Refusing,
		})
	}
	return view
}

// askToConfirm implements tenure.Member.Ask. Each side learns the other's version of the moment, so
// a new owner issues higher versions than the one before. It also learns the other's clock, which
// its writes need.
func (n *Node) askToConfirm(ctx context.Context, p *peers.Peer, question []byte) ([]byte, error) {
	resp, err := p.Send(ctx, transport.Request{
		Op: transport.Order, Group: tenureGroup, Key: n.name, Peer: true, Rare: true, Sent: n.clock.Now(),
		Change: &transport.Change{Op: uint8(order.Confirm), Data: question, Expires: n.order.Clock()},
	})
	switch {
	case errors.Is(err, syscall.ECONNREFUSED):
		return nil, tenure.ErrGone
	case err != nil:
		return nil, err
	case resp.Code == transport.UnknownGroup, resp.Code == transport.BadRequest:
		return nil, n.askOldMember(ctx, p, resp.Code == transport.UnknownGroup)
	case resp.Code != transport.OK:
		return nil, fmt.Errorf("%s: %s", resp.Code, resp.Text)
	}
	p.IsFirstRelease.Store(false)
	n.order.NoteClock(order.Member{Name: p.Name, Boot: p.Boot()}, resp.Clock)
	return resp.Value, nil
}

// confirm answers askToConfirm.
func (n *Node) confirm(ctx context.Context, r *transport.Request) transport.Response {
	if r.Op != transport.Order || order.Op(r.Change.Op) != order.Confirm {
		return transport.Response{Code: transport.Unsupported, Text: "no such operation"}
	}
	if p := n.peers.View().Find(r.Key); p != nil {
		n.order.NoteClock(order.Member{Name: p.Name, Boot: p.Boot()}, r.Change.Expires)
	}
	answer, err := n.tenure.Answer(ctx, r.Change.Data)
	if err != nil { // BadRequest would say that this member is of an earlier release
		return transport.Response{Code: transport.Unsupported, Text: err.Error()}
	}
	return transport.Response{Value: answer, Version: n.clock.NowWrite(), Clock: n.order.Clock()}
}

// isJoining reports whether members may not know this node, so that it stores nothing.
func (n *Node) isJoining() bool {
	v := n.peers.View()
	if n.cluster == nil || v.Static {
		return false
	}
	// Snapshots show no other member while this one is about to enter the ring.
	return v.OffRing || n.tenure.IsJoining() || len(v.Others) == 0 && !n.cluster.IsSettled()
}

// isOffRing reports whether others do not see this node on the ring. A writer that takes it for an
// owner nevertheless knows the process that had the same address before.
func (n *Node) isOffRing() bool {
	v := n.peers.View()
	return n.cluster != nil && !v.Static && (v.OffRing || len(v.Others) == 0 && !n.cluster.IsAlone())
}

// mayMissWrites reports whether writes may be missing this node now.
func (n *Node) mayMissWrites() bool { return n.tenure.IsBehind() || n.isJoining() }

// missedWritesUntil returns until when writes may have missed the group, of which no log tells. It
// is zero if none has.
func (g *Group) missedWritesUntil(now time.Time) (until time.Time) {
	if g.node.isJoining() {
		return now
	}
	if g.node.cluster != nil || len(g.members.View().Others) > 0 {
		until = g.made
	}
	if g.members.View().Lends() && !until.IsZero() { // the writes of keys that it has gained
		until = later(until, later(g.node.tenure.TookOver(now), g.lostMemberAt()))
	}
	return later(until, later(g.node.tenure.Joined(), g.broadcast.Dropped()))
}

func later(a, b time.Time) time.Time {
	if b.After(a) {
		return b
	}
	return a
}

// isHidden reports whether an entry of the store may be older than a write.
func (g *Group) isHidden(key string, version uint64) bool {
	return !g.node.tenure.Trusts(version) || g.flights.IsRemoved(key, version) || g.handoff.IsOutlived(key, version)
}

// holds reports whether the store has something for a key, even if that is hidden.
func (g *Group) holds(key string) bool {
	_, ok := g.store.Get(key)
	return ok
}

// awaitLogs waits for up to patience if the store's entry for a key is hidden until the other
// members have sent their logs.
func (g *Group) awaitLogs(ctx context.Context, key string, patience time.Duration) {
	if !g.node.tenure.IsBehind() || !g.holds(key) {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	g.node.tenure.AwaitLogs(ctx)
}

// mayHandOver reports whether an entry that was read from the store a while ago may be given to
// others. It must still be there: a log may have removed it since.
func (g *Group) mayHandOver(ctx context.Context, key string, version uint64) bool {
	if !g.node.tenure.MayHandOver(ctx, version) || g.node.isLongOffRing() || g.flights.IsRemoved(key, version) {
		return false
	}
	held, ok := g.store.Get(key)
	return ok && held.Version == version
}
