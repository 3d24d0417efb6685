package node

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/p2pcache/p2pcache/internal/querykey"
	"github.com/p2pcache/p2pcache/node/internal/keystate"
)

// Download tracks one request for a large value whose parts are keys of a group. Package
// [github.com/p2pcache/p2pcache/node/objects] uses it; most programs do not need it. If the group
// has [Gateway.CountsDownloads], a Download counts as one Get. It is safe for concurrent use.
type Download struct {
	group *Group
	key   string
	began time.Time

	mu     sync.Mutex      // guards following
	from   keystate.Source // the farthest source of a part
	waited time.Duration   // for the first bytes
	bytes  int64
}

// Part is a value returned by [Download.Get].
type Part struct {
	Value
	Loaded bool          // it was not cached on any member
	Stale  bool          // it has expired
	Age    time.Duration // since it was loaded or written, subject to clock skew
}

// NewDownload starts a download. key identifies it in the log and in [Node.MostRequested].
func NewDownload(g *Group, key string) *Download {
	return &Download{group: g, key: querykey.Path(key), began: time.Now()}
}

// distance orders the sources of parts. A download is a hit only if all of its parts are.
var distance = [keystate.NumSources]int{
	keystate.FromCopy: 1, keystate.FromPeer: 2, keystate.FromStale: 3, keystate.FromPeerLoad: 4, keystate.FromOrigin: 5,
}

// Get is like [Group.Get] for one of the download's parts. On error, only Loaded is set.
func (d *Download) Get(ctx context.Context, key string) (Part, error) {
	var a keystate.Answer
	err := d.group.get(ctx, key, &a)
	d.mu.Lock()
	defer d.mu.Unlock()
	wasAhead := d.bytes > 0 && errors.Is(err, context.Canceled) // a cancelled read-ahead, never sent
	if distance[a.From] > distance[d.from] && !wasAhead {
		d.from = a.From
	}
	loaded := a.From == keystate.FromOrigin || a.From == keystate.FromPeerLoad
	if err != nil {
		return Part{Loaded: loaded}, err
	}
	if !d.group.options.SharesLoads {
		a.Data = keystate.Clone(a.Data)
	}
	return Part{
		Value: valueOf(&a), Age: max(0, d.group.node.clock.Since(a.Version)),
		Loaded: loaded, Stale: a.From == keystate.FromStale,
	}, nil
}

// Sent records bytes that were sent to the client.
func (d *Download) Sent(bytes int) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.bytes == 0 {
		d.waited = time.Since(d.began)
	}
	d.bytes += int64(bytes)
	d.group.downloads.Send(bytes)
}

// End records the download as a Get whose latency is the time to its first byte. Call it at most
// once. If failure is neither nil nor [ErrNotFound], End counts a failed Get instead, and logs it,
// subject to a rate limit. A cancellation is not logged, and is a failure only before the first
// byte, because clients often need just the beginning of an object.
func (d *Download) End(failure error) {
	d.mu.Lock()
	from, waited, bytes := d.from, d.waited, d.bytes
	d.mu.Unlock()
	if bytes == 0 {
		waited = time.Since(d.began)
	}
	g := d.group
	isCanceled := errors.Is(failure, context.Canceled)
	if !isFailure(failure) || (isCanceled && bytes > 0) {
		g.downloads.End(from, d.key, waited)
		return
	}
	if g.downloads.Fail(causeOfFailure(failure), g.keyToCount(d.key), isCanceled) {
		g.node.log.Warn().Str("group", g.name).Str("key", g.keys.ForLog(d.key)).
			Int64("sent_bytes", bytes).Err(failure).Msg("download failed")
	}
}
