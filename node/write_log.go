package node

import (
	"context"
	"net/http"
	"sync/atomic"

	"github.com/rs/zerolog"
	"golang.org/x/time/rate"

	"github.com/p2pcache/p2pcache/internal/clientaddr"
	"github.com/p2pcache/p2pcache/node/internal/message"
	"github.com/p2pcache/p2pcache/transport"
)

// After a burst of so many lines, a node logs one line of that kind in a second. Each kind has its
// own limit, so a program that invalidates prefixes all the time does not hide a purge.
const (
	purgeBurst  = 200
	prefixBurst = 20
)

// purgeLog logs purges and invalidations by prefix, which explain a sudden drop of the hit ratio.
type purgeLog struct {
	log                      *zerolog.Logger
	purges, prefixes, others limitedLines
}

// limitedLines is safe for concurrent use.
type limitedLines struct {
	limiter    *rate.Limiter
	suppressed atomic.Uint64 // since the last line
}

func (l *purgeLog) init(log *zerolog.Logger) {
	l.log = log
	l.purges.limiter = rate.NewLimiter(1, purgeBurst)
	l.prefixes.limiter = rate.NewLimiter(1, prefixBurst)
	l.others.limiter = rate.NewLimiter(1, purgeBurst)
}

// line begins a line, or returns nil if there have been too many.
func (l *purgeLog) line(lines *limitedLines, group string) *zerolog.Event {
	if !lines.limiter.Allow() {
		lines.suppressed.Add(1)
		return nil
	}
	line := l.log.Info().Str("group", group)
	if suppressed := lines.suppressed.Swap(0); suppressed > 0 {
		line.Uint64("suppressed", suppressed)
	}
	return line
}

// nestedPurge is the key of a context value. It marks the invalidations that only implement a
// purge or an invalidation by prefix, which has its own line.
type nestedPurge struct{}

// logCall logs a call of RemovePrefix on this member, which has returned err.
func (l *purgeLog) logCall(ctx context.Context, g *Group, prefix string, err error) {
	if ctx.Value(nestedPurge{}) != nil {
		return
	}
	lines, action := &l.purges, "group purge"
	if prefix != "" {
		lines, action = &l.prefixes, "prefix invalidation"
	}
	line := l.line(lines, g.name)
	if line == nil {
		return
	}
	if prefix != "" {
		line.Str("prefix", g.keys.ForLog(prefix))
	}
	if addr := clientaddr.Of(ctx); addr != "" {
		line.Str("client", addr)
	}
	if err != nil {
		line.Err(err).Msg(action + " did not complete")
		return
	}
	line.Msg(action + " complete")
}

// servePropagation applies another member's write, and logs it if it is a purge. Only the
// initiator's request counts, which has a Hold. Forwarded ones may overtake it, and may even reach
// the initiator before that has applied its own purge.
func servePropagation(ctx context.Context, g *Group, w message.Propagation) transport.Response {
	if w.Action == message.Purge && w.Hold != 0 {
		purges := &g.node.purgeLog
		purges.line(&purges.others, g.name).Msg("purging the group at the request of another member")
	}
	return g.broadcast.Serve(ctx, w).Encode()
}

// withClientAddress wraps Config.RequestContext, which may be nil, for the purgeLog.
func withClientAddress(derive func(*http.Request) context.Context) func(*http.Request) context.Context {
	if derive == nil {
		derive = (*http.Request).Context
	}
	return func(r *http.Request) context.Context {
		if r.Method != http.MethodDelete { // other requests are not worth an allocation
			return derive(r)
		}
		return clientaddr.With(derive(r), r.RemoteAddr)
	}
}
