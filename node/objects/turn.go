package objects

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/p2pcache/p2pcache/node"
)

const (
	// turnPause is how often a delivery looks whether it is its turn.
	turnPause = 50 * time.Millisecond

	// turnLease is for how long a member keeps turnKey without a new chunk. It may have crashed.
	turnLease = 10 * time.Second
)

// turns orders the deliveries of a node. A full store protects only the last third of its size that
// was written, so deliveries that together write more would evict each other.
type turns struct {
	mu    sync.Mutex // guards following, and the read of each turn
	queue []*turn    // the oldest first
	guess int64      // the largest of the recent sizes that were not announced; 0 before the first
}

// turn is the place of one delivery.
type turn struct {
	group    *Group
	expected int64  // its size; negative if that is not known
	read     int64  // how many bytes it has; 0 until it is in the queue
	begun    bool   // it has stored a chunk, which a further wait would expose to eviction
	cas      uint64 // of turnKey; 0 unless it holds that
}

func (g *Group) newTurn(expected int64) *turn { return &turn{group: g, expected: expected} }

// await is called before each chunk is stored, and waits before the first. Each node has its share
// of the protected memory. A delivery that needs more also waits for those like it on other
// members.
func (t *turn) await(ctx context.Context, read int64) error {
	g := t.group
	members := int64(max(1, len(g.node.Members())))
	share := g.room() / 3 * 2 / members
	for {
		claim, fits := t.claim(read, share)
		if (fits || t.begun) && claim > share && members > 1 {
			fits = t.holdKey(ctx)
		}
		if t.begun = t.begun || fits; t.begun {
			return nil
		}
		node.Progress(ctx) // the deliveries before it end if they are silent
		select {
		case <-time.After(turnPause):
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// claim queues a turn, and returns how many bytes it may write, and whether these fit into a share
// with those of all older turns. Those of the oldest always do.
func (t *turn) claim(read, share int64) (bytes int64, fits bool) {
	all := &t.group.turns
	all.mu.Lock()
	defer all.mu.Unlock()
	if t.read == 0 {
		all.queue = append(all.queue, t)
	}
	t.read = read
	var sum int64
	for _, queued := range all.queue[:slices.Index(all.queue, t)+1] {
		if bytes = queued.expected; bytes < 0 {
			bytes = max(queued.read, cmp.Or(all.guess, share+1))
		}
		sum += bytes
	}
	return bytes, sum <= share || all.queue[0] == t
}

// holdKey takes or renews turnKey. It returns false if another member has it. After any other
// failure, the delivery goes on: at worst, it is repeated.
func (t *turn) holdKey(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, time.Second)
	defer cancel()
	u := node.Update{Op: node.Add, TTL: turnLease}
	if t.cas != 0 {
		u = node.Update{Op: node.Touch, TTL: turnLease, CAS: t.cas}
	}
	item, err := t.group.Parts().Update(ctx, turnKey, u)
	t.cas = item.CAS
	return !errors.Is(err, node.ErrExists)
}

// end lets the next deliveries go on.
func (t *turn) end(ctx context.Context) {
	if t.cas != 0 {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Second)
		defer cancel()
		_, _ = t.group.Parts().Update(ctx, turnKey, node.Update{Op: node.Delete, CAS: t.cas}) // or it expires
	}
	all := &t.group.turns
	all.mu.Lock()
	defer all.mu.Unlock()
	if t.begun && t.expected < 0 {
		all.guess = max(t.read, all.guess-all.guess/8)
	}
	all.queue = slices.DeleteFunc(all.queue, func(other *turn) bool { return other == t })
}
