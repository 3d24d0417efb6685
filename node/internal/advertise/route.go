package advertise

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"
	"time"

	"github.com/p2pcache/p2pcache/node/internal/task"
)

// elsewhere has addresses that are reserved for documentation, so only a default route leads to
// them. IPv4 is first, so that all members choose one family.
var elsewhere = []netip.Addr{netip.MustParseAddr(someIP), netip.MustParseAddr("2001:db8::1")}

const (
	// seedLookupTimeout bounds the lookups of the seeds' names, and so the delay of a start.
	seedLookupTimeout = 2 * time.Second

	// seedLookupPause is the time between two lookups at the start, while no seed resolves. The
	// name of a service may list its first member only once that runs.
	seedLookupPause = 250 * time.Millisecond
)

// ownAddress returns the IP at which others reach a machine. Of several, that is the one from which
// it reaches a seed, and else that of its default route. The others may be those of a bridge for
// containers, a storage network or a load balancer.
func (c Config) ownAddress() (string, error) {
	own := c.routable()
	if len(own) < 2 {
		return c.onlyAddress(own)
	}
	ctx, cancel := context.WithTimeout(context.Background(), seedLookupTimeout)
	defer cancel()
	source, anyResolves := c.sourceForSeeds(ctx, own)
	for len(c.Seeds) > 0 && !anyResolves && task.Sleep(ctx, seedLookupPause) {
		source, anyResolves = c.sourceForSeeds(ctx, own)
	}
	source = cmp.Or(source, c.sourceFor(elsewhere, own))
	if source.IsValid() {
		return source.String(), nil
	}
	return c.onlyAddress(own)
}

// routedAddress is ownAddress without its guesses, which would replace a right address by a wrong
// one while a name server or an interface is down. It returns the zero Addr instead.
func (c Config) routedAddress(ctx context.Context) netip.Addr {
	if len(c.Seeds) == 0 {
		return c.sourceFor(elsewhere, c.routable())
	}
	ctx, cancel := context.WithTimeout(ctx, seedLookupTimeout)
	defer cancel()
	source, _ := c.sourceForSeeds(ctx, c.routable())
	return source
}

// routable returns the IPs of the machine that may be advertised.
func (c Config) routable() []netip.Addr {
	return slices.DeleteFunc(interfaceIPs(c.Interfaces), func(ip netip.Addr) bool { return !ip.IsGlobalUnicast() })
}

// sourceForSeeds is sourceFor with the seeds as targets.
func (c Config) sourceForSeeds(ctx context.Context, own []netip.Addr) (source netip.Addr, anyResolves bool) {
	for _, seed := range c.Seeds {
		ips := resolveSeed(ctx, seed)
		anyResolves = anyResolves || len(ips) > 0
		source = c.sourceFor(ips, own)
		if source.IsValid() {
			break
		}
	}
	return source, anyResolves
}

// sourceFor returns the one of own from which the machine reaches the first possible target, or the
// zero Addr.
func (c Config) sourceFor(targets, own []netip.Addr) netip.Addr {
	route := c.Route
	if route == nil {
		route = askKernel
	}
	for _, target := range targets {
		if source := route(target); slices.Contains(own, source) {
			return source
		}
	}
	return netip.Addr{}
}

// askKernel returns the IP from which the machine would send to another one, or the zero Addr.
func askKernel(to netip.Addr) netip.Addr {
	conn, err := net.DialUDP("udp", nil, net.UDPAddrFromAddrPort(netip.AddrPortFrom(to, 1))) // sends nothing
	if err != nil {
		return netip.Addr{}
	}
	defer conn.Close()
	return conn.LocalAddr().(*net.UDPAddr).AddrPort().Addr().Unmap()
}

// resolveSeed returns IPs of a seed, IPv4 first. Without any, it tries the seed's SRV records.
func resolveSeed(ctx context.Context, seed string) []netip.Addr {
	if _, name, hasPrefix := strings.Cut(seed, "+"); hasPrefix {
		seed = name
	}
	host := Host(seed)
	if host == "" {
		host = strings.Trim(seed, "[]")
	}
	ips := resolveHost(ctx, host)
	if len(ips) == 0 {
		_, records, _ := net.DefaultResolver.LookupSRV(ctx, "", "", host) // the join reports errors
		if len(records) > 0 {
			ips = resolveHost(ctx, records[0].Target)
		}
	}
	slices.SortFunc(ips, netip.Addr.Compare)
	return ips
}

// onlyAddress is for a machine whose routes do not tell. It returns its only private IPv4 address
// or, if it has none, its only other address. If there are several, it returns an error, because a
// guess may be wrong.
func (c Config) onlyAddress(own []netip.Addr) (string, error) {
	var private, others []string
	for _, ip := range own {
		if ip.Is4() && ip.IsPrivate() {
			private = append(private, ip.String())
		} else {
			others = append(others, ip.String())
		}
	}
	found := private
	if len(private) == 0 {
		found = others
	}
	switch len(found) {
	case 0:
		return "", fmt.Errorf("cannot choose an address to advertise: this machine has no routable IP address; set %s", c.Names.Of("Advertise"))
	case 1:
		return found[0], nil
	}
	return "", fmt.Errorf("cannot choose an address to advertise: this machine has several (%s), and no route to a seed; set %s to the one that other members can reach",
		strings.Join(found, ", "), c.Names.Of("Advertise"))
}
