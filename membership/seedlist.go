package membership

import (
	"cmp"
	"context"
	"errors"
	"net"
	"net/netip"
	"slices"
	"sync"
	"time"
)

// A join needs any one address of a seed, but Seeds needs all of them, and must tell a complete
// answer from a partial one. So it has lookups of its own.

const (
	// A seed's name is looked up every minLookupPause. Each SRV target takes another query, so many
	// of them make the pause longer.
	minLookupPause       = 2 * time.Second
	lookupPausePerTarget = 100 * time.Millisecond
)

// seedList is the result of one lookup of a seed. The zero value is that of a failed one.
type seedList struct {
	fromIPs    []netip.AddrPort // the seed itself, or its A or AAAA records
	fromSRV    []netip.AddrPort // the targets of its SRV records
	unresolved int              // SRV targets without an address
	isComplete bool             // it has addresses, and no query has failed
}

func (l seedList) addrs() []netip.AddrPort { return slices.Concat(l.fromIPs, l.fromSRV) }

// list looks up all addresses of s: see listHost for own.
func (s seed) list(ctx context.Context, own family) seedList {
	var l seedList
	var ipErr, srvErr error
	var srv sync.WaitGroup
	bySRV := func() { l.fromSRV, l.unresolved, srvErr = s.listTargets(ctx, own) }
	if s.records == onlySRV || s.records == ipsAndSRV {
		srv.Go(bySRV)
	}
	if s.records != onlySRV {
		l.fromIPs, ipErr = listHost(ctx, own, s.host, cmp.Or(s.port, DefaultPort))
	}
	if s.records == ipsOrSRV && isNotFound(ipErr) {
		bySRV()
	}
	srv.Wait()
	l.isComplete = len(l.addrs()) > 0 && l.unresolved == 0 && !isLookupFailure(ipErr) && !isLookupFailure(srvErr)
	return l
}

// listTargets resolves all targets of the SRV records of s, maxSRVTargets at a time.
func (s seed) listTargets(ctx context.Context, own family) (addrs []netip.AddrPort, unresolved int, _ error) {
	targets, lookupErr := s.lookUpTargets(ctx)
	var mu sync.Mutex // guards the results
	var wg sync.WaitGroup
	slots := make(chan struct{}, maxSRVTargets)
	for host, ports := range targets {
		slots <- struct{}{}
		wg.Go(func() {
			defer func() { <-slots }()
			found, err := listHost(ctx, own, host, ports...)
			mu.Lock()
			defer mu.Unlock()
			addrs = append(addrs, found...)
			if err != nil {
				unresolved += len(ports)
			}
		})
	}
	wg.Wait()
	slices.SortFunc(addrs, netip.AddrPort.Compare)
	return addrs, unresolved, lookupErr
}

// listHost returns the sorted addresses of host in this member's own IP family, or in the other one
// if there are none. With both, a dual-stack member would count twice.
func listHost(ctx context.Context, own family, host string, ports ...uint16) ([]netip.AddrPort, error) {
	addrs, err := lookUpHost(ctx, own, host, ports...)
	if err != nil && !isLookupFailure(err) {
		other := onlyIPv4
		if own == onlyIPv4 {
			other = onlyIPv6
		}
		addrs, err = lookUpHost(ctx, other, host, ports...)
	}
	slices.SortFunc(addrs, netip.AddrPort.Compare)
	return addrs, err
}

// isLookupFailure reports whether err leaves open which records a name has.
func isLookupFailure(err error) bool {
	if dnsErr, ok := errors.AsType[*net.DNSError](err); ok {
		return !dnsErr.IsNotFound
	}
	return errors.Is(err, context.DeadlineExceeded) || errors.Is(err, context.Canceled)
}

// lookupLoop keeps the list of a seed current, until Close.
func (c *Cluster) lookupLoop(w *watchedSeed) {
	own := onlyIPv6
	if c.transport.Advertised().Addr().Is4() {
		own = onlyIPv4
	}
	lookUp := func() seedList {
		ctx, cancel := context.WithTimeout(c.ctx, rejoinTimeout)
		defer cancel()
		l := w.seed.list(ctx, own)
		if c.ctx.Err() == nil { // a lookup that Close has canceled says nothing
			c.seedLists.set(w, l)
		}
		return l
	}
	l := lookUp()
	close(w.lookedUp)
	if _, err := netip.ParseAddr(w.seed.host); err == nil {
		return
	}
	for {
		targets := len(l.fromSRV) + l.unresolved
		select {
		case <-c.ctx.Done():
			return
		case <-time.After(jitter(max(minLookupPause, time.Duration(targets)*lookupPausePerTarget))):
			l = lookUp()
		}
	}
}
