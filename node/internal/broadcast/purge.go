package broadcast

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/p2pcache/p2pcache/node/internal/order"
	"github.com/p2pcache/p2pcache/node/internal/peers"
	"github.com/p2pcache/p2pcache/node/internal/task"
	"github.com/p2pcache/p2pcache/transport"
)

// RemoveAll makes all members forget the keys that begin with a prefix, or all keys if that is
// empty. It calls ended with the version of the removal when that is over. If ctx ends before, the
// removal goes on, because members wait for it.
func (g *Group) RemoveAll(ctx context.Context, prefix string, ended func(version uint64)) error {
	done := make(chan error, 1)
	run := func(ctx context.Context) {
		version, err := g.removeAll(ctx, prefix)
		ended(version)
		done <- err
	}
	detached := func() {
		ctx, cancel := context.WithTimeout(g.Context, order.TellTimeout)
		defer cancel()
		run(ctx)
	}
	if g.view().IsAlone() || !g.Go(detached) {
		run(ctx)
		return <-done
	}
	select {
	case err := <-done:
		return err
	case <-ctx.Done():
		return &order.UnreachableError{Err: ctx.Err()}
	}
}

// removeAll has all members hold back the writes of the keys, and then sends them the removal: see
// order.Group.Hold. Its version is above all that they have issued until then.
//
// A member of an earlier release holds nothing back, and does not tell its version before. It may
// have entries with a higher one, and may fetch an old value from a member that does not have the
// removal yet. So if there is such a member, all get the removal once more.
func (g *Group) removeAll(ctx context.Context, prefix string) (version uint64, err error) {
	r := transport.Request{Op: transport.RemovePrefix, Group: g.Cache.Name, Key: prefix, Sent: g.Store.Clock.NowWrite(), Peer: true}
	if prefix == "" {
		r.Op = transport.Purge
	}
	v := g.view()
	holding := g.hold(ctx, v, prefix, r.Sent)
	r.Version = g.Store.Clock.NowWrite()
	again, err := sendEach(v.Everyone(), func(p *peers.Peer) (uint64, error) {
		version, err := g.send(ctx, p, r)
		if slices.Contains(holding, p) {
			version = 0
		}
		return version, err
	})
	rest := g.joinedSince(v)
	if again > 0 {
		r.Version, rest = max(r.Version, again), g.view().Everyone()
	}
	_, missed := sendEach(rest, func(p *peers.Peer) (uint64, error) { return g.send(ctx, p, r) })
	g.notifyFailed(ctx, r)
	return r.Version, order.Merge(err, missed)
}

// ServeHold answers a member that asks this one to hold back writes.
func (g *Group) ServeHold(r *transport.Request) transport.Response {
	if r.Change.CAS != g.Peers.View().Ring.Fingerprint() {
		g.otherRing.set()
	}
	return transport.Response{Version: g.Order.Hold(r.Key, r.Change.ID)}
}

// revokeUnreached is called after a removal of many keys. If the remover has another ring, it may
// not know a member that has copies from this one. Then all copies are revoked.
func (g *Group) revokeUnreached() {
	if time.Since(g.otherRing.get()) < order.MaxHold {
		g.Loans.RevokeAll()()
	}
}

// hold has members hold back the writes of the keys with a prefix. It returns those that do. The
// clock observes the version in each reply.
//
// A member that lacks the group counts too. If it makes the group meanwhile, it has nothing from
// before the removal, and orders no write until that is over.
func (g *Group) hold(ctx context.Context, v *peers.View, prefix string, id uint64) (holding []*peers.Peer) {
	g.Order.Hold(prefix, id)
	holding = []*peers.Peer{nil}
	var mu sync.Mutex // guards holding
	task.Each(len(v.Others), func(i int) {
		resp, err := v.Others[i].Do(ctx, &transport.Request{
			Op: transport.Order, Group: g.Cache.Name, Key: prefix, Peer: true, Once: true,
			Change: &transport.Change{Op: uint8(order.Hold), ID: id, CAS: g.Peers.View().Ring.Fingerprint()},
		})
		mu.Lock()
		defer mu.Unlock()
		if err == nil && (resp.Code == transport.OK || resp.Code == transport.UnknownGroup) {
			holding = append(holding, v.Others[i])
		}
	})
	return holding
}
