package node

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/p2pcache/p2pcache/internal/hook"
	"github.com/p2pcache/p2pcache/internal/querykey"
	"github.com/p2pcache/p2pcache/node/internal/keystate"
)

// download implements hook.Download.
type download struct {
	group *Group
	key   string
	began time.Time

	mu     sync.Mutex      // guards following
	from   keystate.Source // the farthest source of a part
	waited time.Duration   // for the first bytes
	bytes  int64
}

// NewDownload implements hook.Group.
func (g groupHooks) NewDownload(key string) hook.Download {
	return &download{group: g.Group, key: querykey.Path(key), began: time.Now()}
}

// distance orders the sources of parts. A download is a hit only if all of its parts are.
var distance = [keystate.NumSources]int{
	keystate.FromCopy: 1, keystate.FromPeer: 2, keystate.FromStale: 3, keystate.FromPeerLoad: 4, keystate.FromOrigin: 5,
}

// Get implements hook.Download.
func (d *download) Get(ctx context.Context, key string) (hook.Part, error) {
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
		return hook.Part{Loaded: loaded}, err
	}
	if !d.group.options.SharesLoads {
		a.Data = keystate.Clone(a.Data)
	}
	v := valueOf(&a)
	return hook.Part{
		Data: v.Data, TTL: v.TTL, Age: max(0, d.group.node.clock.Since(a.Version)),
		Loaded: loaded, Stale: a.From == keystate.FromStale,
	}, nil
}

// Sent implements hook.Download.
func (d *download) Sent(bytes int) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.bytes == 0 {
		d.waited = time.Since(d.began)
	}
	d.bytes += int64(bytes)
	d.group.downloads.Send(bytes)
}

// End implements hook.Download.
func (d *download) End(failure error) {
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
