package advertise

import (
	"context"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"time"

	"github.com/p2pcache/p2pcache/node/internal/task"
)

// Interfaces returns the addresses of a machine. nil stands for net.InterfaceAddrs.
type Interfaces func() ([]net.Addr, error)

// interfaceIPs returns the IPs of a machine, or none if they cannot be read.
func interfaceIPs(list Interfaces) (ips []netip.Addr) {
	if list == nil {
		list = net.InterfaceAddrs
	}
	all, _ := list()
	for _, a := range all {
		if prefix, err := netip.ParsePrefix(a.String()); err == nil {
			ips = append(ips, prefix.Addr().Unmap())
		}
	}
	return ips
}

const (
	// watchEvery is the time between two looks at the machine's addresses.
	watchEvery = 2 * time.Second

	// misroutedLooks is how many looks in a row must find that the routes lead to another IP. The
	// other members have that long to reach the advertised one, which may work as well.
	misroutedLooks = 4
)

// Watcher notices that a node should advertise another IP of its machine, because
//
//   - that has replaced the advertised one, or
//   - the node has chosen too early: the routes now lead to another IP, and the members that it has
//     met have never reached it. An IP that they have reached is right, wherever the routes lead.
type Watcher struct {
	cfg         Config
	awaitsReach func() bool
	advertised  netip.Addr
	last        []netip.Addr // of the machine, when it last had the advertised one
	misrouted   int          // see misroutedLooks
}

// Watch returns a Watcher for the IP of a host:port. It returns nil if that is loopback, or if the
// machine does not have it, because it is translated or is that of a proxy. awaitsReach reports
// whether the node has met other members, and they have never reached it.
func Watch(cfg Config, addr string, awaitsReach func() bool) *Watcher {
	advertised, _ := netip.ParseAddr(Host(addr))
	w := &Watcher{cfg: cfg, awaitsReach: awaitsReach, advertised: advertised}
	w.last = w.candidates()
	if !slices.Contains(w.last, advertised) {
		return nil
	}
	return w
}

// candidates returns the IPs of the machine that could replace the advertised one.
func (w *Watcher) candidates() []netip.Addr {
	return slices.DeleteFunc(w.cfg.routable(), func(ip netip.Addr) bool { return ip.Is4() != w.advertised.Is4() })
}

// Wait returns why the advertised IP is wrong, once it is. It returns false if ctx ends first.
func (w *Watcher) Wait(ctx context.Context) (cause string, isWrong bool) {
	for task.Sleep(ctx, watchEvery) {
		if ip, ok := w.replacement(); ok {
			return fmt.Sprintf("this machine's IP address has changed to %s", ip), true
		}
		if ip, ok := w.betterChoice(ctx); ok {
			return fmt.Sprintf("it chose that before the route to them was known, and should advertise %s", ip), true
		}
	}
	return "", false
}

// replacement returns the new IP of a machine that has lost the advertised one. If there is no new
// one, the network is down, and may come back as it was.
func (w *Watcher) replacement() (_ netip.Addr, ok bool) {
	now := w.candidates()
	if slices.Contains(now, w.advertised) {
		w.last = now
	} else if i := slices.IndexFunc(now, func(ip netip.Addr) bool { return !slices.Contains(w.last, ip) }); i >= 0 {
		return now[i], true
	}
	return netip.Addr{}, false
}

// betterChoice returns the IP that a node which has chosen too early would choose now.
func (w *Watcher) betterChoice(ctx context.Context) (routed netip.Addr, ok bool) {
	if w.cfg.choosesIP() && w.awaitsReach() {
		routed = w.cfg.routedAddress(ctx)
	}
	w.misrouted++
	if !routed.IsValid() || routed == w.advertised {
		w.misrouted = 0
	}
	return routed, w.misrouted >= misroutedLooks
}

// resolveTimeout bounds the lookups of host names in FindSelf.
const resolveTimeout = 5 * time.Second

// FindSelf returns the host:port on a list that means the node with an advertised and a bound
// address. The others may know the node by the name of its host, and all must use the same name, or
// their rings differ. If the node is not on the list, FindSelf returns the advertised address.
func FindSelf(ctx context.Context, list []string, advertised, bound string) string {
	if slices.Contains(list, advertised) {
		return advertised
	}
	list = slices.DeleteFunc(slices.Clone(list), func(addr string) bool { return port(addr) != port(advertised) })
	ctx, cancel := context.WithTimeout(ctx, resolveTimeout)
	defer cancel()
	own, found := append(resolve(ctx, advertised), resolve(ctx, bound)...), make([]bool, len(list))
	if slices.ContainsFunc(own, netip.Addr.IsUnspecified) {
		own = append(own, interfaceIPs(nil)...)
	}
	task.Each(len(list), func(i int) {
		found[i] = slices.ContainsFunc(resolve(ctx, list[i]), func(ip netip.Addr) bool { return slices.Contains(own, ip) })
	})
	if i := slices.Index(found, true); i >= 0 {
		return list[i]
	}
	return advertised
}

// resolve returns the IPs of the host in a host:port, or none if the lookup fails.
func resolve(ctx context.Context, addr string) []netip.Addr { return resolveHost(ctx, Host(addr)) }

func resolveHost(ctx context.Context, host string) []netip.Addr {
	ips, _ := net.DefaultResolver.LookupNetIP(ctx, "ip", host)
	for i, ip := range ips {
		ips[i] = ip.Unmap().WithZone("")
	}
	return ips
}
