package peers

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/p2pcache/p2pcache/internal/tlsfault"
	"github.com/p2pcache/p2pcache/membership/view"
	"github.com/p2pcache/p2pcache/transport"
)

// greeter is a client for whichever process is at an address.
type greeter struct {
	client *transport.Client
	used   time.Time
	warned sync.Once // of a failed handshake; without gossip, no other request shows the cause
}

// greeterIdle is how long an unused greeter is kept.
const greeterIdle = 30 * time.Second

// SendTo sends a request to a process that may not be a member. If the process is known, the
// request goes through a relay if need be. Otherwise any process at the address may answer.
func (s *Set) SendTo(ctx context.Context, to view.Peer, r *transport.Request) (resp transport.Response, err error) {
	if p := s.View().findProcess(to.ID); p != nil {
		err = p.link().Exchange(ctx, r, &resp)
		if errors.Is(err, context.DeadlineExceeded) {
			p.link().Suspect()
		}
		p.noteContact(err)
		if err == nil && p.breaker.open.Load() {
			p.onRoute()
		}
		return resp, err
	}
	g := s.greeter(to.Addr)
	if g == nil {
		return resp, transport.ErrClosed
	}
	err = g.client.Exchange(ctx, r, &resp)
	if advice := tlsfault.OfMember(err); advice != "" {
		g.warned.Do(func() {
			s.cfg.Logger.Warn().Str("member", to.Addr).Err(err).Msg("handshake with a member failed: " + advice)
		})
	}
	return resp, err
}

func (v *View) findProcess(id view.ID) *Peer {
	if p := v.byID[IDOf(id)]; p != nil || id.Process == 0 {
		return p
	}
	for _, p := range v.all() {
		if p.Process == id.Process {
			return p
		}
	}
	return nil
}

// greeter returns nil if the Set is closed.
func (s *Set) greeter(addr string) *greeter {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed {
		return nil
	}
	g := s.greeters[addr]
	if g == nil {
		g = &greeter{client: s.cfg.Connect(Target{Member: Member{Name: addr, HTTPAddr: addr}})}
		s.greeters[addr] = g
	}
	g.used = time.Now()
	return g
}

// CloseIdle closes the connections to strangers that are no longer greeted.
func (s *Set) CloseIdle() {
	s.mu.Lock()
	defer s.unlock()
	s.closeGreetersLocked(greeterIdle)
}

func (s *Set) closeGreetersLocked(idle time.Duration) {
	for addr, g := range s.greeters {
		if time.Since(g.used) >= idle {
			delete(s.greeters, addr)
			s.deferred = append(s.deferred, func() { g.client.Close() })
		}
	}
}
