package plainhttp

import (
	"context"
	"errors"
	"net/http"
	"net/http/httptrace"
	"sync/atomic"

	"github.com/p2pcache/p2pcache/transport/internal/endpoint"
	"github.com/p2pcache/p2pcache/transport/internal/wire"
)

// Sender sends the requests that cannot use frames. It sends them through a tunnel, which is an
// upgraded connection with TLS and HTTP inside. If there can be none, it sends them directly, as
// far as the settings allow. Each route has its own connections, so that no unencrypted one is used
// once tunnels work again.
type Sender struct {
	*endpoint.Endpoint
	Direct   *Client
	tunneled atomic.Pointer[Client] // ChangeKeys replaces it

	// others has direct connections for RoundTrip. Those of Direct begin with a request under the
	// protocol's path, which a member delays while it starts.
	others *http.Transport
}

// NewSender returns a Sender for a member. With unsigned it accepts replies without a signature.
func NewSender(e *endpoint.Endpoint, unsigned bool) *Sender {
	s := &Sender{Endpoint: e, Direct: NewClient(e, unsigned), others: e.NewPool()}
	s.tunneled.Store(newTunneledClient(e, unsigned))
	return s
}

func newTunneledClient(e *endpoint.Endpoint, unsigned bool) *Client {
	tunnels := e.NewPool()
	tunnels.DialContext, tunnels.DialTLSContext = e.DialTunnel, e.DialTunnel
	c := newClient(e, tunnels, unsigned)
	c.tunneled = true
	return c
}

// Do sends r and returns the reply.
func (s *Sender) Do(ctx context.Context, r wire.Request) (wire.Response, error) {
	isRetry, cause := s.TunnelObstacle()
	triesTunnel := cause == nil
	if triesTunnel {
		resp, err := s.tunneled.Load().Do(ctx, r)
		if isRetry {
			s.EndRetry(err)
		}
		cause = endpoint.CauseOfUnencrypted(err)
		if cause == nil || mayBeApplied(r, err) {
			return resp, err
		}
	}
	if r.EncryptedOnly && s.TLS == nil {
		return wire.Response{}, r.NotSent(cause)
	}
	direct, err := s.permitDirect(ctx, cause)
	if err != nil {
		return wire.Response{}, r.NotSent(err)
	}
	resp, err := s.Direct.Do(direct, r)
	if err == nil {
		return resp, nil
	}
	s.RetryTunnel() // the member may be restarting with other settings
	if !triesTunnel && errors.Is(err, errRefused) && !mayBeApplied(r, err) {
		return s.tunneled.Load().Do(ctx, r) // it may require encryption since its restart
	}
	return resp, err
}

// mayBeApplied reports whether a request that has failed must not be sent again.
func mayBeApplied(r wire.Request, err error) bool { return r.Once && !errors.Is(err, wire.ErrNotSent) }

// RoundTrip is Do for a request outside the protocol, which its caller has signed. r has no body.
func (s *Sender) RoundTrip(r *http.Request) (*http.Response, error) {
	isRetry, cause := s.TunnelObstacle()
	if cause == nil {
		reply, err := s.tunneled.Load().Pool.RoundTrip(r)
		if isRetry {
			s.EndRetry(err)
		}
		cause = endpoint.CauseOfUnencrypted(err)
		if cause == nil {
			return reply, s.ExplainAlert(err)
		}
	}
	ctx, err := s.permitDirect(r.Context(), cause)
	if err != nil {
		return nil, err
	}
	reply, err := s.others.RoundTrip(r.WithContext(ctx))
	if err != nil || reply.StatusCode == http.StatusUnauthorized {
		s.RetryTunnel() // the member may be restarting, or require encryption since its restart
	}
	return reply, err
}

// permitDirect returns the context for a request that does without a tunnel for some cause, or
// fails if that is not allowed. The cause is logged as soon as the request has a connection. Before
// that, the member may merely be down behind its proxy. After that, the request can be read on the
// way, whether or not a reply arrives.
func (s *Sender) permitDirect(ctx context.Context, cause error) (context.Context, error) {
	if !s.MaySendUnencrypted(cause) {
		s.NoteEncryption(cause)
		return nil, cause
	}
	if s.HasNoted(cause) { // to note it again could undo the success of another request
		return ctx, nil
	}
	note := func(httptrace.GotConnInfo) { s.NoteEncryption(cause) }
	return httptrace.WithClientTrace(ctx, &httptrace.ClientTrace{GotConn: note}), nil
}

// ChangeKeys gives up the open tunnels, whose member may have proved a key that is now revoked. It
// replaces their pool, because a busy tunnel would return to that and be used again.
func (s *Sender) ChangeKeys() {
	old := s.tunneled.Swap(newTunneledClient(s.Endpoint, s.Direct.unsigned))
	old.Pool.CloseIdleConnections()
}
