package node

import (
	"context"
	"time"

	"github.com/p2pcache/p2pcache/node/internal/expiry"
	"github.com/p2pcache/p2pcache/node/internal/hlc"
	"github.com/p2pcache/p2pcache/node/internal/keystate"
	"github.com/p2pcache/p2pcache/node/internal/message"
	"github.com/p2pcache/p2pcache/node/internal/nearcache"
	"github.com/p2pcache/p2pcache/node/internal/visibility"
	"github.com/p2pcache/p2pcache/transport"
)

// peerPeek answers another member's Peek, from the store alone.
type peerPeek struct {
	group *Group
	message.Peek
}

// serveCached answers without a wait, and reports whether it has found the key.
func (p peerPeek) serveCached(key string, maxReply int, resp *transport.Response) bool {
	var v visibility.Verdict
	p.group.store.ReadChecked(key, &v)
	e, found := p.entryOf(key, &v)
	if !found || isTooLong(&v, maxReply) {
		return false
	}
	*resp = e.PeekReply()
	return true
}

func (p peerPeek) serve(ctx context.Context, key string) transport.Response {
	awaitHidden(ctx, p.group, key)
	wasWithheld := p.isWithheld(key) // the entry may become visible just after the lookup
	var v visibility.Verdict
	p.group.store.PeekChecked(key, &v)
	if e, found := p.entryOf(key, &v); found {
		return e.PeekReply()
	}
	if wasWithheld || p.isWithheld(key) {
		return message.Withheld()
	}
	return message.NotHeld()
}

func (p peerPeek) isWithheld(key string) bool {
	g := p.group
	return g.cfg.Load == nil && g.loader.Withheld(g.space.Hash(key), key) != nil
}

// entryOf returns the store's entry as the peer gets it, and false if the peer must not get it.
func (p peerPeek) entryOf(key string, v *visibility.Verdict) (e message.Entry, ok bool) {
	g := p.group
	if !v.Visible || v.Entry.Absent {
		return e, false
	}
	var a keystate.Answer
	v.Answer(&a)
	if p.isProvisional(key, &a) {
		return e, false
	}
	e = message.Entry{Data: a.Data, Version: a.Version, Sent: expiry.Sent{TTL: a.TTL, Flags: a.Flags, Touched: a.Touched}}
	if p.AcceptsStale {
		e.Life = g.expiry.Send(g.store.LifeForPeek(v)).Life
		return e, true
	}
	if v.Stage >= expiry.Stale {
		return e, false
	}
	e.TTL, ok = g.expiry.TTLForPeer(&a)
	return e, ok
}

// isProvisional reports whether an answer from the store may be outdated, because the origin lags
// behind a write. A member that peeks must not get it, because it would store it with the full TTL.
func (p peerPeek) isProvisional(key string, a *keystate.Answer) bool {
	g := p.group
	isLoadedCopy := a.From == keystate.FromCopy && !hlc.IsWrite(a.Version)
	return g.cfg.OriginLag > 0 && isLoadedCopy && g.keyState.Lags(g.space.Hash(key), key)
}

// peekPatience returns how long a peek waits for a hidden entry. If a reply took much longer, the
// peer would consider this member paused. With an origin, the peer gives up after 250 ms, and may
// have others to ask.
func peekPatience(g *Group) time.Duration {
	if g.cfg.Load != nil {
		return 100 * time.Millisecond
	}
	return 400 * time.Millisecond
}

// awaitHidden waits a moment for a hidden entry, because nobody else may have the key. A member
// that has run alone hides all its entries for a few round trips when another one joins.
func awaitHidden(ctx context.Context, g *Group, key string) {
	g.store.AwaitJournals(ctx, key, peekPatience(g))
}

// peekEach answers a peek of many keys, which share one peekPatience.
func peekEach(
	ctx context.Context, g *Group, keys []string, peek func(context.Context, string) transport.Response,
) transport.Response {
	ctx, cancel := context.WithTimeout(ctx, peekPatience(g))
	defer cancel()
	items := make([]transport.Response, len(keys))
	for i, key := range keys {
		if err := g.checkKey(key); err != nil {
			items[i] = responseTo(err, false)
		} else {
			items[i] = peek(ctx, key)
		}
	}
	return transport.Response{Items: items}
}

// serveHasValue answers message.HasValue. Copies do not count, because their owner revokes them.
func serveHasValue(g *Group, key string) transport.Response {
	if e, ok := g.store.Peek(key); ok && !e.Absent && !nearcache.IsCopy(&e) {
		return transport.Response{}
	}
	return message.NotHeld()
}
