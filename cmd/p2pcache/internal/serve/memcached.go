package serve

import (
	"context"
	"crypto/tls"
	"net"
	"time"

	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/config"
	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/descriptors"
	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/memcached"
	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/unixsocket"
)

// listenForMemcached opens the port or the socket for memcached's clients. It returns nil if they
// are not served.
func (s *server) listenForMemcached() (net.Listener, error) {
	m := s.plan.Memcached
	switch {
	case m.Addr == "":
		return nil, nil
	case !m.IsSocket():
		return s.plan.Open("memcached", m.Addr)
	}
	l, err := unixsocket.Listen(m.Addr, m.SocketMode)
	if err != nil {
		return nil, config.PortError("memcached", m.Addr, err)
	}
	return l, nil
}

func (s *server) startMemcached(l net.Listener) {
	name := s.plan.MemcachedGroup()
	group, _ := s.node.Group(name) // the plan has checked that it exists
	cfg := memcached.Config{
		Cache: group, MaxConns: descriptors.Memcached(), MaxValueBytes: s.plan.GroupConfig(name).MaxValueBytes, Log: s.log,
		Tokens: s.plan.Tokens, NeedsToken: s.plan.MemcachedNeedsToken(),
	}
	if s.node.TLS() != nil {
		cfg.TLS = &tls.Config{MinVersion: tls.VersionTLS12, GetConfigForClient: func(*tls.ClientHelloInfo) (*tls.Config, error) {
			return s.node.TLS(), nil // it changes with the files
		}}
		cfg.AllowPlain = s.plan.HasPlainMemcached()
	}
	s.memcached = memcached.New(cfg)
	go s.memcached.Serve(holdListener(l, s.joined)) // ends when closeMemcached is called
	s.log.Info().Stringer("addr", l.Addr()).Str("group", name).Msg("serving memcached's clients")
}

// memcachedCloseTimeout limits how long commands of memcached's clients may run on when the process
// ends.
const memcachedCloseTimeout = time.Second

func (s *server) closeMemcached(ctx context.Context) {
	if s.memcached == nil {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, memcachedCloseTimeout)
	defer cancel()
	s.memcached.Shutdown(ctx)
}
