package advertise

import (
	"cmp"
	"fmt"
	"net"
	"net/netip"
	"slices"

	"github.com/rs/zerolog"
)

// checkReach returns an error if other members could not reach the node at the IP that it
// advertises. For example, members that advertise a loopback address to each other would send each
// other's requests to themselves. An advertised address with a port is not checked, because
// something else forwards it to the node.
func checkReach(cfg Config, advertised string) error {
	ip, err := netip.ParseAddr(advertised)
	if err != nil {
		return nil // it has a zone, and is refused for that later
	}
	listen, gossip := bindingsOf(cfg)
	switch {
	case cfg.Advertise != "" && cfg.AdvertiseGossip.Port != 0:
		return listen.check(ip)
	case cfg.Advertise != "":
		return cmp.Or(listen.check(ip), gossip.check(cmp.Or(cfg.AdvertiseGossip.IP, ip)))
	case cfg.AdvertiseGossip.IP.IsValid() && cfg.AdvertiseGossip.Port == 0: // the two IPs may differ
		return gossip.check(cfg.AdvertiseGossip.IP)
	case cfg.AdvertiseGossip.IP.IsValid():
		return nil
	case !gossip.ip.IsValid():
		return nil
	case listen.ip.IsLoopback() && !gossip.ip.IsLoopback() && (!gossip.ip.IsUnspecified() || listen.name != ""):
		return listen.unreachable(gossip.ip)
	// Debian resolves a machine's own name to 127.0.1.1.
	case listen.name != "" && listen.ip.IsLoopback() && listen.ip != gossip.ip && !cfg.AllowForeignHTTP:
		return listen.unreachable(gossip.ip)
	case gossip.ip.IsLoopback() && !ip.IsLoopback() && !cfg.AllowForeignHTTP:
		return gossip.unreachable(ip)
	}
	return nil
}

// Warn logs settings that are right only in some environments. A node may gossip on every address
// and serve HTTP on loopback only, or advertise an IP of this machine that it does not bind, or
// have a gossip port mapped to loopback.
func Warn(cfg Config, log zerolog.Logger) {
	cfg = cfg.withGossipIP()
	listen, gossip := bindingsOf(cfg)
	mapped := cfg.AdvertiseGossip
	if ip := cmp.Or(mapped.IP, cfg.advertisedIP()); mapped.Port != 0 && ip.IsValid() && gossip.check(ip) != nil {
		log.Warn().Stringer("advertise", netip.AddrPortFrom(ip, mapped.Port)).Str("bound", gossip.addr).
			Msgf("gossip listens only on loopback, which a container's mapped port cannot reach; set %s to %s",
				gossip.field, net.JoinHostPort("0.0.0.0", port(gossip.addr)))
	}
	if cfg.Advertise == "" && listen.ip.IsLoopback() && gossip.ip.IsValid() && gossip.ip.IsUnspecified() {
		log.Warn().Str("listen", listen.addr).Str("gossip", gossip.addr).
			Msg("members on other machines cannot join, because the HTTP port listens only on loopback; listen on 0.0.0.0 to allow them")
	}
	advertised, err := netip.ParseAddr(cfg.Advertise)
	if err != nil {
		return // it is not set, or has a port
	}
	bindings := []binding{listen}
	if mapped == (GossipAddr{}) {
		bindings = append(bindings, gossip)
	}
	for _, b := range bindings {
		if !b.binds(advertised.Unmap()) && (advertised.IsLoopback() || slices.Contains(interfaceIPs(nil), advertised.Unmap())) {
			log.Warn().Str("advertise", cfg.Advertise).Str("bound", b.addr).
				Msgf("this member does not listen on its advertised address; unless that traffic is forwarded, %s", b.instead(advertised.Unmap()))
		}
	}
}

// binding is an address that a node binds.
type binding struct {
	field string // the field of Config, as messages name it
	name  string // the host, if it was given by name
	addr  string
	ip    netip.Addr // invalid: nothing is bound, or addr is malformed and refused later

	isGossip bool
}

func bindingsOf(cfg Config) (listen, gossip binding) {
	listen, gossip = bindingOf(cfg.Names.Of("Listen"), cfg.Bound), bindingOf(cfg.Names.Of("Gossip"), cfg.Gossip)
	gossip.isGossip = true
	if host := Host(cfg.Listen); host != "" && net.ParseIP(host) == nil {
		listen.name = host
	}
	return listen, gossip
}

func bindingOf(field, addr string) binding {
	at, _ := netip.ParseAddrPort(addr)
	return binding{field: field, addr: addr, ip: at.Addr().Unmap()}
}

// check returns an error if requests to the advertised IP cannot arrive at b. Another IP may be
// translated to the one that b binds, as many clouds do, but none is translated to loopback.
func (b binding) check(advertised netip.Addr) error {
	if b.ip.IsLoopback() && !advertised.IsLoopback() {
		return b.unreachable(advertised)
	}
	return nil
}

// binds reports whether b receives requests to the advertised IP. It is true if nothing is bound.
// 0.0.0.0 does not include IPv6, except for gossip.
func (b binding) binds(advertised netip.Addr) bool {
	return !b.ip.IsValid() || b.ip == advertised ||
		b.ip.IsUnspecified() && (b.ip.Is6() || advertised.Is4() || b.isGossip)
}

// unreachable returns an error that says that b binds only loopback, and what to bind instead.
func (b binding) unreachable(wanted netip.Addr) error {
	if b.name != "" {
		return fmt.Errorf("%s resolves to the loopback address %s, which other machines cannot reach; use this machine's IP address or 0.0.0.0 in %s", b.name, b.ip, b.field)
	}
	return fmt.Errorf("%s is the loopback address %s, which other machines cannot reach; %s", b.field, b.addr, b.instead(wanted))
}

// instead says what to bind so that others reach the IP wanted.
func (b binding) instead(wanted netip.Addr) string {
	every := "0.0.0.0"
	if wanted.Is6() {
		every = "::"
	}
	at := port(b.addr)
	return fmt.Sprintf("set %s to %s or %s", b.field, net.JoinHostPort(wanted.String(), at), net.JoinHostPort(every, at))
}
