// Package relay carries requests around a cut link. If a member cannot reach another one, it sends
// its requests to a third member, the relay, which forwards them and returns the replies.
//
// To all other packages, a relayed request is a slow direct one. So the ring does not change, no
// entry moves, and the rules for leases and for the order of writes apply as they are. Each end of
// a link chooses the route of its own requests, so the ends need not agree.
//
// One relay is enough. Package membership keeps a member on the ring only if half of the others
// reach it directly, so two members on the ring have a neighbour in common.
//
//	link.go     sending a request by the current route
//	search.go   finding another route after a failure
//	cut.go      returning to the direct route, and reporting the cut until then
//	forward.go  the relay's side, and the format of relayed requests and replies
package relay

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/rs/zerolog"

	"github.com/p2pcache/p2pcache/node/internal/task"
	"github.com/p2pcache/p2pcache/transport"
)

// Router has what the links of one member share. Its exported fields must not change after the
// first link is made.
type Router struct {
	Self   string // the member's name
	Tasks  *task.Scope
	Logger zerolog.Logger

	// EncryptedOnly says that the member requires encryption. A relay must not undo that.
	EncryptedOnly bool

	// Links returns a new slice with the links to the members that are on the ring or leaving. Only
	// these members are relays, and only they get relayed requests. Find returns one, or nil.
	Links func() []*Link
	Find  func(name string) *Link

	cutSeen task.Moment // when a check last confirmed a cut
}

// Target identifies the process at the other end of a link.
type Target struct {
	Name    string
	Process uint64 // as in gossip; 0 if it is unknown
}

// Link sends requests to one process of a member, directly or through a relay. Its methods may be
// called concurrently.
type Link struct {
	router  *Router
	target  Target
	direct  *transport.Client
	onRoute func()

	ctx context.Context // ends at Close
	end context.CancelFunc

	via  atomic.Pointer[Link] // the link to the relay; nil if requests go directly
	down atomic.Bool          // the last search has found no route

	mu     sync.Mutex // guards following
	search *search    // nil if none runs
	cut    cut
}

// NewLink returns a link that owns a client of the target. onRoute is called when the target has
// answered by a new route.
func (r *Router) NewLink(target Target, direct *transport.Client, onRoute func()) *Link {
	l := &Link{router: r, target: target, direct: direct, onRoute: onRoute}
	l.ctx, l.end = context.WithCancel(context.Background())
	return l
}

// Direct returns the client that connects to the target itself.
func (l *Link) Direct() *transport.Client { return l.direct }

// Close aborts all requests with transport.ErrClosed, including relayed ones.
func (l *Link) Close() {
	l.end()
	l.direct.Close()
}

// Exchange is transport.Client.Exchange. If the route fails and another one is found at once, it
// sends the request again, unless that could apply a request with Once twice.
func (l *Link) Exchange(ctx context.Context, r *transport.Request, resp *transport.Response) error {
	via := l.via.Load()
	err := l.send(ctx, via, r, resp)
	if err == nil {
		return nil
	}
	return l.resend(ctx, via, r, resp, err)
}

// searchWait is how long a failed request waits for another route. It delays the failover if the
// target itself has failed, but only once.
const searchWait = 200 * time.Millisecond

// resend handles a request that has failed with err. The wait also keeps a firewall that rejects
// connections from being taken for the end of the target's process.
func (l *Link) resend(ctx context.Context, failed *Link, r *transport.Request, resp *transport.Response, err error) error {
	searched := l.noteFailure(ctx, err)
	mayBeApplied := r.Once && !errors.Is(err, transport.ErrNotSent)
	if searched == nil || mayBeApplied {
		return err
	}
	if l.via.Load() == failed && !l.down.Load() {
		wait := searchWait
		if !r.Until.IsZero() {
			wait = min(wait, time.Until(r.Until))
		}
		select {
		case <-searched:
		case <-time.After(wait):
		case <-ctx.Done():
		case <-l.ctx.Done():
		}
	}
	via := l.via.Load()
	if via == failed {
		return err
	}
	again := *r
	again.At = time.Time{}
	return l.send(ctx, via, &again, resp)
}

// Post is transport.Client.Post. It returns false if the link is relayed. receive must call
// Suspect after an error.
func (l *Link) Post(r *transport.Request, receive func(transport.Response, error)) bool {
	return l.via.Load() == nil && l.direct.Post(r, receive)
}

// send sends a request through a relay, or directly if via is nil.
func (l *Link) send(ctx context.Context, via *Link, r *transport.Request, resp *transport.Response) error {
	if via == nil {
		return l.direct.Exchange(ctx, r, resp)
	}
	return l.sendVia(ctx, via, r, resp)
}

func (l *Link) sendVia(ctx context.Context, via *Link, r *transport.Request, resp *transport.Response) error {
	if l.ctx.Err() != nil {
		return r.NotSent(transport.ErrClosed)
	}
	sending, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(l.ctx, cancel)()
	outer := *r
	outer.Group = envelope{Target: l.target, once: r.Once, rare: r.Rare, encrypted: l.router.EncryptedOnly, group: r.Group}.encode()
	err := via.direct.Exchange(sending, &outer, resp)
	if err == nil {
		err = unwrapReply(resp)
	}
	if err == nil {
		return nil
	}
	// Callers take a refused connection or a closed client for news about the target. So the error
	// of the relay's connection is only text.
	failure := fmt.Errorf("request relayed through %s failed: %v", via.target.Name, err) //nolint:errorlint // see above
	switch {
	case ctx.Err() != nil:
		failure = context.Cause(ctx)
	case l.ctx.Err() != nil:
		failure = transport.ErrClosed
	case errors.Is(err, context.DeadlineExceeded):
		failure = context.DeadlineExceeded
	}
	if errors.Is(err, transport.ErrNotSent) {
		return r.NotSent(failure)
	}
	return failure
}
