package membership_test

import (
	"net/netip"
	"strings"
	"testing"

	"github.com/p2pcache/p2pcache/membership/simnet"
)

// The name of a headless service does not resolve before its first pod has started.
// The isolated member is the first of its cluster.
func TestIsolationEndsWhenSeedResolvesToSelf(t *testing.T) {
	t.Parallel()
	const name = "members.isolation.test"
	c := start(t, memberAt(simnet.New(simnet.Config{}), addrOf(1)))
	if err := c.Join(deadline(t), name+":7946"); err == nil {
		t.Error("Join of a name that does not exist: no error")
	}
	got, isolated := c.Isolation()
	if !isolated || !strings.Contains(got.Cause, name) || !strings.Contains(got.Remedy, "DNS") {
		t.Errorf("got %+v, %v", got, isolated)
	}
	publish(t, name, dnsName{ips: []netip.Addr{ipOf(1)}})
	if err := c.Join(deadline(t), name+":7946"); err != nil {
		t.Error(err)
	}
	if got, isolated := c.Isolation(); isolated {
		t.Errorf("as its only seed, it is isolated: %+v", got)
	}
}
