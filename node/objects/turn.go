package objects

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/internal/task"
)

const (
	// turnPause is how often a delivery looks whether it is its turn.
	turnPause = 50 * time.Millisecond

	// turnLease is for how long a member keeps turnKey without a new chunk. It may have crashed.
	// After that time, a delivery of unknown size holds up no others on its node either.
	turnLease = 10 * time.Second
)

// turns orders the deliveries of a node. A full store protects only the last third of its size that
// was written, so deliveries that together write more would evict each other.
type turns struct {
	mu    sync.Mutex // guards following
	queue []*turn    // the oldest first
	guess int64      // the largest of the recent sizes that were not announced; 0 before the first
}

// turn is the place of one delivery.
type turn struct {
	group *Group
	begun bool   // it has stored a chunk, which a further wait would expose to eviction
	cas   uint64 // of turnKey; 0 unless it holds that

	// The lock of turns guards these.
	expected int64     // its size; negative if that is not known
	read     int64     // how many bytes it has; 0 until it is in the queue
	claimed  time.Time // when it last had a chunk to store
}

// await is called before each chunk is stored, and waits before the first. Each node has its share
// of the protected memory. A delivery that needs more also waits for those like it on other
// members.
func (t *turn) await(ctx context.Context, read, expected int64) error {
	g := t.group
	members := int64(max(1, len(g.node.Members())))
	share := g.room() / 3 * 2 / members
	for {
		claim, fits := t.claim(read, expected, share)
		if (fits || t.begun) && claim > share && members > 1 {
			fits = t.holdKey(ctx)
		}
		if t.begun = t.begun || fits; t.begun {
			return nil
		}
		node.Progress(ctx) // the deliveries before it end if they are silent
		if !task.Sleep(ctx, turnPause) {
			return ctx.Err()
		}
	}
}

// claim queues a turn, and returns how many bytes it may write, and whether these fit into a share
// with those of all older turns. Those of the oldest always do.
func (t *turn) claim(read, expected, share int64) (bytes int64, fits bool) {
	all := &t.group.turns
	all.mu.Lock()
	defer all.mu.Unlock()
	if t.read == 0 {
		all.queue = append(all.queue, t)
	}
	t.read, t.expected, t.claimed = read, expected, time.Now()
	sum, isFirst := int64(0), true
	for _, queued := range all.queue[:slices.Index(all.queue, t)+1] {
		switch bytes = queued.expected; {
		case bytes >= 0:
		case time.Since(queued.claimed) > turnLease: // it trickles, and may never need more
			continue
		default:
			bytes = max(queued.read, cmp.Or(all.guess, share+1))
		}
		sum, isFirst = sum+bytes, sum == 0
	}
	return bytes, sum <= share || isFirst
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
	if t.read == 0 {
		return
	}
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
