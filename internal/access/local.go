package access

import (
	"context"
	"errors"
	"net"
	"net/http"
	"net/netip"
	"strings"
)

// ErrLocalOnly means that a request from another machine has reached the handler of a member that
// authenticates nobody.
var ErrLocalOnly = errors.New("this member has neither a secret nor a client token, so it serves only its own machine, " +
	"and not through a proxy; give it a secret or a token, or set Config.Insecure on a trusted network")

// exposureAllowed is the key of a context value.
type exposureAllowed struct{}

// AllowExposure returns the context for requests to which [ErrLocalOnly] does not apply. They
// arrive at an address that was checked when the member started, or at a groupcache pool.
func AllowExposure(ctx context.Context) context.Context {
	return context.WithValue(ctx, exposureAllowed{}, true)
}

// IsExposed reports whether r may come from another machine, and [AllowExposure] does not cover it.
func IsExposed(r *http.Request) bool {
	if r.Context().Value(exposureAllowed{}) != nil {
		return false
	}
	_, isUnixSocket := r.Context().Value(http.LocalAddrContextKey).(*net.UnixAddr)
	isInProcess := r.RemoteAddr == ""
	isOnMachine := isUnixSocket || isInProcess || IsLocal(Ends(r))
	return !isOnMachine || IsForwarded(r.Header)
}

// IsLocal reports whether a connection from one address to another was made by a program on this
// machine. That is so if it comes from 127.0.0.1, from ::1, or from the loopback address that it
// goes to.
//
// The sidecar of a service mesh passes on the connections of other machines. It connects from
// another loopback address, such as 127.0.0.6, or from the address of the pod. Neither is local.
func IsLocal(from, to netip.Addr) bool {
	return from == netip.AddrFrom4([4]byte{127, 0, 0, 1}) || from == netip.IPv6Loopback() || from == to && from.IsLoopback()
}

// IsLocalConn is IsLocal for a connection that a server has accepted.
func IsLocalConn(conn net.Conn) bool { return IsLocal(ipOf(conn.RemoteAddr()), ipOf(conn.LocalAddr())) }

// Ends returns the addresses of the client and the server of r's connection. An address is zero if
// it is unknown, or no IP address.
func Ends(r *http.Request) (from, to netip.Addr) {
	server, _ := r.Context().Value(http.LocalAddrContextKey).(net.Addr)
	return parseIP(r.RemoteAddr), ipOf(server)
}

func ipOf(addr net.Addr) netip.Addr {
	switch addr := addr.(type) {
	case nil:
		return netip.Addr{}
	case *net.TCPAddr: // without an allocation
		return comparableIP(addr.AddrPort().Addr())
	}
	return parseIP(addr.String())
}

func parseIP(hostPort string) netip.Addr {
	host, _, _ := net.SplitHostPort(hostPort) // an error leaves the empty host, which is no IP
	ip, _ := netip.ParseAddr(host)
	return comparableIP(ip)
}

// comparableIP returns the same value for all ways to write an address.
func comparableIP(ip netip.Addr) netip.Addr { return ip.Unmap().WithZone("") }

// IsForwarded reports whether a proxy has added one of its fields to a request. The client may then
// be on any machine.
func IsForwarded(h http.Header) bool {
	for name := range h {
		switch name {
		case "Forwarded", "Via", "X-Real-Ip", "X-Client-Ip", "X-Cluster-Client-Ip", "X-Original-Forwarded-For", "X-Original-Host",
			"X-Envoy-External-Address", "True-Client-Ip", "Cf-Connecting-Ip", "Fastly-Client-Ip":
			return true
		}
		if strings.HasPrefix(name, "X-Forwarded") { // X-Forwarded-For, -Host, -Proto and others
			return true
		}
	}
	return false
}
