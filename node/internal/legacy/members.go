package legacy

import (
	"context"
	"fmt"
	"strconv"
	"time"

	"github.com/p2pcache/p2pcache/membership"
	"github.com/p2pcache/p2pcache/node/internal/broadcast"
	"github.com/p2pcache/p2pcache/node/internal/hlc"
	"github.com/p2pcache/p2pcache/node/internal/peers"
	"github.com/p2pcache/p2pcache/node/internal/tenure"
	"github.com/p2pcache/p2pcache/transport"
)

// Members of earlier releases confirm nothing. They tell their ring, and order writes once all
// members have told the same one. The first release does not even do that.

// RingGroup is the group of the requests for the ring. Users cannot make it.
const RingGroup = "\x00ring"

// tellRingWithin is how long a request for the ring waits for earlier writes. Its sender waits for
// twice as long.
const tellRingWithin = 250 * time.Millisecond

// AskRing asks a member of an earlier release for its ring. It returns a *tenure.OldError if the
// member answers. On a static list, cluster may be nil.
func AskRing(ctx context.Context, v *peers.View, cluster *membership.Cluster, p *peers.Peer) error {
	resp, err := p.Send(ctx, transport.Request{Op: transport.Get, Group: RingGroup, Peer: true})
	switch {
	case err != nil:
		return err
	case resp.Code == transport.UnknownGroup:
		p.NoteSpeaks(peers.FirstRelease)
		return &tenure.OldError{Confirms: v.Static || cluster.IsSettled()}
	}
	if p.NoteSpeaks(peers.Unordered); resp.Code != transport.OK && resp.Code != transport.Unavailable {
		return fmt.Errorf("%s: %s", resp.Code, resp.Text)
	}
	return &tenure.OldError{Confirms: string(resp.Value) == fingerprintOf(v)}
}

func fingerprintOf(v *peers.View) string { return strconv.FormatUint(v.Ring.Fingerprint(), 16) }

// TellRing answers a request for RingGroup.
func TellRing(ctx context.Context, v *peers.View, writes *tenure.Node, clock *hlc.Clock) transport.Response {
	ctx, cancel := context.WithTimeout(ctx, tellRingWithin)
	defer cancel()
	if !writes.AwaitRunning(ctx) {
		return transport.Response{Code: transport.Unavailable, Text: "writes from before the change of the ring are under way"}
	}
	return transport.Response{Value: []byte(fingerprintOf(v)), Version: clock.NowWrite(), Hit: true}
}

// CheckUpdate fails if a member is of the first release, which would lose the flags of an update.
// On a static list, only a new question tells that such a member was upgraded.
func CheckUpdate(ctx context.Context, v *peers.View) error {
	if v.Lends() {
		return nil
	}
	for _, p := range v.Others {
		if v.Static && p.Speaks() == peers.FirstRelease {
			_ = AskRing(ctx, v, nil, p) // without an answer, what is known stays
		}
		if p.Speaks() == peers.FirstRelease {
			return broadcast.ErrFirstRelease(p.Name)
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
