package caller

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

const (
	mixCallers = 9
	// mixKeys is the number of keys that are in use at a time.
	mixKeys = 3
	// generationCalls is the number of calls after which new keys replace them. Short histories
	// keep the check fast, and a violation hides few others.
	generationCalls = 150
	// CycleCalls is the number of calls after which Mix has used both of its lists of commands.
	CycleCalls = 4 * generationCalls
	// mixPause is the longest pause of a caller between two calls.
	mixPause = 8 * time.Millisecond
)

// mix has each command as often as its share. Removals of many keys are rare, so that keys mostly
// exist.
var mix = slices.Concat(
	slices.Repeat([]command{incr, touch}, 10),
	slices.Repeat([]command{gets, httpGet, set, httpPut, cas}, 6),
	slices.Repeat([]command{get, add, decr, gat, gats}, 3),
	slices.Repeat([]command{replace, deleteKey, httpDelete}, 2),
	[]command{metaAdd, httpAdd, appendTo, prependTo, touchPast, metaDelete, httpPrefix, httpPurge, flushAll},
)

// reads are the ways to send a Get.
var reads = []command{get, gets, httpGet}

// mostlyReads has eleven Gets for each write. An owner lends a copy only to a member that reads the
// key more often than it is written, which no member does with mix.
var mostlyReads = slices.Concat(
	slices.Repeat(reads, 300), slices.Repeat([]command{set, httpPut}, 10), mix,
)

// Mix sends random commands from concurrent callers to the same few keys, until ctx ends and all
// calls have ended. A caller whose server is down connects again as soon as it can.
func Mix(ctx context.Context, cfg Config) {
	var calls atomic.Int64
	var callers sync.WaitGroup
	for _, c := range newCallers(cfg, mixCallers) {
		callers.Go(func() {
			defer c.close()
			for ; ctx.Err() == nil; c.pause(ctx, mixPause) {
				c.balance()
				c.send(c.choose(calls.Add(1)))
			}
		})
	}
	callers.Wait()
}

// choose returns the n-th call of all callers. In the second half of each cycle, they mostly read
// one key. The halves do not run side by side, because the purges of mix would leave no copy alive.
func (c *caller) choose(n int64) (cmd command, key string) {
	if n%CycleCalls < CycleCalls/2 {
		cmd, key = c.pick(mix), fmt.Sprintf("k%d-%d", n/generationCalls, c.random.IntN(mixKeys))
	} else {
		cmd, key = c.pick(mostlyReads), fmt.Sprintf("read%d", n/CycleCalls)
	}
	if _, ok := c.read[key]; !ok && cmd.compares() {
		cmd = gets
	}
	return cmd, key
}
