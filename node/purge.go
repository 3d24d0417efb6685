package node

import (
	"cmp"
	"context"
	"errors"
	"net/http"
	"sync/atomic"
	"time"

	"github.com/rs/zerolog"
	"golang.org/x/time/rate"

	"github.com/p2pcache/p2pcache/internal/clientaddr"
	"github.com/p2pcache/p2pcache/node/internal/groupcachehook"
	"github.com/p2pcache/p2pcache/node/internal/message"
	"github.com/p2pcache/p2pcache/transport"
)

// Purge invalidates all keys of the group on every member. It waits and fails like
// [Group.RemovePrefix].
func (g *Group) Purge(ctx context.Context) error { return g.removeAndLog(ctx, "") }

var errEmptyPrefix = errors.New("remove prefix: the prefix must not be empty; use Purge to remove all keys")

// RemovePrefix invalidates all keys that begin with prefix, on every member. It gives the same
// guarantee as [Group.Remove], and takes effect once for each key. Writes of those keys wait until
// it finishes. An [*UnreachableError] names the members that it did not reach. In a group with an
// origin, it continues in the background after ctx ends, like Remove.
//
// An empty prefix is an error, and removes nothing. Use [Group.Purge] to remove all keys.
//
// Beyond about 60,000 short prefixes a minute, RemovePrefix blocks.
//
// Each call is logged at level Info, subject to a rate limit.
func (g *Group) RemovePrefix(ctx context.Context, prefix string) error {
	if prefix == "" {
		return errEmptyPrefix
	}
	return g.removeAndLog(ctx, prefix)
}

// removeAndLog invalidates the keys with a prefix, or all keys if it is empty.
func (g *Group) removeAndLog(ctx context.Context, prefix string) error {
	ctx = cmp.Or(ctx, context.Background())
	err := g.removePrefix(context.WithValue(ctx, nestedPurge{}, true), prefix)
	g.node.purgeLog.logCall(ctx, g, prefix, err)
	return err
}

func (g *Group) removePrefix(ctx context.Context, prefix string) error {
	if g.options.Local {
		return g.removeLocal(ctx, []string{prefix}, true)
	}
	if err := cmp.Or(g.checkKey(prefix), g.closed()); err != nil {
		return err
	}
	before := g.beforeRemoval(ctx, []string{prefix}, true)
	started := time.Now()
	err := g.retries.RemoveAll(ctx, prefix)
	g.meter.Write(time.Since(started), message.IsUnreachable(err))
	if pool := groupcachehook.Of(&g.node.cfg); pool != nil {
		w := groupcachehook.Write{Group: g.name, Keys: []string{prefix}, IsPrefix: true, HasFailed: err != nil}
		err = withPoolError(err, pool.AfterWrite(ctx, w))
	}
	return cmp.Or(before, g.writeError(err))
}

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

// logCall logs a call of RemovePrefix or Purge on this member, which has returned err.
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

// servePropagation applies another member's write, and logs it if it is a purge. That is sent again
// if the view changes meanwhile.
func (g *Group) servePropagation(ctx context.Context, w message.Propagation) transport.Response {
	if w.Action == message.Purge && g.lastPurge.Swap(w.Hold) != w.Hold {
		purges := &g.node.purgeLog
		purges.line(&purges.others, g.name).Msg("purging the group at the request of another member")
	}
	return g.propagation.Serve(ctx, w).Encode()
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
