package objects

import (
	"context"
	"crypto/rand"
	"strings"
	"time"

	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/internal/keystate"
)

// Concurrent readers share one load of an Info, and only its result shows that it is private. So a
// private Info has a ticket that one reader in the cluster can claim. Each other reader loads its
// own Info under a unique key. These loads run in parallel.

// claimTTL is how long a claim is kept. It must outlast the readers that have waited for the Info.
const claimTTL = 30 * time.Second

// SetPrivate restricts the [Info] that Stat is about to return to a single reader. Stat is called
// again for every other reader, even one that was waiting for the same call. Readers still share
// the chunks of a version, unless Stat also calls [SetTTL] with a negative TTL. ctx must be Stat's
// context.
func SetPrivate(ctx context.Context) { statOf(ctx).made.ticket = rand.Text() }

// unshare returns the Info that a reader may use, given the one that all readers have got.
func (g *Group) unshare(ctx context.Context, object string, shared node.Value) (node.Value, error) {
	r, _ := decodeRecord(shared.Data) // the reader reports a record that is not valid
	if r == nil || r.ticket == "" || g.claim(ctx, r.ticket) {
		return shared, nil
	}
	// The key is local if possible, because only a local Loader finds the previous Info in ctx.
	key, _ := g.localKey(func() string { return object + ownInfoInfix + rand.Text() })
	if r.life >= 0 {
		ctx = context.WithValue(ctx, sharedInfoKey{group: g, key: key}, r)
	}
	return g.getNoted(ctx, key)
}

// claim reports whether the caller is certainly the first to claim a ticket.
func (g *Group) claim(ctx context.Context, ticket string) bool {
	_, err := g.Parts().Update(ctx, claimPrefix+ticket, node.Update{Op: node.Add, TTL: claimTTL})
	return err == nil
}

// sharedInfoKey is the key of a context's value that has the *record which another reader claimed.
type sharedInfoKey struct {
	keystate.Inherited
	group *Group
	key   string
}

// parseOwnInfoKey returns the object if key is that of one reader's Info.
func parseOwnInfoKey(key string) (object string, ok bool) {
	end := strings.LastIndexByte(key, 0)
	if end < 0 || !strings.HasPrefix(key[end:], ownInfoInfix) {
		return "", false
	}
	return key[:end], true
}

// loadOwnInfo loads the Info of one reader. It is never stored, because nobody else knows its key.
func (g *Group) loadOwnInfo(ctx context.Context, object, key string) (node.Value, error) {
	s := g.newStat(object)
	s.previous, _ = ctx.Value(sharedInfoKey{group: g, key: key}).(*record)
	v, err := s.load(ctx)
	v.TTL = -1
	return v, err
}
