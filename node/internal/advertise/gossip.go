package advertise

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strconv"
	"strings"
)

// GossipAddr is the address at which others reach a node's gossip, as Config.AdvertiseGossip of the
// node gives it. What is zero follows from the other settings.
type GossipAddr struct {
	IP   netip.Addr
	Port uint16
}

// ResolveGossip returns the GossipAddr for a host:port, a host or a :port. It looks up a host name,
// because gossip carries only IPs.
func ResolveGossip(ctx context.Context, cfg Config, text string) (GossipAddr, error) {
	return parseGossip(cfg, text, func(name string) (netip.Addr, error) {
		ctx, cancel := context.WithTimeout(ctx, resolveTimeout)
		defer cancel()
		ips, err := net.DefaultResolver.LookupNetIP(ctx, "ip", name)
		if err != nil {
			return netip.Addr{}, err
		}
		return cfg.chooseIP(name, ips)
	})
}

// GuessGossip is ResolveGossip for a node on any machine. For a host name, it returns an IP that
// fits the other settings.
func GuessGossip(cfg Config, text string) (GossipAddr, error) {
	return parseGossip(cfg, text, func(string) (netip.Addr, error) {
		listen, gossip := bindingsOf(cfg)
		switch {
		case cfg.advertisedIP().IsValid():
			return cfg.advertisedIP(), nil
		case listen.ip.IsLoopback() || gossip.ip.IsLoopback():
			return netip.AddrFrom4([4]byte{127, 0, 0, 1}), nil
		}
		return netip.MustParseAddr(someIP), nil
	})
}

func parseGossip(cfg Config, text string, lookUp func(name string) (netip.Addr, error)) (GossipAddr, error) {
	if text == "" {
		return GossipAddr{}, nil
	}
	field := cfg.Names.Of("AdvertiseGossip")
	if cfg.Gossip == "" {
		return GossipAddr{}, fmt.Errorf("config: %s requires gossip, which is disabled; remove the setting, or set %s",
			field, cfg.Names.Of("Gossip"))
	}
	host, port, err := splitGossip(text)
	addr := GossipAddr{Port: port}
	if err == nil && host != "" {
		addr.IP, err = gossipHostIP(host, lookUp)
	}
	if err == nil {
		err = cfg.checkSameIP(addr.IP)
	}
	if err != nil {
		return GossipAddr{}, fmt.Errorf("config: invalid %s %q: %w", field, text, err)
	}
	return addr, nil
}

var errGossipForm = errors.New("must be host:port, host or :port, such as 10.0.0.1:17946")

// splitGossip returns an empty host or port 0 for the part that text does not have.
func splitGossip(text string) (host string, port uint16, err error) {
	if _, err := netip.ParseAddr(text); err == nil || !strings.Contains(text, ":") {
		return text, 0, nil
	}
	if strings.HasSuffix(text, "]") { // an IPv6 address in brackets
		host, _, err = net.SplitHostPort(text + ":")
		if err != nil || host == "" {
			return "", 0, errGossipForm
		}
		return host, 0, nil
	}
	host, digits, err := net.SplitHostPort(text)
	if err != nil || strings.Contains(text, "/") {
		return "", 0, errGossipForm
	}
	n, err := strconv.ParseUint(digits, 10, 16)
	if err != nil || n == 0 {
		return "", 0, fmt.Errorf("port must be between 1 and 65535, got %q", digits)
	}
	return host, uint16(n), nil
}

// gossipHostIP returns the IP of a host, which is an IP itself or a name.
func gossipHostIP(host string, lookUp func(name string) (netip.Addr, error)) (netip.Addr, error) {
	ip, err := netip.ParseAddr(host)
	switch {
	case err != nil && isHostName(host):
		return lookUp(host)
	case err != nil:
		return netip.Addr{}, errGossipForm
	case !isOfOneHost(ip.Unmap()):
		return netip.Addr{}, errors.New("must be a unicast IP address at which other members can reach this member")
	}
	return ip.Unmap(), nil
}

// isHostName is false for digits and dots alone: that is a port without its colon, or a wrong IP.
func isHostName(host string) bool {
	const digits, others = "0123456789.", "abcdefghijklmnopqrstuvwxyz-_"
	return strings.Trim(host, digits) != "" && strings.Trim(strings.ToLower(host), digits+others) == ""
}

func isOfOneHost(ip netip.Addr) bool {
	return !ip.IsUnspecified() && !ip.IsMulticast() && ip.Zone() == ""
}

// chooseIP returns the one of a name's IPs that means this node. It prefers that of Advertise, then
// the one that gossip binds, then the same IP version. If several are left, it returns an error,
// because they may be those of other members.
func (c Config) chooseIP(name string, resolved []netip.Addr) (netip.Addr, error) {
	var ips []netip.Addr
	for _, ip := range resolved {
		if isOfOneHost(ip.Unmap()) && !slices.Contains(ips, ip.Unmap()) {
			ips = append(ips, ip.Unmap())
		}
	}
	_, gossip := bindingsOf(c)
	for _, preferred := range []netip.Addr{c.advertisedIP(), gossip.ip} {
		if slices.Contains(ips, preferred) {
			return preferred, nil
		}
	}
	isOtherVersion := func(ip netip.Addr) bool { return ip.Is4() != gossip.ip.Is4() }
	if same := slices.DeleteFunc(slices.Clone(ips), isOtherVersion); len(same) > 0 {
		ips = same
	}
	if len(ips) != 1 {
		return netip.Addr{}, fmt.Errorf("%s must resolve to exactly one address, got %v; use the IP address at which other members reach this member", name, ips)
	}
	// Debian resolves a machine's own name to 127.0.1.1.
	if ips[0].IsLoopback() && !gossip.ip.IsLoopback() && !strings.EqualFold(name, "localhost") {
		return netip.Addr{}, fmt.Errorf("%s resolves to the loopback address %s, which other machines cannot reach; use this machine's IP address", name, ips[0])
	}
	return ips[0], nil
}

// advertisedIP returns the IP in Advertise. It is invalid if there is none.
func (c Config) advertisedIP() netip.Addr {
	ip, err := netip.ParseAddr(c.Advertise)
	if err != nil {
		ip, _ = netip.ParseAddr(Host(c.Advertise))
	}
	return ip.Unmap()
}

// checkSameIP returns an error if other members would refuse a node that gossips at ip.
func (c Config) checkSameIP(ip netip.Addr) error {
	http := c.advertisedIP()
	if c.AllowForeignHTTP || !ip.IsValid() || !http.IsValid() || ip == http {
		return nil
	}
	return fmt.Errorf("IP address %s differs from that of %s (%s); use the same IP address for both, or set %s on all members",
		ip, c.Names.Of("Advertise"), http, c.Names.Of("AllowForeignHTTP"))
}

// withGossipIP returns c with the advertised gossip IP as the default of Advertise, because members
// usually must have one IP for both. If they need not, an IP that the listener binds stays.
func (c Config) withGossipIP() Config {
	listen, _ := bindingsOf(c)
	bindsOneIP := listen.ip.IsValid() && !listen.ip.IsUnspecified()
	keepsBoundIP := c.AllowForeignHTTP && bindsOneIP
	if c.Advertise == "" && c.AdvertiseGossip.IP.IsValid() && !keepsBoundIP {
		c.Advertise = c.AdvertiseGossip.IP.String()
	}
	return c
}
