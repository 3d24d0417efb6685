package access

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"slices"
	"sync"
	"time"
)

// How the addresses of host names are kept up to date.
const (
	lookupTimeout = 2 * time.Second
	minLookupAge  = time.Second      // so that strangers cannot cause more lookups than that
	renewAge      = 10 * time.Second // older addresses are used, and looked up in the background
	maxLookupAge  = time.Minute      // older addresses are looked up before they are used
)

// Hosts tells whether a connection comes from one of some hosts. It remembers the addresses of
// their names. It is safe for concurrent use.
type Hosts struct {
	// Lookup returns the addresses of a name, like net.Resolver.LookupNetIP.
	Lookup func(ctx context.Context, network, name string) ([]netip.Addr, error)

	// Go runs f in a goroutine. It returns false, and runs nothing, if its owner is closed.
	Go func(f func(context.Context)) bool

	mu    sync.Mutex // guards names and the fields of its values
	names map[string]*hostName
}

// hostName is what is known of a name.
type hostName struct {
	addrs   []netip.Addr
	at      time.Time     // when the last lookup ended; zero if none has
	running chan struct{} // closed when the current lookup ends; nil if there is none
}

// Contains reports whether a connection between two addresses comes from one of hosts, which are IP
// addresses or names. It may wait two seconds for the addresses of names.
func (h *Hosts) Contains(hosts []string, from, to netip.Addr) bool {
	// A program that listens on 127.0.0.2 connects from 127.0.0.1.
	matches := func(ip netip.Addr) bool { return comparableIP(ip) == from || ip.IsLoopback() && IsLocal(from, to) }
	var names []string
	for _, host := range hosts {
		ip, err := netip.ParseAddr(host)
		if err == nil && matches(ip) {
			return true
		}
		if err != nil && host != "" {
			names = append(names, host)
		}
	}
	if found, _ := h.find(names, matches, renewAge); found {
		return true
	}
	_, lookups := h.find(names, matches, minLookupAge) // a host may have a new address
	for _, done := range lookups {
		<-done
	}
	found, _ := h.find(names, matches, renewAge)
	return found
}

// find reports whether a known address of one of names matches. It starts a lookup for each name
// whose addresses are older than maxAge, and returns the lookups that run.
func (h *Hosts) find(names []string, matches func(netip.Addr) bool, maxAge time.Duration) (found bool, lookups []chan struct{}) {
	h.mu.Lock()
	defer h.mu.Unlock()
	known := make(map[string]*hostName, len(names)) // without the names of former hosts
	for _, name := range names {
		n := h.names[name]
		if n == nil {
			n = known[name] // a name may be given twice
		}
		if n == nil {
			n = &hostName{}
		}
		known[name] = n
		age := time.Since(n.at)
		found = found || age < maxLookupAge && slices.ContainsFunc(n.addrs, matches)
		if age >= maxAge && n.running == nil {
			h.startLookupLocked(name, n)
		}
		if n.running != nil {
			lookups = append(lookups, n.running)
		}
	}
	h.names = known
	return found, lookups
}

func (h *Hosts) startLookupLocked(name string, n *hostName) {
	done := make(chan struct{})
	started := h.Go(func(ctx context.Context) {
		defer close(done)
		ctx, cancel := context.WithTimeout(ctx, lookupTimeout)
		defer cancel()
		addrs, err := h.Lookup(ctx, "ip", name)
		var missing *net.DNSError
		h.mu.Lock()
		defer h.mu.Unlock()
		// While the name server is down, the hosts keep their addresses.
		if err == nil || errors.As(err, &missing) && missing.IsNotFound {
			n.addrs = addrs
		}
		n.at, n.running = time.Now(), nil
	})
	if started {
		n.running = done
	}
}
