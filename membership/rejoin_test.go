package membership_test

import (
	"fmt"
	"net/netip"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/internal/testenv"
	"github.com/p2pcache/p2pcache/membership"
)

func TestRejoinFindsRestartedMemberWithoutSeeds(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	all := startJoined(t, "a", "b", "c")
	cfg := config("d")
	d := start(t, cfg)
	join(t, d, all[1])
	agree(t, append(all, d)...)

	// Nobody had d as a seed, and d has no seed when it restarts.
	cfg.Bind = d.Self().GossipAddr
	closeCluster(t, d)
	agree(t, all...)
	again := start(t, cfg)
	agree(t, append(all, again)...)
}

func TestLostMembersAreForgottenInTheEnd(t *testing.T) {
	t.Parallel()
	now := time.Unix(1e9, 0)
	lost := membership.NewFailedMembers()
	a, b := failedMember(1), failedMember(2)
	lost.Died(a, now)
	lost.Died(b, now.Add(time.Hour))
	if got := lost.Addrs(now.Add(membership.FailedMemberTTL)); len(got) != 2 || got[0].String() != b.GossipAddr {
		t.Errorf("lost are %v, want both, the last one first", got)
	}
	got := lost.Addrs(now.Add(membership.FailedMemberTTL + 1))
	if len(got) != 1 || got[0].String() != b.GossipAddr {
		t.Errorf("lost are %v, want %s alone", got, b.GossipAddr)
	}
	lost.Joined(b, now)
	if got := lost.Addrs(now); len(got) != 0 {
		t.Errorf("lost are %v, want none once the last is back", got)
	}
}

func TestMembersThatLeftAreNotLost(t *testing.T) {
	t.Parallel()
	lost := membership.NewFailedMembers()
	lost.Left(failedMember(1), time.Now())
	if got := lost.Addrs(time.Now()); len(got) != 0 {
		t.Errorf("lost are %v, want none", got)
	}
}

func TestLostMemberListIsBounded(t *testing.T) {
	t.Parallel()
	now := time.Unix(1e9, 0)
	lost := membership.NewFailedMembers()
	for i := range membership.MaxFailedMembers + 10 {
		lost.Died(failedMember(i), now.Add(time.Duration(i)*time.Second))
	}
	got := lost.Addrs(now)
	if len(got) != membership.MaxFailedMembers {
		t.Errorf("%d lost are remembered, want %d", len(got), membership.MaxFailedMembers)
	}
	for _, addr := range got {
		if addr.Port() <= 10 {
			t.Errorf("%v is remembered, want the oldest forgotten", addr)
		}
	}
}

func failedMember(i int) membership.Member {
	addr := netip.AddrPortFrom(netip.MustParseAddr("10.0.0.1"), uint16(i+1))
	return membership.Member{Name: fmt.Sprint("m", i), GossipAddr: addr.String()}
}
