package nearcache

import (
	"bytes"
	"context"
	"math/rand/v2"

	"github.com/p2pcache/p2pcache/lru"
	"github.com/p2pcache/p2pcache/node/internal/keystate"
)

// The borrowers of a tag of package memo would fetch its new stamp right after each revocation. So
// the owner applies such a write first, and sends the stamp with the revocations. A borrower
// replaces its copy, and stays in the directory. The write returns once all have acknowledged, or
// their leases have expired.
//
// Until then, one member may serve the new stamp and another the old one, as an owner and its
// replica do. That is why only generated values are replaced: their readers compare them, and do
// not depend on their order.

// revokeEvery is how many writes of a key there are for each one that only revokes, on average.
// That one takes the members out of the directory that no longer read the key.
const revokeEvery = 16

// MayReplace reports whether the next write of a generated value should replace its copies.
func MayReplace() bool { return rand.N(revokeEvery) != 0 }

// Replace begins to replace the copies after a Write with KeepsBorrowers was applied. It does not
// block. The write must not return before Replaced or AwaitReplaced has confirmed that.
func (c *Coordinator) Replace(w *Write) {
	if w.Keepers == nil {
		return
	}
	w.since = c.node.cfg.Slow.Now()
	w.tickets = c.revoke(w.Keepers, w.Writer, w.Key, false, replacement{version: w.Version, value: w.Entry.Value})
}

// Replaced returns keystate.Done if no member serves a copy from before Replace. Like Advance, it
// does not block.
func (c *Coordinator) Replaced(w *Write) keystate.Progress { return c.awaitTickets(w) }

// AwaitReplaced is the blocking form of Replaced, for a Write that may have ended or expired. It
// returns false if ctx ends first.
func (c *Coordinator) AwaitReplaced(ctx context.Context, w *Write) bool {
	if len(w.tickets) == 0 {
		return true
	}
	rest := &Write{Write: keystate.Write{Hash: w.Hash, Action: keystate.Nothing, OutOfTurn: true}, tickets: w.tickets, since: w.since}
	defer c.cfg.KeyState.Writes.End(&rest.Write)
	return c.Await(ctx, rest) == keystate.Done
}

// replace applies a revocation at the borrower. It returns false, and does nothing, if that has no
// usable replacement.
func (c *Coordinator) replace(from *remoteLender, key string, next replacement) bool {
	loan := c.loans.Load().byLender[from]
	if next.version == 0 || loan == nil || !c.cfg.Clock.Observe(next.version) {
		return false
	}
	e := lru.Entry{Value: bytes.Clone(next.value), Kind: lru.Hot, Version: next.version, Tag: uint64(loan.Tag(0, 0))}
	c.cfg.KeyState.ReplaceCopy(c.cfg.KeyState.Hash(key), key, e)
	return true
}
