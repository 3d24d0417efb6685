package config

import (
	"cmp"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"runtime"
	"slices"
	"strings"
	"syscall"

	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/mistake"
	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/unixsocket"
)

// checkAddresses refuses addresses that cannot be bound. Without a secret, it also refuses
// addresses that other machines can reach.
func checkAddresses(s Settings, protected bool) error {
	listen, err := s.resolve(s.Listen)
	if err != nil {
		return mistake.Errorf("%s %q: must be HOST:PORT, such as %s: %w", s.source("listen"), s.Listen, DefaultListen, err)
	}
	allowed := protected || s.Insecure
	if !allowed && listen != nil && !listen.IP.IsLoopback() {
		return exposedError(s.source("listen"), s.Listen)
	}
	if err := errors.Join(s.checkOptionalAddress("admin", s.Admin, allowed), s.checkOptionalAddress("client-listen", s.ClientListen, allowed)); err != nil {
		return err
	}
	if !isAddress(s.Advertise) {
		return mistake.Errorf("%s %q: must be an IP address, such as 10.0.0.1, or HOST:PORT", s.source("advertise"), s.Advertise)
	}
	if s.Gossip == NoGossip {
		return s.checkPorts()
	}
	gossip, err := netip.ParseAddrPort(s.Gossip)
	if err != nil {
		return mistake.Errorf("%s %q: must be IP:PORT, such as %s, or %s", s.source("gossip"), s.Gossip, defaultGossip, NoGossip)
	}
	if !allowed && !gossip.Addr().IsLoopback() {
		return exposedError(s.source("gossip"), s.Gossip)
	}
	if err := s.checkPorts(); err != nil || listen == nil {
		return err
	}
	return checkHostName(s, listen.IP, gossip.Addr())
}

// resolve returns the address that a node binds. It returns nil if the settings may be for another
// machine, and the host name is known only there.
func (s Settings) resolve(addr string) (*net.TCPAddr, error) {
	at, err := net.ResolveTCPAddr("tcp", addr)
	if err == nil || !s.OtherMachine {
		return at, err
	}
	host, port, splitErr := net.SplitHostPort(addr)
	if splitErr != nil || net.ParseIP(host) != nil {
		return nil, err
	}
	_, err = net.LookupPort("tcp", port)
	return nil, err
}

// checkPorts refuses to bind a TCP port twice.
func (s Settings) checkPorts() error {
	type binding struct{ name, addr string }
	bound := []binding{{"listen", s.Listen}, {"admin", s.Admin}, {"client-listen", s.ClientListen}, {"gossip", s.Gossip}}
	for _, addr := range s.Memcached.Addrs {
		if !IsSocketPath(addr) {
			bound = append(bound, binding{"memcached", addr})
		}
	}
	for i, b := range bound {
		for _, a := range bound[:i] {
			if overlap(a.addr, b.addr) {
				return mistake.Errorf("%s %s: uses the same port as %s %s; choose different ports", s.source(b.name), b.addr, s.source(a.name), a.addr)
			}
		}
	}
	return nil
}

// overlap reports whether two addresses cannot be bound at the same time. Except on Linux, a
// process may bind a port both on all addresses and on a single one.
func overlap(a, b string) bool {
	hostA, portA, errA := net.SplitHostPort(a)
	hostB, portB, errB := net.SplitHostPort(b)
	if errA != nil || errB != nil || portA != portB || portA == "0" {
		return false
	}
	if runtime.GOOS != "linux" {
		return hostA == hostB
	}
	return hostA == hostB || isWildcard(hostA) && !isIPv6(hostB) || isWildcard(hostB) && !isIPv6(hostA)
}

func isWildcard(host string) bool { return host == "" || host == "0.0.0.0" || host == "::" }

func isIPv6(host string) bool { return strings.Contains(host, ":") && host != "::" }

// checkHostName refuses to listen on a host name that resolves to a loopback address, if other
// machines are to reach the node. Debian resolves a machine's own name that way. It does not refuse
// if the advertised address has a port, because then something forwards requests to the node.
func checkHostName(s Settings, listen net.IP, gossip netip.Addr) error {
	host, _, err := net.SplitHostPort(s.Listen)
	_, _, noPort := net.SplitHostPort(s.Advertise)
	if err != nil || noPort == nil || host == "" || net.ParseIP(host) != nil || !listen.IsLoopback() {
		return nil
	}
	if gossip.IsLoopback() && (s.AllowForeignHTTP || listen.Equal(gossip.AsSlice())) {
		return nil // all members are on this machine
	}
	return mistake.Errorf("%s %s: %s resolves to the loopback address %s, which other machines cannot reach; use this machine's IP address or 0.0.0.0", s.source("listen"), s.Listen, host, listen)
}

// checkOptionalAddress refuses a further address to serve on if it cannot be bound. Without a
// secret, it also refuses one that other machines can reach. An empty address is valid.
func (s Settings) checkOptionalAddress(name, further string, allowed bool) error {
	if further == "" {
		return nil
	}
	addr, err := s.resolve(further)
	if err != nil {
		return mistake.Errorf("%s %q: must be HOST:PORT, such as 127.0.0.1:9998: %w", s.source(name), further, err)
	}
	if !allowed && addr != nil && !addr.IP.IsLoopback() {
		return exposedError(s.source(name), further)
	}
	return nil
}

// checkSocketPath refuses a path at which no Unix socket can be created. name is that of the flag.
func (s Settings) checkSocketPath(name, path string) error {
	switch {
	case len(path) > unixsocket.MaxPath:
		return mistake.Errorf("%s %s: a socket path must be at most %d bytes long, got %d", s.source(name), path, unixsocket.MaxPath, len(path))
	case os.IsPathSeparator(path[len(path)-1]):
		return mistake.Errorf("%s %s: must be the path of a socket, not of a directory", s.source(name), path)
	}
	return nil
}

func (s Settings) checkReloadSocket() error {
	path := s.ReloadSocket
	switch {
	case path == "":
		return nil
	case !IsSocketPath(path):
		return mistake.Errorf("%s %q: must be a socket path that begins with / or ./", s.source(ReloadSocketFlag), path)
	case slices.Contains(s.Memcached.Addrs, path):
		return mistake.Errorf("%s %s: uses the same socket as %s; choose different paths", s.source(ReloadSocketFlag), path, s.source("memcached"))
	}
	return s.checkSocketPath(ReloadSocketFlag, path)
}

// IsSocketPath reports whether addr is the path of a Unix socket. A relative path must begin with a
// dot, so that a mistyped HOST:PORT does not become a file.
func IsSocketPath(addr string) bool {
	return strings.HasPrefix(addr, "/") || strings.HasPrefix(addr, "./") || strings.HasPrefix(addr, "../")
}

// isAddress reports whether addr may be a node's advertised address. It may be empty: then the node
// finds its own.
func isAddress(addr string) bool {
	host, port, err := net.SplitHostPort(addr)
	return addr == "" || net.ParseIP(addr) != nil || err == nil && host != "" && port != ""
}

func exposedError(place, addr string) error {
	return mistake.Errorf("%s %s can be reached from other machines, but no cluster secret is set; set --secret-file FILE, "+
		"or pass --insecure if the network is trusted", place, addr)
}

// Open returns a listener on the address of a flag. It listens on IPv4 only if the address is IPv4
// and others do not reach the node by IPv6. Otherwise 0.0.0.0 would include IPv6 and be shown as
// [::].
func (p Plan) Open(flag, addr string) (net.Listener, error) {
	network := "tcp"
	if host, _, err := net.SplitHostPort(addr); err == nil && net.ParseIP(host).To4() != nil && !p.reachedByIPv6() {
		network = "tcp4"
	}
	l, err := net.Listen(network, addr)
	if err != nil {
		return nil, PortError(flag, addr, err)
	}
	return l, nil
}

// reachedByIPv6 reports whether others reach the node by IPv6. That is so if it advertises an IPv6
// address, or if this machine has no other address.
func (p Plan) reachedByIPv6() bool {
	advertised := cmp.Or(p.Advertise, p.AdvertiseGossip)
	host, _, err := net.SplitHostPort(advertised)
	if err != nil {
		host = strings.Trim(advertised, "[]")
	}
	if host != "" {
		ip := net.ParseIP(host)
		return ip != nil && ip.To4() == nil
	}
	addrs, _ := net.InterfaceAddrs() // if this fails, the node asks for --advertise
	var four, six bool
	for _, a := range addrs {
		if ipnet, ok := a.(*net.IPNet); ok && ipnet.IP.IsGlobalUnicast() {
			four, six = four || ipnet.IP.To4() != nil, six || ipnet.IP.To4() == nil
		}
	}
	return six && !four
}

// PortError returns an error that names the flag whose address could not be bound.
func PortError(flag, addr string, err error) error {
	if IsInUse(err) {
		return fmt.Errorf("%s is in use by another process: choose another address with --%s", addr, flag)
	}
	return fmt.Errorf("cannot listen on --%s: %w", flag, err)
}

// IsInUse also searches the text, because some errors no longer wrap the error number.
func IsInUse(err error) bool {
	return errors.Is(err, syscall.EADDRINUSE) || strings.Contains(err.Error(), "address already in use")
}
