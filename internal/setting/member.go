package setting

import (
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"runtime"
	"strings"

	"github.com/p2pcache/p2pcache/membership"
)

// The default addresses.
const (
	DefaultListen = "127.0.0.1:9999"
	DefaultGossip = "127.0.0.1:7946"

	// NoGossip is the value of gossip for a member that does not gossip.
	NoGossip = "off"
)

// ofField has the settings of those fields of node.Config that the node's messages name.
var ofField = map[string]string{
	"Listen": "listen", "Gossip": "gossip", "Advertise": "advertise", "BasePath": "base-path",
	"AdvertiseGossip": "advertise-gossip", "AllowForeignHTTP": "allow-foreign-http",
	"Weight": "weight", "DrainTimeout": "drain-timeout", "SnapshotMaxAge": "snapshot-max-age",
	"Secret": "secret-file", "ClientToken": "client-token-file", "RequireAuth": "require-auth", "Insecure": "insecure",
	"MinMembers": "min-members", "MaxMembers": "max-members", "Encryption": "encryption", "Seeds": "join",
}

// FieldNames returns node.Config.FieldNames. spell returns the flag or the variable of a setting.
func FieldNames(spell func(name string) string) map[string]string {
	names := make(map[string]string, len(ofField))
	for field, name := range ofField {
		names[field] = spell(name)
	}
	return names
}

// Member has the settings that are checked together.
type Member struct {
	Listen, Gossip, Advertise, Admin, ClientListen string
	Memcached                                      []string // TCP addresses
	Join                                           []string

	SecretFile, ClientTokenFile string
	TLSCert, TLSKey, TLSCA      string

	Insecure, AllowForeignHTTP, RequireAuth bool

	HasPeers     bool // a static member list
	OtherMachine bool // the settings are only checked, perhaps for another machine
	IsEmbedded   bool // it has only variables, and none for Insecure

	// Source returns where a setting was given, or else how to give it.
	Source func(name string) string
}

// maxSeedErrors bounds the errors for a list that was given by mistake.
const maxSeedErrors = 100

// CheckSeeds refuses the seeds whose syntax is invalid.
func (m Member) CheckSeeds() error {
	var errs []error
	for _, seed := range m.Join {
		if err := membership.CheckSeed(seed); err != nil && len(errs) <= maxSeedErrors {
			errs = append(errs, fmt.Errorf("%s %q: %w", m.Source("join"), seed, err))
		}
	}
	return errors.Join(errs...)
}

// CheckAuth refuses require-auth without a secret or a token, because nobody could pass the check.
// It also refuses a token for a cluster without a secret, because anybody could bypass the token as
// a member.
func (m Member) CheckAuth() error {
	switch {
	case m.SecretFile != "":
	case m.RequireAuth && m.ClientTokenFile == "":
		return fmt.Errorf("%s needs a secret or a token to authenticate clients; set %s or %s",
			m.Source("require-auth"), m.file("secret-file"), m.file("client-token-file"))
	case m.ClientTokenFile != "" && (len(m.Join) > 0 || m.HasPeers):
		return fmt.Errorf("%s: members need the cluster secret to authenticate to each other; set %s on all members",
			m.Source("client-token-file"), m.file("secret-file"))
	}
	return nil
}

// CheckTLS reports what is wrong with the certificates. read is node.TLSFiles.Config.
func (m Member) CheckTLS(read func() (*tls.Config, error)) error {
	if m.TLSCA != "" && m.TLSCert == "" {
		return fmt.Errorf("%s: requires a server certificate; set %s and %s", m.Source("tls-ca"), m.file("tls-cert"), m.file("tls-key"))
	}
	if _, err := read(); err != nil {
		return fmt.Errorf("%s: %w", m.Source("tls-cert"), err)
	}
	return nil
}

// file returns how a remedy names a setting that takes a file.
func (m Member) file(name string) string {
	if m.IsEmbedded {
		return VariableOf(name)
	}
	return "--" + name + " FILE"
}

// CheckAddresses refuses addresses that cannot be bound. Without a secret, it also refuses
// addresses that other machines can reach.
func (m Member) CheckAddresses() error {
	listen, err := m.Resolve(m.Listen)
	if err != nil {
		return fmt.Errorf("%s %q: must be HOST:PORT, such as %s: %w", m.Source("listen"), m.Listen, DefaultListen, err)
	}
	allowed := m.SecretFile != "" || m.Insecure
	if !allowed && listen != nil && !listen.IP.IsLoopback() {
		return m.ExposedError(m.Source("listen"), m.Listen)
	}
	if err := errors.Join(m.checkOptionalAddress("admin", m.Admin, allowed), m.checkOptionalAddress("client-listen", m.ClientListen, allowed)); err != nil {
		return err
	}
	if !isAddress(m.Advertise) {
		return fmt.Errorf("%s %q: must be an IP address, such as 10.0.0.1, or HOST:PORT", m.Source("advertise"), m.Advertise)
	}
	if m.Gossip == NoGossip {
		return m.checkPorts()
	}
	gossip, err := netip.ParseAddrPort(GossipBind(m.Gossip))
	if err != nil {
		return fmt.Errorf("%s %q: must be IP:PORT, such as %s, or %s", m.Source("gossip"), m.Gossip, DefaultGossip, NoGossip)
	}
	if !allowed && !gossip.Addr().IsLoopback() {
		return m.ExposedError(m.Source("gossip"), m.Gossip)
	}
	if err := m.checkPorts(); err != nil || listen == nil {
		return err
	}
	return m.checkHostName(listen.IP, gossip.Addr())
}

// GossipBind returns a gossip address with its IP. One without, such as ":7946", means all
// interfaces. For gossip, 0.0.0.0 includes IPv6 if the advertised address needs that.
func GossipBind(addr string) string {
	if host, port, err := net.SplitHostPort(addr); err == nil && host == "" {
		return net.JoinHostPort("0.0.0.0", port)
	}
	return addr
}

// Resolve returns the address that a node binds. It returns nil if the settings may be for another
// machine, and the host name is known only there.
func (m Member) Resolve(addr string) (*net.TCPAddr, error) {
	at, err := net.ResolveTCPAddr("tcp", addr)
	if err == nil || !m.OtherMachine {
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
func (m Member) checkPorts() error {
	type binding struct{ name, addr string }
	bound := []binding{{"listen", m.Listen}, {"admin", m.Admin}, {"client-listen", m.ClientListen}, {"gossip", m.Gossip}}
	for _, addr := range m.Memcached {
		bound = append(bound, binding{"memcached", addr})
	}
	for i, b := range bound {
		for _, a := range bound[:i] {
			if overlap(a.addr, b.addr) {
				return fmt.Errorf("%s %s: uses the same port as %s %s; choose different ports", m.Source(b.name), b.addr, m.Source(a.name), a.addr)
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
func (m Member) checkHostName(listen net.IP, gossip netip.Addr) error {
	host, _, err := net.SplitHostPort(m.Listen)
	_, _, noPort := net.SplitHostPort(m.Advertise)
	if err != nil || noPort == nil || host == "" || net.ParseIP(host) != nil || !listen.IsLoopback() {
		return nil
	}
	if gossip.IsLoopback() && (m.AllowForeignHTTP || listen.Equal(gossip.AsSlice())) {
		return nil // all members are on this machine
	}
	return fmt.Errorf("%s %s: %s resolves to the loopback address %s, which other machines cannot reach; use this machine's IP address or 0.0.0.0", m.Source("listen"), m.Listen, host, listen)
}

// checkOptionalAddress refuses a further address to serve on if it cannot be bound. Without a
// secret, it also refuses one that other machines can reach. An empty address is valid.
func (m Member) checkOptionalAddress(name, further string, allowed bool) error {
	if further == "" {
		return nil
	}
	addr, err := m.Resolve(further)
	if err != nil {
		return fmt.Errorf("%s %q: must be HOST:PORT, such as 127.0.0.1:9998: %w", m.Source(name), further, err)
	}
	if !allowed && addr != nil && !addr.IP.IsLoopback() {
		return m.ExposedError(m.Source(name), further)
	}
	return nil
}

// isAddress reports whether addr may be a node's advertised address. It may be empty: then the node
// finds its own.
func isAddress(addr string) bool {
	host, port, err := net.SplitHostPort(addr)
	return addr == "" || net.ParseIP(addr) != nil || err == nil && host != "" && port != ""
}

// ExposedError is the error for an address that needs a secret. place names its setting.
func (m Member) ExposedError(place, addr string) error {
	remedy := m.file("secret-file")
	if !m.IsEmbedded {
		remedy += ", or pass --insecure if the network is trusted"
	}
	return fmt.Errorf("%s %s can be reached from other machines, but no cluster secret is set; set %s", place, addr, remedy)
}
