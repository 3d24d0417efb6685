// Package broadcast sends each write to all members, and answers the requests of members that
// cannot order writes. A cluster needs that if it has such members, or a static member list
// (--peers), which does not tell what its members can do: see peers.Protocol and
// docs/internals/compatibility.md. The other rules for such clusters are in the callers of
// peers.View.Lends and peers.View.Broadcasts.
//
// Such a cluster lends no copies. It broadcasts: each write goes to all members, also to those that
// failed lately. A joiner stores nothing until all know it, and the others pass writes on to it.
//
// Members copy only keys that are asked for often, and have no lease for them. The holders get a
// write first. So a member that has the write can fetch only from members that got it before. A
// member that misses a write all the same gets it later, from a log: see package tenure.
package broadcast

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/p2pcache/p2pcache/membership"
	"github.com/p2pcache/p2pcache/node/internal/hlc"
	"github.com/p2pcache/p2pcache/node/internal/message"
	"github.com/p2pcache/p2pcache/node/internal/peers"
	"github.com/p2pcache/p2pcache/node/internal/propagation"
	"github.com/p2pcache/p2pcache/node/internal/slow"
	"github.com/p2pcache/p2pcache/node/internal/tenure"
	"github.com/p2pcache/p2pcache/transport"
)

// AllMembers is the propagation.Audience of a cache group in such a cluster.
type AllMembers struct{ *propagation.Fanout }

// HasOthers is true, because no member is left out.
func (AllMembers) HasOthers(*peers.View, uint64) bool { return true }

// First includes all members that a fetch asks, so that they hear of a write before the others.
func (a AllMembers) First(v *peers.View, _ uint64) int {
	return max(v.MostReplicas(a.Entries.Replicas), propagation.MinFetchHolders)
}

// Others returns all members.
func (AllMembers) Others(v *peers.View, _ uint64) []*peers.Peer { return v.Everyone() }

// Lasting returns the holders. Copies have no lease, and so a short life.
func (a AllMembers) Lasting(v *peers.View, hash uint64) []*peers.Peer {
	return v.Holders(hash, a.Entries.Replicas)
}

// Late returns all new members. One may have fetched the key from a member that did not have the
// write yet. It must not get the value: a later write may have ended before it joined.
func (a AllMembers) Late(v *peers.View) []*peers.Peer { return a.JoinedSince(v) }

// PassOn returns the members that were met lately. Holders get the value too. Otherwise they would
// have none until the owner sends it, or for ever if the owner does not know them yet.
func (a AllMembers) PassOn(v *peers.View, hash uint64, held, first bool) (members, withValue []*peers.Peer) {
	switch {
	case v.Lends(): // the last old member has just gone
		return a.Fanout.PassOn(v, hash, held, first)
	case !first:
		return nil, nil
	}
	return v.RecentJoiners(), v.Holders(hash, a.Entries.Replicas)
}

// Members without confirmations tell their ring instead, and order writes once all members have
// told the same one. A peers.FirstRelease member does not tell its ring either.

// tellRingWithin is how long a request for the ring waits for earlier writes. Its sender waits for
// twice as long.
const tellRingWithin = 250 * time.Millisecond

// AskRing asks a member without confirmations for its ring. It returns a *tenure.OldError if the
// member answers. On a static list, cluster may be nil.
func AskRing(ctx context.Context, v *peers.View, cluster *membership.Cluster, p *peers.Peer) error {
	resp, err := p.Send(ctx, transport.Request{Op: transport.Get, Group: message.RingGroup, Peer: true})
	switch {
	case err != nil:
		return err
	case resp.Code == transport.UnknownGroup:
		p.NoteSpeaks(peers.FirstRelease)
		return &tenure.OldError{Confirms: v.Static || cluster.IsSettled()}
	}
	p.NoteSpeaks(peers.Unordered)
	if resp.Code != transport.OK && resp.Code != transport.Unavailable {
		return fmt.Errorf("%s: %s", resp.Code, resp.Text)
	}
	return &tenure.OldError{Confirms: string(resp.Value) == fingerprintOf(v)}
}

func fingerprintOf(v *peers.View) string { return strconv.FormatUint(v.Ring.Fingerprint(), 16) }

// TellRing answers AskRing.
func TellRing(ctx context.Context, v *peers.View, writes *tenure.Node, clock *hlc.Clock) transport.Response {
	ctx, cancel := context.WithTimeout(ctx, tellRingWithin)
	defer cancel()
	if !writes.AwaitRunning(ctx) {
		return transport.Response{Code: transport.Unavailable, Text: "writes that began before the membership change are still in progress"}
	}
	return transport.Response{Value: []byte(fingerprintOf(v)), Version: clock.NowWrite(), Hit: true}
}

// CheckUpdate fails if a member lacks updates, because it would lose their flags. On a static list,
// only a new question tells that such a member was upgraded.
func (a AllMembers) CheckUpdate(ctx context.Context, v *peers.View) error {
	if v.Lends() {
		return nil
	}
	for _, p := range v.Others {
		if v.Static && p.Speaks() == peers.FirstRelease {
			began := a.Slow.Now()
			_ = AskRing(ctx, v, nil, p) // without an answer, what is known stays
			a.Slow.Waited(p.Name, slow.Question, began)
		}
		if p.Speaks() == peers.FirstRelease {
			return propagation.ErrFirstRelease(p.Name)
		}
	}
	return nil
}

// Adapt changes a client's settings for a member that may not check whom a request is for. Only a
// member that is set by hand may be a server of groupcache.
func Adapt(cfg *transport.ClientConfig, as peers.Process, static bool) {
	cfg.GroupcacheCompat = cfg.GroupcacheCompat && static
	if as.Protocol == peers.FirstRelease { // or it gossips nothing
		cfg.Member, cfg.Process, cfg.Unsigned = "", 0, !static
	}
}

// staticPatience is how long after a static list was set a Set or Remove waits for confirmations.
// Such lists may differ for ever, or name members that are dead.
const staticPatience = 250 * time.Millisecond

// BeginOnStaticList is tenure.Claim.Begin for a Set or Remove, which then proceeds unconfirmed.
func (a AllMembers) BeginOnStaticList(ctx context.Context, serial, hash uint64) (tenure.Running, error) {
	since := slices.MaxFunc([]time.Time{a.Entries.Members.View().Since, a.Claim.Opened()}, time.Time.Compare)
	ctx, cancel := context.WithDeadline(ctx, since.Add(staticPatience))
	defer cancel()
	r, err := a.Claim.Begin(ctx, serial, hash)
	if errors.Is(err, tenure.ErrUnconfirmed) {
		return a.Tenure.Begin(), nil
	}
	return r, err
}
