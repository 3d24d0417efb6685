package integration_test

import (
	"context"
	"net/netip"
	"sync/atomic"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/membership/simnet"
	"github.com/p2pcache/p2pcache/node"
)

// The value was loaded in place of a slow owner.
func TestFetchDropsFailoverValueIfKeyMoves(t *testing.T) {
	for name, move := range map[string]func(*fleet, *pod){
		"crash": func(f *fleet, owner *pod) { f.crash(owner) },
		"leave": func(_ *fleet, owner *pod) { _ = owner.Leave(context.Background()) }, // it may time out
		"close": func(_ *fleet, owner *pod) { owner.group("scores").Close() },
	} {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(t *testing.T, s simulation) {
				var state atomic.Value
				state.Store("old")
				load := func(context.Context, string) (node.Value, error) {
					return node.Value{Data: []byte(state.Load().(string))}, nil
				}
				f := newFleet(s, 2, time.Millisecond, map[string]node.GroupConfig{"scores": {Load: load}})
				owner, other := f.pods()[0], f.pods()[1]
				key := ownedBy(owner.Node, "scores", 1)[0]
				slow := netip.MustParseAddrPort(owner.Self().HTTPAddr)
				s.net.Shape(func(p simnet.Path) simnet.Link {
					return simnet.Link{Cut: p.To == slow.Addr() && p.Port == slow.Port(), Delay: time.Millisecond}
				})
				mustGet(t, other.group("scores"), key, "old")
				state.Store("new")
				mustRemove(t, owner.group("scores"), key)
				move(f, owner)
				s.net.Shape(nil)
				time.Sleep(10 * time.Second)
				mustGet(t, other.group("scores"), key, "new")
			})
		})
	}
}
