package peers_test

import (
	"context"
	"errors"
	"io/fs"
	"net"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/p2pcache/p2pcache/transport"
)

func TestCallerCancellationIsNotPeerFailure(t *testing.T) {
	const after = 300 * time.Millisecond // one failure that takes so long opens the breaker
	ends := map[error]func(context.Context, error) (context.Context, context.CancelFunc){
		context.Canceled: func(ctx context.Context, cause error) (context.Context, context.CancelFunc) {
			ctx, cancel := context.WithCancelCause(ctx)
			time.AfterFunc(after, func() { cancel(cause) })
			return ctx, func() { cancel(nil) }
		},
		context.DeadlineExceeded: func(ctx context.Context, cause error) (context.Context, context.CancelFunc) {
			return context.WithTimeoutCause(ctx, after, cause)
		},
	}
	for want, end := range ends {
		for _, cause := range []error{fs.ErrClosed, syscall.ECONNREFUSED, context.DeadlineExceeded} {
			synctest.Test(t, func(t *testing.T) {
				c := newCluster(t, "a", "b")
				c.dial = func(ctx context.Context) (net.Conn, error) {
					<-ctx.Done()
					return nil, ctx.Err()
				}
				p := c.View().FindAny("b")
				send := func(ctx context.Context, r *transport.Request) (transport.Response, error) { return p.Send(ctx, *r) }
				for _, ask := range []func(context.Context, *transport.Request) (transport.Response, error){p.Ask, send, p.Ask} {
					ctx, cancel := end(t.Context(), cause)
					_, err := ask(ctx, &transport.Request{Op: transport.Get, Group: "g", Key: "k", Peer: true, Once: true})
					isBlamed := errors.Is(want, context.Canceled) && p.FailingFor() != 0
					if cancel(); !errors.Is(err, want) || !errors.Is(err, transport.ErrNotSent) || isBlamed {
						t.Errorf("cause %q: got %v, want %v; the peer has failed for %v", cause, err, want, p.FailingFor())
					}
				}
			})
		}
	}
}
