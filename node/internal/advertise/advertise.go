// Package advertise finds the address at which other members reach a node:
//
//	advertise.go  which address that is
//	gossip.go     which address its gossip has behind a mapped port
//	bindings.go   whether what others send there arrives
//	route.go      which of the machine's addresses it is
//	machine.go    whether it is still the right one, and by which name a static list knows it
package advertise

import (
	"errors"
	"fmt"
	"net"
	"net/netip"
	"strconv"

	"github.com/p2pcache/p2pcache/node/internal/field"
)

// Config has the addresses of a node. The fields up to AdvertiseGossip are those of node.Config.
type Config struct {
	Listen, Gossip, Advertise string
	Seeds                     []string
	AllowForeignHTTP          bool
	AdvertiseGossip           GossipAddr // from ResolveGossip or GuessGossip

	Bound string      // the address of the node's listener; empty if it has none
	Names field.Names // for messages

	Interfaces Interfaces
	Route      func(to netip.Addr) netip.Addr // nil stands for the routing table
}

// HTTPAddr returns the host:port at which others reach the node over HTTP. It is empty if they
// cannot.
func HTTPAddr(cfg Config) (string, error) {
	cfg = cfg.withGossipIP()
	if _, _, err := net.SplitHostPort(cfg.Advertise); err == nil {
		return cfg.Advertise, CheckHostPort(cfg.Advertise)
	}
	if cfg.Bound == "" {
		if cfg.Gossip != "" || cfg.Advertise != "" {
			return "", errors.New("this member has no HTTP address; set Listen, or set Advertise to the host:port of the server that serves Node.Handler")
		}
		return "", nil
	}
	host, port, err := net.SplitHostPort(cfg.Bound)
	if err != nil {
		return "", fmt.Errorf("cannot advertise the listener address %s: %w; set %s to a host:port", cfg.Bound, err, cfg.Names.Of("Advertise"))
	}
	if host, err = advertisedHost(cfg, host); err != nil {
		return "", err
	}
	return net.JoinHostPort(host, port), checkReach(cfg, host)
}

// CheckHostPort returns an error if addr cannot be the host:port of a member.
func CheckHostPort(addr string) error {
	host, port, err := net.SplitHostPort(addr)
	if err != nil {
		return err
	}
	if host == "" || isEvery(host) {
		return fmt.Errorf("invalid address %q: must be host:port with a specific host", addr)
	}
	if n, err := strconv.ParseUint(port, 10, 16); err != nil || n == 0 {
		return fmt.Errorf("invalid address %q: port must be between 1 and 65535", addr)
	}
	return nil
}

// advertisedHost returns the IP at which others reach the node. That is Config.Advertise if it is
// set, else the IP that the node binds, else this machine's.
func advertisedHost(cfg Config, bound string) (string, error) {
	if cfg.Advertise != "" {
		if ip := net.ParseIP(cfg.Advertise); ip == nil || ip.IsUnspecified() {
			return "", fmt.Errorf("config: %s must be a specific IP address or host:port, got %q", cfg.Names.Of("Advertise"), cfg.Advertise)
		}
		return cfg.Advertise, nil
	}
	if ip := cfg.boundIP(bound); ip != "" {
		return ip, nil
	}
	return cfg.ownAddress()
}

// boundIP returns the one IP that the listener binds, or else gossip. It is empty if they bind all.
func (c Config) boundIP(listener string) string {
	for _, candidate := range []string{listener, Host(c.Gossip)} {
		if ip := net.ParseIP(candidate); ip != nil && !ip.IsUnspecified() {
			return candidate
		}
	}
	return ""
}

// choosesIP reports whether the settings leave the advertised IP to the machine's routes.
func (c Config) choosesIP() bool {
	return c.withGossipIP().Advertise == "" && c.boundIP(Host(c.Bound)) == ""
}

// GossipIP returns the IP at which others reach the node's gossip. Unless AdvertiseGossip has one,
// it is the IP of the HTTP address if Advertise is set, or if the node gossips on all addresses of
// the machine. If empty, it is the IP on which the node gossips.
func GossipIP(c Config, httpAddr string) string {
	if c.AdvertiseGossip.IP.IsValid() {
		return c.AdvertiseGossip.IP.String()
	}
	if c.Advertise == "" && !isEvery(Host(c.Gossip)) {
		return ""
	}
	if host := Host(httpAddr); net.ParseIP(host) != nil {
		return host
	}
	return ""
}

// WouldBind returns the address that a listener on Config.Listen would have. It opens no port and
// looks up no name, so the result is empty for the name of another host than localhost.
func WouldBind(listen string) (bound string, err error) {
	host, number, err := splitListen(listen)
	ip := net.ParseIP(host)
	switch {
	case err != nil:
		return "", err
	case host == "":
		ip = net.IPv6unspecified
	case host == "localhost":
		ip = net.IPv4(127, 0, 0, 1)
	case ip == nil:
		return "", nil
	}
	return net.JoinHostPort(ip.String(), number), nil
}

func splitListen(listen string) (host, number string, err error) {
	host, service, err := net.SplitHostPort(listen)
	if err != nil {
		return "", "", err
	}
	n, err := net.LookupPort("tcp", service)
	return host, strconv.Itoa(max(n, 1)), err // 0 picks a free port
}

// Guess is HTTPAddr for a node on any machine, with a Bound from WouldBind. If the address depends
// on the machine, Guess returns one of the same form.
func Guess(cfg Config) (string, error) {
	cfg = cfg.withGossipIP()
	isName := cfg.Listen != "" && cfg.Bound == ""
	if cfg.Advertise == "" && (isName || isEvery(Host(cfg.Bound))) && (cfg.Gossip == "" || isEvery(Host(cfg.Gossip))) {
		cfg.Advertise = someIP
	}
	if _, _, err := net.SplitHostPort(cfg.Advertise); err == nil || !isName {
		return HTTPAddr(cfg)
	}
	_, number, _ := splitListen(cfg.Listen) // WouldBind has checked it
	host, err := advertisedHost(cfg, "")
	return net.JoinHostPort(host, number), err
}

// someIP stands for the address of an unknown machine. RFC 5737 reserves it for examples.
const someIP = "192.0.2.1"

func isEvery(host string) bool {
	ip := net.ParseIP(host)
	return ip != nil && ip.IsUnspecified()
}

// IsExposed reports whether other machines can reach a host:port that the node binds. It returns
// false for a host name, and for an address that is empty or malformed.
func IsExposed(addr string) bool {
	host, _, err := net.SplitHostPort(addr)
	ip := net.ParseIP(host)
	return err == nil && (host == "" || ip != nil && !ip.IsLoopback())
}

// Host returns the host of a host:port, or "" if it is none.
func Host(addr string) string {
	host, _, _ := net.SplitHostPort(addr)
	return host
}

// port returns the port of a host:port, or "" if it is none.
func port(addr string) string {
	_, number, _ := net.SplitHostPort(addr)
	return number
}
