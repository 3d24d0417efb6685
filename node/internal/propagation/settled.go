package propagation

import (
	"github.com/p2pcache/p2pcache/node/internal/message"
	"github.com/p2pcache/p2pcache/node/internal/order"
	"github.com/p2pcache/p2pcache/node/internal/peers"
	"github.com/p2pcache/p2pcache/node/internal/slow"
)

// Post implements order.Config.Post, for a key with two holders that has not moved. Its write is
// one request and its reply, and needs no goroutine. If anything has changed meanwhile, Propagate
// repeats the write, which is harmless because it keeps its version.
func (f *Fanout) Post(hash uint64, applied message.Propagation, done func(isComplete bool)) bool {
	v := f.view()
	var two [2]*peers.Peer
	holders := v.AppendHolders(two[:0], hash)
	if len(holders) != 2 || !holders[0].IsSelf() || !v.IsUnmoved(hash) {
		return false
	}
	replica, began := holders[1], f.Slow.Now()
	f.markAsOwn(&applied)
	applied.View = v.Tag
	applied.Expires = f.Clocks.ExpiryAt(replica, applied.Checked)
	return applied.Post(replica, f.Entries.Name, order.PropagationTimeout, func(isApplied bool) {
		if isApplied {
			f.Slow.Waited(replica.Name, slow.Replica, began)
		}
		done(isApplied)
	})
}
