package membership

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"
)

const (
	// maxSRVTargets limits the targets of a seed that are resolved at an attempt. Each takes two
	// queries, and each member makes an attempt every few seconds. One member that answers is
	// enough, and each attempt picks other targets.
	maxSRVTargets = 16

	// slowLookupWait is how long the other lookups for a seed may take once one has found an
	// address. A name server that drops some queries must not hold up the rest.
	slowLookupWait = 500 * time.Millisecond

	// bothFamiliesWait is how long a lookup of both IP families may take before each is also looked
	// up alone. It is not done at once, because a lookup of a family that a name lacks continues to
	// the other search domains.
	bothFamiliesWait = 200 * time.Millisecond
)

// family selects the addresses of a name, as the network of net.Resolver.LookupNetIP.
type family string

const (
	bothFamilies family = "ip"
	onlyIPv4     family = "ip4"
	onlyIPv6     family = "ip6"
)

// seedAddrs are the current addresses of a seed.
type seedAddrs struct {
	fromIPs   []netip.AddrPort // the seed itself, or its A and AAAA records
	fromSRV   []netip.AddrPort // the targets of its SRV records, each with its own port
	targetErr error            // why one of the targets was not resolved
}

// resolve looks up s. It fails only if it finds no address.
func (s seed) resolve(ctx context.Context, f family) (seedAddrs, error) {
	var found seedAddrs
	byIPs := func(ctx context.Context) (err error) {
		found.fromIPs, err = lookUpHost(ctx, f, s.host, cmp.Or(s.port, DefaultPort))
		return err
	}
	bySRV := func(ctx context.Context) error {
		targets, err := s.lookUpTargets(ctx)
		if len(targets) == 0 {
			return err
		}
		found.fromSRV, found.targetErr = targets.resolve(ctx, f)
		if len(found.fromSRV) == 0 {
			return found.targetErr
		}
		return nil
	}
	var err error
	switch s.records {
	case onlyIPs:
		err = byIPs(ctx)
	case onlySRV:
		err = bySRV(ctx)
	case ipsOrSRV:
		err = byIPs(ctx)
		if isNotFound(err) && bySRV(ctx) == nil {
			err = nil
		}
	case ipsAndSRV:
		err = lookUpAll(ctx, bySRV, byIPs)
	}
	if len(found.fromIPs) == 0 && len(found.fromSRV) == 0 {
		return seedAddrs{}, cmp.Or(found.targetErr, err)
	}
	return found, nil
}

func isNotFound(err error) bool {
	dnsErr, ok := errors.AsType[*net.DNSError](err)
	return ok && dnsErr.IsNotFound
}

// lookUpAll runs lookups concurrently, and returns the error of the first in the list that has
// failed. It cancels those that still run slowLookupWait after one has succeeded.
func lookUpAll(ctx context.Context, lookups ...func(context.Context) error) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	cancelLater := sync.OnceFunc(func() {
		timer := time.AfterFunc(slowLookupWait, cancel)
		context.AfterFunc(ctx, func() { timer.Stop() })
	})
	errs := make([]error, len(lookups))
	var wg sync.WaitGroup
	for i, lookup := range lookups {
		wg.Go(func() {
			errs[i] = lookup(ctx)
			if errs[i] == nil {
				cancelLater()
			}
		})
	}
	wg.Wait()
	return cmp.Or(errs...)
}

// lookUpHost returns each IP of host with each of the ports. host may be an IP itself.
func lookUpHost(ctx context.Context, f family, host string, ports ...uint16) ([]netip.AddrPort, error) {
	ips, err := lookUpIPs(ctx, f, host)
	if err != nil {
		return nil, err
	}
	var addrs []netip.AddrPort
	for _, ip := range ips {
		if checkIP(ip) != nil {
			continue
		}
		for _, port := range ports {
			addrs = append(addrs, netip.AddrPortFrom(ip.Unmap(), port))
		}
	}
	if len(addrs) == 0 {
		return nil, fmt.Errorf("%s does not resolve to a unicast IP address", host)
	}
	return addrs, nil
}

func lookUpIPs(ctx context.Context, f family, host string) ([]netip.Addr, error) {
	if ip, err := netip.ParseAddr(host); err == nil {
		return []netip.Addr{ip}, nil
	}
	return net.DefaultResolver.LookupNetIP(ctx, string(f), host)
}

// srvTargets has the ports of each host in the SRV records of a seed. Priorities and weights do not
// matter: they choose one server, and a member looks for all.
type srvTargets map[string][]uint16

// lookUpTargets returns at least one target or an error, and both if some records are malformed.
func (s seed) lookUpTargets(ctx context.Context) (srvTargets, error) {
	records, err := lookUpSRV(ctx, s.host)
	targets := make(srvTargets)
	for _, r := range records {
		host, port := r.Target, cmp.Or(s.port, r.Port)
		if strings.Count(host, ".") == 1 {
			host = strings.TrimSuffix(host, ".") // or Go would not find it in /etc/hosts
		}
		if host != "" && port != 0 { // the target "." means that the service is not available
			targets[host] = append(targets[host], port)
		}
	}
	switch {
	case err != nil:
		return targets, fmt.Errorf("failed to look up SRV records: %w", err)
	case len(targets) == 0:
		return nil, fmt.Errorf("%s has no SRV record with a host and a port", s.host)
	}
	return targets, nil
}

// lookUpSRV returns when ctx ends, which net.Resolver.LookupSRV does not if ctx is canceled. The
// query then continues until the resolver's timeout, as those for IPs do.
func lookUpSRV(ctx context.Context, name string) ([]*net.SRV, error) {
	type answer struct {
		records []*net.SRV
		err     error
	}
	answered := make(chan answer, 1)
	go func() {
		_, records, err := net.DefaultResolver.LookupSRV(ctx, "", "", name)
		answered <- answer{records, err}
	}()
	select {
	case a := <-answered:
		return a.records, a.err
	case <-ctx.Done():
		return nil, fmt.Errorf("lookup %s: %w", name, context.Cause(ctx))
	}
}

// resolve returns the addresses of up to maxSRVTargets random targets. If some of them cannot be
// resolved, it returns the addresses of the others, and an error.
func (t srvTargets) resolve(ctx context.Context, f family) ([]netip.AddrPort, error) {
	hosts := slices.Collect(maps.Keys(t))
	shuffle(hosts)
	hosts = hosts[:min(len(hosts), maxSRVTargets)]
	addrs := make([][]netip.AddrPort, len(hosts))
	lookups := make([]func(context.Context) error, len(hosts))
	for i, host := range hosts {
		lookups[i] = func(ctx context.Context) (err error) {
			addrs[i], err = lookUpHost(ctx, f, host, t[host]...)
			return err
		}
	}
	if err := lookUpAll(ctx, lookups...); err != nil {
		return slices.Concat(addrs...), fmt.Errorf("failed to resolve the target of an SRV record: %w", err)
	}
	return slices.Concat(addrs...), nil
}

// choose returns the addresses that c should try. If the name has both kinds of records, the SRV
// records may have another port than that of gossip, or nobody may gossip at DefaultPort. So if one
// kind has the address of a member, the other one is left out.
func (a seedAddrs) choose(ctx context.Context, c *Cluster) ([]netip.AddrPort, error) {
	both := slices.Concat(a.fromSRV, a.fromIPs)
	if len(a.fromSRV) == 0 || len(a.fromIPs) == 0 {
		return both, nil
	}
	if _, known := c.unknownAddrs(a.fromSRV); known || slices.ContainsFunc(a.fromSRV, c.isOwnAddr) {
		return a.fromSRV, nil
	}
	if _, known := c.unknownAddrs(a.fromIPs); known {
		return a.fromIPs, nil
	}
	if !slices.ContainsFunc(a.fromIPs, c.isOwnAddr) {
		return both, nil
	}
	// A member behind a mapped port may advertise DefaultPort by mistake.
	state, err := c.ownAddr.await(ctx)
	if state == ownAddrConfirmed {
		return a.fromIPs, nil
	}
	return both, err
}
