package node_test

import (
	"context"
	"errors"
	"net/netip"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/membership/simnet"
	"github.com/p2pcache/p2pcache/node"
)

// A member that has left needs no lease. This one has lost its gossip, and takes another member for
// dead. The others detect failures more slowly, so they still have it on their rings.
func TestQuorumFailsThePurgeOfALeaverThatKnowsTooFewMembers(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		q := newQuorate(s, 2, 2, func(f *fleet) {
			f.edit = func(cfg *node.Config) { cfg.GossipProfile.SuspicionMult = 30 }
		})
		var leaver *pod
		var purged error
		q.edit = func(cfg *node.Config) {
			cfg.BeforeClose = func(context.Context) { purged = leaver.group("sessions").Purge(t.Context()) }
		}
		leaver = q.add(1)[0]
		q.awaitComplete()
		time.Sleep(5 * time.Second) // until then, purges are forwarded to recent joiners

		ip := leaver.ip()
		q.net.Shape(func(p simnet.Path) simnet.Link {
			return simnet.Link{Delay: time.Millisecond, Cut: (p.From == ip || p.To == ip) && p.Port != 9999}
		})
		waitFor(t, "it has dropped a member", func() bool { return len(leaver.Members()) < 3 })
		dropped := q.pods()[0]
		if leaver.Members()[0].Name == dropped.Self().Name {
			dropped = q.pods()[1]
		}
		droppedIP := dropped.ip()
		q.net.Cut(func(from, to netip.Addr) bool { return from == ip && to == droppedIP })

		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		_ = leaver.Leave(ctx) // it ends its gossip before it drops the other member too
		if _, ok := errors.AsType[*node.UnreachableError](purged); !ok {
			t.Errorf("a purge that has missed a member returned %v, want an UnreachableError", purged)
		}
	})
}
