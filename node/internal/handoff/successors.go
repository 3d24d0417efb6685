package handoff

import (
	"context"
	"sync"
	"time"

	"github.com/p2pcache/p2pcache/node/internal/task"
)

const (
	// maxSuccessors is how many more members than replicas are asked to take an entry of a leaving
	// node at one attempt, because others may be leaving too.
	maxSuccessors = 8

	// successorPause is the time between two attempts with the same ring.
	successorPause = 20 * time.Millisecond
)

// departure is what the transfers of a leaving node share.
type departure struct {
	limit    *adaptiveLimit
	patience time.Duration // for entries that no member takes

	once    sync.Once // sets givesUp
	givesUp time.Time
}

// place sends an entry of a leaving node to its next holders.
//
// If many members leave at once, all its successors may refuse the entry before gossip has told
// why. The only one that stays may also have just joined, and take no entries yet. So an entry that
// no origin has is offered again. All entries together wait for no longer than patience.
func (d *departure) place(ctx context.Context, t *transfer, h held) sendResult {
	for {
		v := t.group.Members.View()
		d.limit.enter()
		started := time.Now()
		result := t.sendToSuccessors(ctx, h)
		d.limit.leave(time.Since(started))
		switch {
		case result != postponed || ctx.Err() != nil:
			return result
		case t.group.hasMovedFrom(v):
		case t.group.HasOrigin || v.Ring.Len() == 0 || !d.pause(ctx):
			return result
		}
	}
}

// pause waits before another attempt, and returns false if there is to be none.
func (d *departure) pause(ctx context.Context) bool {
	d.once.Do(func() { d.givesUp = time.Now().Add(d.patience) })
	return time.Now().Before(d.givesUp) && task.Sleep(ctx, successorPause)
}

// sendToSuccessors is one attempt of place. The result is taken if any member took the entry. If a
// member refuses it, the next one on the ring takes its place.
func (t *transfer) sendToSuccessors(ctx context.Context, h held) sendResult {
	hash, replicas := t.group.Space.Hash(h.key), t.group.Replicas
	v, have, best := t.group.Members.View(), 0, postponed
	most := v.MostReplicas(replicas)
	for _, p := range v.First(hash, most+maxSuccessors) {
		if have == most || ctx.Err() != nil {
			break
		}
		switch {
		case p.IsSelf(): // the ring is empty, because all others are leaving too
		case have >= v.ReplicasOf(p, replicas):
			have++ // it is no holder in this place
		case best == taken && t.change.WasOwner(p, hash, replicas):
			have++ // it is a replica already; the first holder has got what it may have missed
		default:
			if result := t.group.send(ctx, p, h); result < declined {
				have, best = have+1, min(best, result)
			}
		}
	}
	return best
}
