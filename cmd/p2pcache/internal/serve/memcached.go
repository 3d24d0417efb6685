package serve

import (
	"context"
	"crypto/tls"
	"net"
	"sync"
	"time"

	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/config"
	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/descriptors"
	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/memcached"
	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/unixsocket"
)

// memcachedListener is an open address of --memcached.
type memcachedListener struct {
	net.Listener
	allowsPlain bool // clients need no TLS
}

// listenForMemcached opens all addresses of --memcached, or none.
func (s *server) listenForMemcached() ([]memcachedListener, error) {
	var all []memcachedListener
	for _, addr := range s.plan.Memcached.Addrs {
		l, err := s.openMemcached(addr)
		if err != nil {
			closeListeners(all)
			return nil, err
		}
		all = append(all, memcachedListener{l, s.plan.HasPlainMemcached(addr)})
	}
	return all, nil
}

func (s *server) openMemcached(addr string) (net.Listener, error) {
	if !config.IsSocketPath(addr) {
		return s.plan.Open("memcached", addr)
	}
	l, err := unixsocket.Listen(addr, s.plan.Memcached.SocketMode)
	if err != nil {
		return nil, config.PortError("memcached", addr, err)
	}
	return l, nil
}

func closeListeners(all []memcachedListener) {
	for _, l := range all {
		l.Close()
	}
}

// startMemcached serves the listeners. Those that require TLS get a server of their own, so that a
// local address never opens a remote one to clients without TLS or a certificate.
func (s *server) startMemcached(all []memcachedListener) {
	servers := map[bool]*memcached.Server{} // by allowsPlain
	for _, l := range all {
		servers[l.allowsPlain] = nil
	}
	for allowsPlain := range servers {
		server := s.newMemcached(allowsPlain, descriptors.Memcached()/len(servers))
		servers[allowsPlain] = server
		s.memcached = append(s.memcached, server)
	}
	for _, l := range all {
		held := &heldListener{Listener: l.Listener, until: s.joined, closed: make(chan struct{})}
		go servers[l.allowsPlain].Serve(held) // ends with closeMemcached
		s.log.Info().Stringer("addr", l.Addr()).Str("group", s.plan.MemcachedGroup()).Msg("serving the memcached protocol")
	}
}

func (s *server) newMemcached(allowsPlain bool, maxConns int) *memcached.Server {
	name := s.plan.MemcachedGroup()
	group, _ := s.node.Group(name) // the plan has checked that it exists
	cfg := memcached.Config{
		Cache: group, MaxConns: maxConns, MaxValueBytes: s.plan.GroupConfig(name).MaxValueBytes, Log: s.log,
		Tokens: s.plan.Tokens, NeedsToken: s.plan.MemcachedNeedsToken(allowsPlain), HasOrigin: s.groups[name].plan.Load().Load != nil,
	}
	if s.node.TLS() != nil {
		cfg.TLS = &tls.Config{MinVersion: tls.VersionTLS12, GetConfigForClient: func(*tls.ClientHelloInfo) (*tls.Config, error) {
			return s.node.TLS(), nil // it changes with the files
		}}
		cfg.AllowPlain = allowsPlain
	}
	return memcached.New(cfg)
}

// memcachedCloseTimeout limits how long commands of memcached's clients may run on when the process
// ends.
const memcachedCloseTimeout = time.Second

func (s *server) closeMemcached(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, memcachedCloseTimeout)
	defer cancel()
	var closing sync.WaitGroup
	for _, server := range s.memcached {
		closing.Go(func() { server.Shutdown(ctx) })
	}
	closing.Wait()
}

// heldListener accepts no connection until a channel is closed. Until then, the operating system
// queues the connections, so their clients wait and are not refused.
type heldListener struct {
	net.Listener
	until   <-chan struct{}
	closed  chan struct{}
	closing sync.Once
}

// Accept implements net.Listener.
func (l *heldListener) Accept() (net.Conn, error) {
	select {
	case <-l.until:
		return l.Listener.Accept()
	case <-l.closed:
		return nil, net.ErrClosed
	}
}

// Close implements net.Listener.
func (l *heldListener) Close() error {
	l.closing.Do(func() { close(l.closed) })
	return l.Listener.Close()
}
