package load

import (
	"context"
	"fmt"
	"math/rand/v2"
	"net/http"
	"strings"
	"sync"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/p2pcache/p2pcache/scripts/chaos/internal/oracle"
	"github.com/p2pcache/p2pcache/scripts/chaos/internal/timeline"
)

const (
	// writers is the number of goroutines that write. Each has keys of its own, so the order in
	// which a key is written is known.
	writers = 4
	// writeTimeout is the timeout of a write.
	writeTimeout = 10 * time.Second
	// unconfirmedPause is how long a key is not written after a write that was not confirmed. The
	// cluster may still carry it out.
	unconfirmedPause = 12 * time.Second
	// fillers is how many keys Warm and Fill request at a time.
	fillers = 32
)

// write changes keys until ctx ends. Writer w has every key whose number is w modulo writers.
func (l *Load) write(ctx context.Context, w int) {
	random := rand.New(rand.NewPCG(l.cfg.Seed, uint64(2+w)))
	pausedUntil := map[int]time.Time{}
	tick := time.NewTicker(time.Second * writers / time.Duration(l.cfg.Writes))
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
		}
		key := l.cfg.Counted + random.IntN(l.cfg.Written)/writers*writers + w
		to, ok := l.pick(random)
		set := random.IntN(2) == 0 || l.cfg.NoOrigin
		if key >= l.cfg.Counted+l.cfg.Written || !ok || time.Now().Before(pausedUntil[key]) {
			continue
		}
		if !l.change(to, key, set) {
			pausedUntil[key] = time.Now().Add(unconfirmedPause)
		}
	}
}

// SetAtRate sets some keys in turn, rate times a second, until ctx ends and all writes have ended.
// It does not wait for earlier replies, or a stall would count as a single slow write. The timeline
// records the writes in place of Gets. Nobody may read the keys, because their writes may overlap.
func (l *Load) SetAtRate(ctx context.Context, rate int, keys []int) {
	random := rand.New(rand.NewPCG(l.cfg.Seed, 0))
	var writes sync.WaitGroup
	defer writes.Wait()
	sent := 0
	atRate(ctx, rate, func() {
		key := keys[sent%len(keys)]
		sent++
		if to, ok := l.pick(random); ok {
			writes.Go(func() { l.recordSet(to, key) })
		}
	})
}

func (l *Load) recordSet(to Target, key int) {
	began, outcome := time.Now(), timeline.Failed
	if l.change(to, key, true) {
		outcome = timeline.Served
	}
	l.cfg.Timeline.AddGet(began, outcome)
}

// change is like tryChange, but counts and prints a refusal. It reports whether there was no error.
func (l *Load) change(to Target, key int, set bool) bool {
	err := l.tryChange(to, key, set)
	if err != nil && to.Alive.Err() == nil {
		l.refused.Add(1)
		if !IsNoQuorum(err) { // a minority refuses so many that no other failure would be printed
			l.cfg.Timeline.Complain("%s: %v", to.Name, err)
		}
	}
	return err == nil
}

// IsNoQuorum reports whether a node has refused a request for lack of a quorum.
func IsNoQuorum(err error) bool { return err != nil && strings.Contains(err.Error(), "no quorum") }

// tryChange gives a key a new value at the origin, and then sets or removes it in the cluster. It
// returns nil if the cluster has confirmed that. From then on no Get may return the old value.
func (l *Load) tryChange(to Target, key int, set bool) error {
	ctx, cancel := context.WithTimeout(to.Alive, writeTimeout)
	defer cancel()
	version := l.cfg.Oracle.Write(key)
	method, body := http.MethodDelete, []byte(nil)
	if set {
		method, body = http.MethodPut, l.cfg.Oracle.Value(key, version)
	}
	if _, err := l.do(ctx, method, to, key, body); err != nil {
		return fmt.Errorf("%s of key %s: %w", method, oracle.Key(key), err)
	}
	l.cfg.Oracle.Confirm(key, version)
	return nil
}

// Versions returns the newest version of each key. It changes when a write of the key begins.
func (l *Load) Versions() []uint64 {
	versions := make([]uint64, l.cfg.Oracle.Keys())
	for key := range versions {
		versions[key] = l.cfg.Oracle.Newest(key)
	}
	return versions
}

// Refused returns the number of writes and commands that a node which was alive did not confirm.
func (l *Load) Refused() int64 { return l.refused.Load() }

// Warm requests each counted key once, from all nodes in turn. These Gets are not recorded. It
// returns an error if one of them fails.
func (l *Load) Warm(ctx context.Context) error {
	return l.forEach(ctx, l.cfg.Counted, func(ctx context.Context, t Target, key int) error {
		_, err := l.get(ctx, t, key)
		return err
	})
}

// Fill sets all keys of a group that has no origin.
func (l *Load) Fill(ctx context.Context) error {
	return l.forEach(ctx, l.cfg.Oracle.Keys(), func(ctx context.Context, t Target, key int) error {
		_, err := l.do(ctx, http.MethodPut, t, key, l.cfg.Oracle.Value(key, l.cfg.Oracle.Newest(key)))
		return err
	})
}

// forEach calls do for the first keys until it fails.
func (l *Load) forEach(ctx context.Context, keys int, do func(context.Context, Target, int) error) error {
	targets := l.cfg.Targets()
	calls, ctx := errgroup.WithContext(ctx)
	calls.SetLimit(fillers)
	for key := 0; key < keys && ctx.Err() == nil; key++ {
		calls.Go(func() error {
			if err := do(ctx, targets[key%len(targets)], key); err != nil {
				return fmt.Errorf("key %s: %w", oracle.Key(key), err)
			}
			return nil
		})
	}
	return calls.Wait()
}
