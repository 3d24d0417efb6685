package authority_test

import (
	"context"
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/rs/zerolog"

	"github.com/p2pcache/p2pcache/internal/uptime"
	"github.com/p2pcache/p2pcache/membership/view"
	"github.com/p2pcache/p2pcache/node/internal/authority"
	"github.com/p2pcache/p2pcache/node/internal/hlc"
	"github.com/p2pcache/p2pcache/node/internal/machine"
	"github.com/p2pcache/p2pcache/node/internal/peers"
	"github.com/p2pcache/p2pcache/node/internal/recheck"
	"github.com/p2pcache/p2pcache/node/internal/slow"
	"github.com/p2pcache/p2pcache/node/internal/task"
	"github.com/p2pcache/p2pcache/transport"
)

const term = time.Second

type member struct {
	authority.Node
	peers       peers.Set
	stood       atomic.Int64 // see machine.Machine.Stood
	suspensions atomic.Int64
}

// inPair runs a test with two members that have leases. Their zone is not valid UTF-8.
func inPair(t *testing.T, test func(t *testing.T, a, b *member)) {
	synctest.Test(t, func(t *testing.T) {
		addrs, all := []string{"a:1", "b:1"}, map[string]*member{"a:1": {}, "b:1": {}}
		for _, m := range all {
			m.init(t, all)
		}
		for i, addr := range addrs {
			all[addr].Start(uint64(i+1)<<32, view.Profile{Name: addr, Addr: addr, Weight: 1, Zone: "\xff"}, view.Moment{})
			all[addr].SetList(addr, addrs)
		}
		time.Sleep(5 * term)
		a, b := all[addrs[0]], all[addrs[1]]
		if !a.Serves() || !b.Serves() || len(a.View().Others) != 1 {
			t.Fatal("the members have founded no cluster")
		}
		test(t, a, b)
	})
}

func (m *member) init(t *testing.T, all map[string]*member) {
	tasks, clock := new(task.Scope), new(hlc.Clock)
	dial := func(context.Context, string, string) (net.Conn, error) { return nil, net.ErrClosed }
	m.peers.Init(peers.Config{
		Context: t.Context(), Tasks: tasks, Clock: clock, NoRelays: true, OnChange: func(_, _ *peers.View) {},
		Connect: func(to peers.Target) *transport.Client {
			return transport.NewClient(transport.ClientConfig{Addr: to.HTTPAddr, Dial: dial})
		},
	})
	m.Init(authority.Config{
		Context: t.Context(), Tasks: tasks, Clock: clock, Peers: &m.peers, Recheck: new(recheck.Signal),
		Slow: slow.New(zerolog.Nop()), Term: term, HasSeeds: true,
		Machine: machine.Machine{Stood: func() time.Duration { return time.Duration(m.stood.Load()) }},
		Drop:    func(_, _ *view.View) {}, Reset: func(uint64) {}, Suspended: func() { m.suspensions.Add(1) },
		Send: func(_ context.Context, to view.Peer, messages []byte) ([]byte, error) {
			time.Sleep(time.Millisecond)
			return all[to.Addr].Receive(messages)
		},
	})
	t.Cleanup(func() {
		m.peers.Close()
		tasks.Close(term)
	})
}

func TestInvalidUTF8CausesNoViews(t *testing.T) {
	inPair(t, func(t *testing.T, a, _ *member) {
		before := a.View().Number
		if time.Sleep(term); a.View().Number != before {
			t.Errorf("the view has changed from %d to %d", before, a.View().Number)
		}
	})
}

func TestASuspensionEndsTheLeaseBeforeItIsNoticed(t *testing.T) {
	inPair(t, func(t *testing.T, a, _ *member) {
		synctest.Wait()
		time.Sleep(uptime.CheckEvery) // the kernel stops the devices
		a.stood.Add(int64(term / 20))
		if a.Serves() {
			t.Error("the member serves before its other leases have ended")
		}
		if time.Sleep(term); !a.Serves() || a.suspensions.Load() != 1 {
			t.Errorf("serves: %v, after %d suspensions", a.Serves(), a.suspensions.Load())
		}
	})
}

func TestASuspensionEndsTheLeaseForAHitThatHasReadTheClock(t *testing.T) {
	inPair(t, func(t *testing.T, a, _ *member) {
		time.Sleep(uptime.CheckEvery)
		synctest.Wait()
		a.stood.Add(int64(term / 20))
		var now uptime.Instant
		now.Since(time.Now())
		time.Sleep(time.Microsecond)
		a.Transferred(0) // any input notices the suspension
		if a.ServesAt(&now) {
			t.Error("the member serves under the lease from before the suspension")
		}
	})
}

func TestASealWaitsOnlyForEarlierWrites(t *testing.T) {
	inPair(t, func(t *testing.T, a, b *member) {
		claim := a.NewClaim("g")
		claim.Open(1, false, "")
		earlier, ok := claim.TryBegin(0)
		b.NewClaim("other").Open(1, false, "")
		later, okLater := claim.TryBegin(0)
		defer later.End()
		if time.Sleep(term); !ok || !okLater || b.View().IsOpen {
			t.Errorf("the writes have begun: %v and %v; the view is open: %v", ok, okLater, b.View().IsOpen)
		}
		earlier.End()
		if time.Sleep(term); !b.View().IsOpen {
			t.Error("the view is not open")
		}
	})
}
