package copies

import (
	"github.com/p2pcache/p2pcache/lru"
	"github.com/p2pcache/p2pcache/node/internal/lend"
	"github.com/p2pcache/p2pcache/transport"
)

// The directory of a group may take one part in roomyShare of its memory. If the keys that the
// member owns do not fit, the directory would evict them, so it gets one part in shortShare.
const (
	roomyShare = 8
	shortShare = 512

	minDirectoryBytes = 1 << 10
)

func (g *Group) directoryBytes() int64 {
	share := int64(roomyShare)
	if g.cfg.Store.IsShort() {
		share = shortShare
	}
	return max(g.cfg.Store.MaxBytes()/share, minDirectoryBytes)
}

// Shrink revokes all copies if their directory is too large for a budget that the store is about to
// get. Otherwise the store would evict entries for it.
func (g *Group) Shrink(maxBytes int64) { g.LimitDirectory(max(maxBytes/roomyShare, minDirectoryBytes)) }

// ActsAsOwner reports whether all writes of the keys with hash go through this member now.
func (g *Group) ActsAsOwner(hash uint64) bool {
	v := g.cfg.Members.View()
	return v.Owns(hash) && g.cfg.Tenure.MayLend(v.Serial, hash)
}

// LendValue lends the value in the reply to a member, if that member wants it.
func (g *Group) LendValue(r *transport.Request, hash uint64, key string, resp *transport.Response) {
	if r.Wants&wantBit(hash) == 0 || resp.Code != transport.OK {
		return
	}
	resp.Loan = uint64(g.Lend(lend.Request{From: lend.ID(r.Sender), Sent: r.Sent}, key, func() bool {
		if !g.ActsAsOwner(hash) {
			return false
		}
		e, held := g.cfg.Store.Peek(key)
		return held && e.Kind == lru.Owned && e.Version == resp.Version && !g.cfg.IsHidden(key, e.Version)
	}))
}
