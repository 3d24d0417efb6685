package caller

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/p2pcache/p2pcache/scripts/chaos/internal/history"
)

// Only the holder of a lock releases it, and only once. Every way to release is then safe, if it
// takes effect exactly once before it returns. A purge would also release the locks of others, so
// it is used only in rounds that have a single lock.

const (
	contenders = 3 // for each lock
	bystanders = 3 // for each lock; they touch it or read it
	perLock    = contenders + bystanders
	manyLocks  = 3 // in every second round

	// roundTime is how long contenders try to take the locks of a round.
	roundTime = 400 * time.Millisecond
	// lockPause is the longest pause between two attempts or touches.
	lockPause = 10 * time.Millisecond
	// readPause is the longest pause between two Gets. It is so short that each member reads a lock
	// more often than it is written, and so gets copies of it.
	readPause = time.Millisecond
)

var (
	takes    = []command{add, metaAdd, httpAdd}
	releases = []command{
		httpPurge, flushAll, httpDelete, httpPrefix, deleteKey, metaDelete, touchPast,
		binaryFlush, binaryDelete, quietDelete, binaryCASDelete,
	}
)

// Locks takes and releases locks in all ways, while other callers touch or read them.
type Locks struct {
	callers []*caller
	rounds  int

	mu      sync.Mutex // guards figures
	figures LockFigures
}

// LockFigures say what has happened to the locks.
type LockFigures struct {
	Taken      int
	TwoHolders int            // how often a lock was taken that another caller held
	Stuck      int            // locks that could not be taken after their release
	Releases   map[string]int // by command, of all that the servers understand
}

// lock is a key that is used in one round.
type lock struct {
	key     string
	alone   bool         // the round has no other lock
	read    bool         // bystanders read it, instead of touching it
	holders atomic.Int32 // callers that have taken it, and have not begun to release it
	failed  atomic.Bool  // a call had an unknown outcome
}

// NewLocks returns a workload that sends nothing yet.
func NewLocks(cfg Config) *Locks {
	l := &Locks{callers: newCallers(cfg, manyLocks*perLock)}
	l.figures.Releases = map[string]int{}
	for _, cmd := range releases {
		if l.callers[0].canSend(cmd) {
			l.figures.Releases[cmd.name] = 0
		}
	}
	return l
}

// Close closes the connections. No round may run.
func (l *Locks) Close() {
	for _, c := range l.callers {
		c.close()
	}
}

// Figures returns the figures so far.
func (l *Locks) Figures() LockFigures {
	l.mu.Lock()
	defer l.mu.Unlock()
	figures := l.figures
	figures.Releases = maps.Clone(figures.Releases)
	return figures
}

func (l *Locks) count(figure *int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	*figure++
}

// Round lets callers contend for new locks for a moment. Rounds must not overlap.
func (l *Locks) Round(ctx context.Context) {
	l.rounds++
	locks := make([]lock, []int{manyLocks, 1}[l.rounds%2])
	var running sync.WaitGroup
	for i := range locks {
		k := &locks[i]
		k.key, k.alone = fmt.Sprintf("lock%d-%d", l.rounds, i), len(locks) == 1
		k.read = l.rounds%4 >= 2 // so it occurs with each number of locks
		running.Go(func() { l.use(ctx, k, l.callers[i*perLock:][:perLock]) })
	}
	running.Wait()
	if locks[0].alone && locks[0].failed.Load() { // a late purge would release the next locks
		select {
		case <-time.After(history.LateEffect):
		case <-ctx.Done():
		}
	}
}

// use lets callers contend for a lock, and others touch or read it. In the end, it must be free.
func (l *Locks) use(ctx context.Context, k *lock, callers []*caller) {
	round, endRound := context.WithTimeout(ctx, roundTime)
	defer endRound()
	contest, endContest := context.WithCancel(ctx)
	var contending, standingBy sync.WaitGroup
	for _, c := range callers[:contenders] {
		contending.Go(func() {
			for ; round.Err() == nil && !k.failed.Load(); c.pause(round, lockPause) {
				if k.send(c, c.pick(takes)) == history.OK {
					l.hold(ctx, k, c)
				}
			}
		})
	}
	for _, c := range callers[contenders:] {
		standingBy.Go(func() { k.standBy(contest, c) })
	}
	contending.Wait()
	endContest()
	standingBy.Wait()
	if !k.failed.Load() && k.send(callers[0], add) == history.NotStored {
		l.count(&l.figures.Stuck)
	}
}

// standBy touches or reads the lock until ctx ends.
func (k *lock) standBy(ctx context.Context, c *caller) {
	commands, pause := []command{touch}, lockPause
	if k.read {
		commands, pause = reads, readPause
	}
	for ; ctx.Err() == nil; c.pause(ctx, pause) {
		c.send(c.pick(commands), k.key)
	}
}

// hold keeps a lock that the caller has just taken for a moment, and then releases it.
func (l *Locks) hold(ctx context.Context, k *lock, c *caller) {
	l.count(&l.figures.Taken)
	if k.holders.Add(1) > 1 {
		l.count(&l.figures.TwoHolders)
	}
	if k.read {
		// A miss can take so long that all copies are gone by then. A new value shows old ones.
		c.pause(ctx, lockPause)
		k.send(c, replace)
	}
	// With replicas, gets may be old until the previous holder's release has returned. gats is not.
	outcome := k.send(c, gats)
	c.pause(ctx, lockPause) // gats has revoked the copies, and the release should meet new ones
	k.holders.Add(-1)
	if outcome == history.OK {
		k.send(c, l.nextRelease(k, c))
	}
}

// nextRelease returns the way to release that is safe and has been used least.
func (l *Locks) nextRelease(k *lock, c *caller) command {
	safe := slices.DeleteFunc(slices.Clone(releases), func(cmd command) bool {
		return !c.canSend(cmd) || cmd.removesAll() && !k.alone
	})
	l.mu.Lock()
	defer l.mu.Unlock()
	used := l.figures.Releases
	cmd := slices.MinFunc(safe, func(a, b command) int { return used[a.name] - used[b.name] })
	used[cmd.name]++
	return cmd
}

func (k *lock) send(c *caller, cmd command) history.Outcome {
	outcome := c.send(cmd, k.key).Outcome
	if outcome == history.Unknown {
		k.failed.Store(true)
	}
	return outcome
}
