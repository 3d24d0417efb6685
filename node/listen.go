package node

import (
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"strconv"
	"strings"
)

// requireSecret returns an error if other machines can reach one of the node's addresses, and
// neither a secret nor Config.Insecure is set.
func requireSecret(cfg Config, listener net.Listener) error {
	if len(cfg.Secret) > 0 || cfg.Insecure {
		return nil
	}
	for _, addr := range []string{addrOf(listener), cfg.Gossip, cfg.ClientListen} {
		host, _, err := net.SplitHostPort(addr)
		if err != nil {
			continue // it is not set, or malformed and refused later
		}
		if ip := net.ParseIP(host); host == "" || ip != nil && !ip.IsLoopback() {
			return fmt.Errorf("%s can be reached from other machines and nothing protects it: set Config.Secret, or Config.Insecure", addr)
		}
	}
	return nil
}

// warnOfTokenAlone logs what a client token does not protect without a secret. With RequireAuth, no
// member is served, so nobody can pose as one.
func warnOfTokenAlone(cfg Config) {
	if cfg.ClientToken != "" && len(cfg.Secret) == 0 && !cfg.RequireAuth {
		cfg.Logger.Warn().Msg("there is a client token but no secret: anybody can still pose as a member, and needs no token then; set a secret")
	}
}

// httpAddress returns the host:port at which others reach the node over HTTP. It is empty if they
// cannot.
func httpAddress(cfg Config, listener net.Listener) (string, error) {
	if _, _, err := net.SplitHostPort(cfg.Advertise); err == nil {
		return cfg.Advertise, checkHostPort(cfg.Advertise)
	}
	if listener == nil {
		if cfg.Gossip != "" || cfg.Advertise != "" {
			return "", errors.New("the node opens no port: set Listen, or Advertise to the host:port of the server that Handler is mounted in")
		}
		return "", nil
	}
	host, port, err := net.SplitHostPort(listener.Addr().String())
	if err != nil {
		return "", fmt.Errorf("listener at %s: %w: set Advertise to a host:port", listener.Addr(), err)
	}
	if host, err = advertisedHost(cfg, host); err != nil {
		return "", err
	}
	return net.JoinHostPort(host, port), checkReach(cfg, listener, host)
}

// checkHostPort returns an error if addr cannot be the host:port of a member.
func checkHostPort(addr string) error {
	host, port, err := net.SplitHostPort(addr)
	if err != nil {
		return err
	}
	if ip := net.ParseIP(host); host == "" || ip != nil && ip.IsUnspecified() {
		return fmt.Errorf("%q names no host: want host:port", addr)
	}
	if n, err := strconv.ParseUint(port, 10, 16); err != nil || n == 0 {
		return fmt.Errorf("%q has no port: want host:port, with a port of 1 to 65535", addr)
	}
	return nil
}

// advertisedHost returns the IP at which others reach the node. That is Config.Advertise if it is
// set, else the IP that the node binds, else this machine's.
func advertisedHost(cfg Config, bound string) (string, error) {
	if cfg.Advertise != "" {
		if ip := net.ParseIP(cfg.Advertise); ip == nil || ip.IsUnspecified() {
			return "", fmt.Errorf("config: Advertise is %q: want an IP or a host:port", cfg.Advertise)
		}
		return cfg.Advertise, nil
	}
	for _, candidate := range []string{bound, hostOf(cfg.Gossip)} {
		if ip := net.ParseIP(candidate); ip != nil && !ip.IsUnspecified() {
			return candidate, nil
		}
	}
	addrs, err := net.InterfaceAddrs()
	if err != nil {
		return "", fmt.Errorf("find this machine's address: %w: set Advertise", err)
	}
	return ownAddress(addrs)
}

// ownAddress returns the address at which others reach a machine: its only private IPv4 address or,
// if it has none, its only other address. If there are several, it returns an error, because a
// guess may be wrong.
func ownAddress(addrs []net.Addr) (string, error) {
	var private, others []string
	for _, a := range addrs {
		ipnet, ok := a.(*net.IPNet)
		switch {
		case !ok || !ipnet.IP.IsGlobalUnicast(): // loopback or link-local
		case ipnet.IP.IsPrivate() && ipnet.IP.To4() != nil:
			private = append(private, ipnet.IP.String())
		default:
			others = append(others, ipnet.IP.String())
		}
	}
	found := private
	if len(private) == 0 {
		found = others
	}
	switch len(found) {
	case 0:
		return "", errors.New("this machine has no address that others could reach: set Advertise to the one that leads here")
	case 1:
		return found[0], nil
	}
	return "", fmt.Errorf("this machine has the addresses %s: set Advertise to the one that others reach it by", strings.Join(found, ", "))
}

// listenForClients opens the port for clients from outside the cluster, if Config.ClientListen is
// set.
func (n *Node) listenForClients() error {
	if n.cfg.ClientListen == "" {
		return nil
	}
	listener, err := net.Listen("tcp", n.cfg.ClientListen)
	if err != nil {
		return err
	}
	// This is checked once more, because a host name has an IP only now.
	if err := requireSecret(n.cfg, listener); err != nil {
		listener.Close()
		return err
	}
	n.clients = listener
	n.server.StartClients(n.clients, n.clientTLS())
	return nil
}

// clientTLS returns the TLS configuration of that port, on which clients need no certificate. It is
// nil for plain HTTP.
func (n *Node) clientTLS() *tls.Config {
	switch {
	case n.certs != nil:
		return n.certs.serve(true)
	case n.cfg.TLS == nil:
		return nil
	}
	config := n.cfg.TLS.Clone()
	config.ClientAuth = tls.NoClientCert
	return config
}

// ClientAddr returns the host:port on which the node serves only clients from outside the cluster.
// It is empty if there is none: see Config.ClientListen.
func (n *Node) ClientAddr() string { return addrOf(n.clients) }

// IsLocal reports whether a program on this machine sent r, without a proxy in between. If
// Config.RequireAuth is set, r must also have Config.ClientToken. IsLocal returns an error if r
// must be refused in any case: it has a wrong token, or a browser on this machine sent it for a web
// site. Handlers in Config.Fallback can use IsLocal to protect private pages.
func (n *Node) IsLocal(r *http.Request) (bool, error) { return n.server.IsLocal(r) }

// CheckClient returns nil if the node serves the client that sent r without a signature, and
// otherwise the reason to refuse it. Handlers in Config.Fallback can use it to ask for
// Config.ClientToken.
func (n *Node) CheckClient(r *http.Request) error { return n.server.CheckClient(r) }

// MayBeMember reports whether a node without a Config.Secret takes the sender of r for a member: it
// says that it is one, or comes from the host of one. That proves nothing. With a Secret, it
// returns false.
func (n *Node) MayBeMember(r *http.Request) bool { return n.server.MayBeMember(r) }

// isMemberHost reports whether a connection comes from the host of another member, or of a peer of
// the node's pool.
func (n *Node) isMemberHost(from, to netip.Addr) bool {
	var hosts []string
	view := n.peers.View()
	for _, m := range view.Members {
		if m.Name != view.Me.Name {
			hosts = append(hosts, hostOf(m.HTTPAddr), hostOf(m.GossipAddr))
		}
	}
	if n.cfg.poolHosts != nil {
		hosts = append(hosts, n.cfg.poolHosts()...)
	}
	return n.hosts.Contains(hosts, from, to)
}

// MaxKeyBytes implements transport.KeyLimiter.
func (h *handler) MaxKeyBytes() int {
	longest := 0
	for _, g := range (*Node)(h).groups.all() {
		longest = max(longest, g.cfg.MaxKeyBytes)
	}
	return longest
}
