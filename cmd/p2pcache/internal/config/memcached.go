package config

import (
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/pflag"

	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/mistake"
	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/unixsocket"
	"github.com/p2pcache/p2pcache/internal/access"
	"github.com/p2pcache/p2pcache/node"
)

// memcachedSettings say where and how memcached's clients are served.
type memcachedSettings struct {
	Addr     string // if empty, they are not served
	group    string // if empty, the only group
	insecure bool

	SocketMode fs.FileMode // of the file, if Addr is a path
}

// defaultSocketMode lets only the node's own user connect, as in memcached.
const defaultSocketMode = 0o700

// IsSocket reports whether Addr is the path of a Unix socket. A relative path must begin with a
// dot, so that a mistyped HOST:PORT does not become a file.
func (m memcachedSettings) IsSocket() bool {
	return strings.HasPrefix(m.Addr, "/") || strings.HasPrefix(m.Addr, "./") || strings.HasPrefix(m.Addr, "../")
}

func parseSocketMode(text string) (fs.FileMode, error) {
	mode, err := strconv.ParseUint(strings.TrimPrefix(text, "0o"), 8, 9)
	if err != nil {
		return 0, errors.New("want an octal mode up to 0777, such as 0770")
	}
	return fs.FileMode(mode), nil
}

func (m *memcachedSettings) addFlags(flags *pflag.FlagSet) {
	AddText(flags, &m.Addr, "memcached", "serve the memcached protocol on `HOST:PORT`, or on a Unix socket at /PATH (default: none)")
	flags.Var(ParsedVar(&m.SocketMode, fmt.Sprintf("%#o", m.SocketMode), "string", parseSocketMode),
		"memcached-socket-mode", "octal permission `MODE` of the memcached Unix socket")
	AddText(flags, &m.group, "memcached-group", "`NAME` of the group served to memcached clients (default: the only one)")
	AddSwitch(flags, &m.insecure, "memcached-insecure", "serve remote memcached clients without authentication")
}

// checkMemcached refuses an address that cannot be bound, or that lets in clients whom nobody has
// allowed. It also refuses a group that does not exist.
func (s Settings) checkMemcached() error {
	m := s.Memcached
	if m.Addr == "" {
		return nil
	}
	reach, err := s.memcachedReach()
	switch {
	case err != nil:
		return mistake.Errorf("%s %q: want HOST:PORT, such as 127.0.0.1:11211, or a path that begins with / or ./: %w",
			s.source("memcached"), m.Addr, err)
	case m.IsSocket() && len(m.Addr) > unixsocket.MaxPath:
		return mistake.Errorf("%s %s: the path has %d bytes: want at most %d", s.source("memcached"), m.Addr, len(m.Addr), unixsocket.MaxPath)
	case m.IsSocket() && os.IsPathSeparator(m.Addr[len(m.Addr)-1]):
		return mistake.Errorf("%s %s: want the path of a socket, and not of a directory", s.source("memcached"), m.Addr)
	case !m.IsSocket() && m.SocketMode != defaultSocketMode:
		return mistake.Errorf("%s: take it out, %s %s is no path of a socket", s.source("memcached-socket-mode"), s.source("memcached"), m.Addr)
	case s.isMemcachedOpen() || s.clientTokenFile != "":
	case s.RequireAuth:
		return mistake.Errorf("%s with %s: memcached's clients cannot show the secret: add --client-token-file FILE, "+
			"or --memcached-insecure to let them in without a token", s.source("memcached"), s.source("require-auth"))
	case reach == otherMachines:
		return mistake.Errorf("%s %s can be reached from other machines: ask clients for a token with --client-token-file FILE or for "+
			"a certificate with --tls-ca FILE, or say --memcached-insecure if the network is trusted", s.source("memcached"), m.Addr)
	}
	if len(s.groups) == 0 {
		return mistake.Errorf("%s: there is no group to serve: add --group NAME=SIZE", s.source("memcached"))
	}
	if s.MemcachedGroup() == "" {
		return mistake.Errorf("%s: choose one of the groups with --memcached-group: %s", s.source("memcached"), strings.Join(s.groupNames(), ", "))
	}
	if slices.ContainsFunc(s.groups, func(g groupSetting) bool { return g.Name == s.MemcachedGroup() && g.Chunk > 0 }) {
		return mistake.Errorf("%s: group %s holds objects, which memcached's clients cannot get: choose one without chunk", s.source("memcached"), s.MemcachedGroup())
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

func (s Settings) memcachedReach() (reach, error) {
	if s.Memcached.IsSocket() {
		return thisMachine, nil
	}
	switch addr, err := s.resolve(s.Memcached.Addr); {
	case err != nil || addr == nil:
		return unknownReach, err
	case addr.IP.IsLoopback():
		return thisMachine, nil
	}
	return otherMachines, nil
}

// HasPlainMemcached reports whether memcached's clients need no TLS. On this machine they do not,
// because many of them cannot speak it.
func (s Settings) HasPlainMemcached() bool {
	reach, _ := s.memcachedReach() // checkMemcached reports the error
	return s.TLSFiles.Cert == "" || reach == thisMachine && !s.RequireAuth
}

// isMemcachedOpen reports whether every client that can connect is served. With an authority, only
// those with a certificate can.
func (s Settings) isMemcachedOpen() bool {
	return s.Memcached.insecure || s.TLSFiles.CA != "" && !s.HasPlainMemcached()
}

// MemcachedNeedsToken returns what tells whether a client of memcached must show the client token.
// To bind loopback is not enough: the sidecar of a service mesh connects there for clients on other
// machines. For a Unix socket, the mode of the file has decided who is local.
func (s Settings) MemcachedNeedsToken() func(net.Conn) bool {
	isOpen, isSocket := s.isMemcachedOpen(), s.Memcached.IsSocket()
	return func(c net.Conn) bool { return !isOpen && (s.RequireAuth || !isSocket && !access.IsLocalConn(c)) }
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
