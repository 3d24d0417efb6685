package config

import (
	"cmp"
	"errors"
	"fmt"
	"net"
	"os"
	"slices"
	"strings"
	"syscall"

	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/mistake"
	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/unixsocket"
)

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
