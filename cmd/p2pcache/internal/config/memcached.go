package config

import (
	"errors"
	"fmt"
	"io/fs"
	"net"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/pflag"

	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/mistake"
	"github.com/p2pcache/p2pcache/internal/access"
	"github.com/p2pcache/p2pcache/node"
)

// memcachedSettings say where and how memcached's clients are served.
type memcachedSettings struct {
	Addrs    []string // if empty, they are not served
	group    string   // if empty, the only group
	insecure bool

	SocketMode fs.FileMode // of the files, for those of Addrs that are paths
}

// defaultSocketMode lets only the node's own user connect, as in memcached.
const defaultSocketMode = 0o700

func parseSocketMode(text string) (fs.FileMode, error) {
	// Helm renders an unquoted 0660 as 432. In octal, that would let everybody connect.
	if n, err := strconv.Atoi(text); err == nil && text[0] != '0' && n >= 0o600 && n <= 0o777 {
		return 0, fmt.Errorf("must be an octal mode, but looks like %#o in decimal; write it in quotes, with the leading 0", n)
	}
	mode, err := strconv.ParseUint(strings.TrimPrefix(text, "0o"), 8, 9)
	if err != nil {
		return 0, errors.New("must be an octal mode up to 0777, such as 0770")
	}
	return fs.FileMode(mode), nil
}

func (m *memcachedSettings) addFlags(flags *pflag.FlagSet) {
	flags.Var(addressList{&m.Addrs}, "memcached", "serve the memcached protocol on `HOST:PORT`, or on a Unix socket at /PATH; repeatable, or a comma-separated list (default: none)")
	flags.Var(ParsedVar(&m.SocketMode, fmt.Sprintf("%#o", m.SocketMode), "string", parseSocketMode),
		"memcached-socket-mode", "octal permission `MODE` of the memcached Unix socket")
	AddText(flags, &m.group, "memcached-group", "`NAME` of the group served to memcached clients (default: the only one)")
	AddSwitch(flags, &m.insecure, "memcached-insecure", "serve all memcached clients without authentication")
}

// checkMemcached refuses addresses that cannot be bound, or that let in clients whom nobody has
// allowed. It also refuses a group that does not exist.
func (s Settings) checkMemcached() error {
	m := s.Memcached
	if len(m.Addrs) == 0 {
		return nil
	}
	for _, addr := range m.Addrs {
		if err := s.checkMemcachedAddress(addr); err != nil {
			return err
		}
	}
	place := s.source("memcached")
	switch {
	case m.SocketMode != defaultSocketMode && !slices.ContainsFunc(m.Addrs, IsSocketPath):
		return mistake.Errorf("%s: applies only to Unix sockets, but %s lists no socket path; remove the socket mode", s.source("memcached-socket-mode"), place)
	case len(s.groups) == 0:
		return mistake.Errorf("%s: no cache group is defined; add --group NAME=SIZE", place)
	case s.MemcachedGroup() == "":
		return mistake.Errorf("%s: can serve only one cache group; set --memcached-group to one of: %s", place, strings.Join(s.groupNames(), ", "))
	case slices.ContainsFunc(s.groups, func(g groupSetting) bool { return g.Name == s.MemcachedGroup() && g.Chunk > 0 }):
		return mistake.Errorf(`%s: cannot serve group %s over the memcached protocol: it caches large objects; choose a group without the option "chunk"`, place, s.MemcachedGroup())
	}
	return nil
}

func (s Settings) checkMemcachedAddress(addr string) error {
	place := s.source("memcached")
	reach, err := s.memcachedReach(addr)
	if err != nil {
		return mistake.Errorf("%s %q: must be HOST:PORT, such as 127.0.0.1:11211, or a socket path that begins with / or ./: %w", place, addr, err)
	}
	if IsSocketPath(addr) {
		if err := s.checkSocketPath("memcached", addr); err != nil {
			return err
		}
	}
	switch {
	case s.isMemcachedOpen(s.HasPlainMemcached(addr)) || s.clientTokenFile != "":
	case s.RequireAuth:
		return mistake.Errorf("%s with %s: memcached clients need a token to authenticate; set --client-token-file FILE, "+
			"or --memcached-insecure to serve them without authentication", place, s.source("require-auth"))
	case reach == otherMachines:
		return mistake.Errorf("%s %s can be reached from other machines without authentication; require a token with --client-token-file FILE "+
			"or a client certificate with --tls-ca FILE, or pass --memcached-insecure if the network is trusted", place, addr)
	}
	return nil
}

// reach says from where an address can be reached.
type reach int

const (
	unknownReach reach = iota // only the machine that the settings are for knows the host
	thisMachine
	otherMachines
)

func (s Settings) memcachedReach(addr string) (reach, error) {
	if IsSocketPath(addr) {
		return thisMachine, nil
	}
	switch at, err := s.member().Resolve(addr); {
	case err != nil || at == nil:
		return unknownReach, err
	case at.IP.IsLoopback():
		return thisMachine, nil
	}
	return otherMachines, nil
}

// HasPlainMemcached reports whether memcached's clients need no TLS at an address. On this machine
// they do not, because many of them cannot speak it.
func (s Settings) HasPlainMemcached(addr string) bool {
	reach, _ := s.memcachedReach(addr) // checkMemcached reports the error
	return s.TLSFiles.Cert == "" || reach == thisMachine && !s.RequireAuth
}

// isMemcachedOpen reports whether every client that can connect to an address is served. With an
// authority, only those with a certificate can, unless the address allows plain text.
func (s Settings) isMemcachedOpen(allowsPlain bool) bool {
	return s.Memcached.insecure || (s.TLSFiles.CA != "" && !allowsPlain)
}

// MemcachedNeedsToken returns what tells whether a client of memcached must show the client token,
// at the addresses for which HasPlainMemcached returns allowsPlain. If there is no token, such a
// client is refused. To bind loopback is not enough then: the sidecar of a service mesh connects
// there for clients on other machines. For a Unix socket, the mode of the file has decided who is
// local.
func (s Settings) MemcachedNeedsToken(allowsPlain bool) func(net.Conn) bool {
	isOpen := s.isMemcachedOpen(allowsPlain)
	trustsLocal := !s.RequireAuth && s.clientTokenFile == ""
	return func(c net.Conn) bool {
		_, isSocket := c.(*net.UnixConn)
		isLocal := isSocket || access.IsLocalConn(c)
		return !isOpen && (!trustsLocal || !isLocal)
	}
}

// MemcachedGroup returns the name of the group for memcached's clients. It is empty if there is no
// such group.
func (s Settings) MemcachedGroup() string {
	names := s.groupNames()
	for _, name := range names {
		if name == s.Memcached.group || s.Memcached.group == "" && len(names) == 1 {
			return name
		}
	}
	return ""
}

// GroupConfig returns the configuration of a group.
func (s Settings) GroupConfig(name string) node.GroupConfig {
	for _, g := range s.groups {
		if g.Name == name {
			return g.Config
		}
	}
	return node.GroupConfig{}
}

func (s Settings) groupNames() (names []string) {
	for _, g := range s.groups {
		names = append(names, g.Name)
	}
	return names
}
