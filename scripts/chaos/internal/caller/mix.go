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

// Mix sends random commands from concurrent callers to the same few keys, until ctx ends and all
// calls have ended. A caller whose server is down connects again as soon as it can.
func Mix(ctx context.Context, cfg Config) {
	var calls atomic.Int64
	var callers sync.WaitGroup
	for _, c := range newCallers(cfg, mixCallers) {
		callers.Go(func() {
			defer c.close()
			for ; ctx.Err() == nil; c.pause(ctx, mixPause) {
				cmd, key := c.pick(mix), fmt.Sprintf("k%d-%d", calls.Add(1)/generationCalls, c.random.IntN(mixKeys))
				if _, ok := c.read[key]; !ok && (cmd == cas || cmd == metaDelete) {
					cmd = gets
				}
				c.send(cmd, key)
			}
		})
	}
	callers.Wait()
}
