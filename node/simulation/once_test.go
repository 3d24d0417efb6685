package simulation_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/internal/task"
)

// In any fault, no write takes effect twice, and none that was refused takes effect. Unless all
// replicas are lost, no acknowledged one is lost either. To see that, each write adds a token of
// its own to a value. So an Add is like a lock, and an Append like an increment.

var tokenKeys = []string{"tokens/0", "tokens/1", "tokens/2"}

// tokens are the writes of one key.
type tokens struct {
	mu    sync.Mutex
	calls map[string]*operation // guarded by mu; by their tokens
	acked map[string]*state     // guarded by mu; those that succeeded, and were not lost
}

// appendInTrouble has callers add tokens to keys while random things go wrong.
func (s *simulation) appendInTrouble(random *rand.Rand) {
	s.plan = plan{members: 4, least: 2 * time.Second, most: 6 * time.Second}
	ctx, cancel := context.WithTimeout(s.t.Context(), 30*time.Second)
	defer cancel()
	stop := s.useTokens(random)
	var remakes sync.WaitGroup
	if own := fork(random); own.IntN(2) == 0 {
		remakes.Go(func() { s.remakeShared(ctx, own) })
	}
	s.disturb(ctx, random)
	s.calm()
	remakes.Wait()
	stop()
	s.agree(2 * time.Minute)
}

// useTokens has callers add tokens to keys of the shared groups, until stop is called.
func (s *simulation) useTokens(random *rand.Rand) (stop func()) {
	ctx, cancel := context.WithCancel(s.t.Context())
	var all sync.WaitGroup
	for _, g := range s.shared {
		for _, key := range tokenKeys {
			k := &tokens{calls: make(map[string]*operation), acked: make(map[string]*state)}
			callers := []caller{{s: s, g: g, random: fork(random)}, {s: s, g: g, random: fork(random)}}
			all.Go(func() {
				task.Each(len(callers), func(i int) { callers[i].addTokens(ctx, key, k) })
				if err := checkOnce(k.calls); err != nil {
					s.broken("%s %q: %v", g.name, key, err)
				}
			})
		}
	}
	return func() {
		cancel()
		all.Wait()
	}
}

// checkKept checks that a write has found the tokens of the writes that were acknowledged before.
func (c *caller) checkKept(key string, k *tokens, o *operation) {
	if c.g.full || (o.err != nil && !errors.Is(o.err, node.ErrNotFound)) || c.at.ending.Load() {
		return
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	found, get := strings.Fields(o.got.data), call{at: c.at, began: o.began, ended: o.ended}
	for token, w := range k.acked {
		if w.acked >= o.began || slices.Contains(found, token) {
			continue
		}
		if c.s.whyUnknown(w, get, false) == none && c.s.whyLostAll(subject{c.g.name, key, least(c.g.variants, replicasOf)}, w.told) == none {
			c.s.broken("%s %q: an acknowledged write is lost\n  %v\n  %v\n%s", c.g.name, key, k.calls[token], o, c.s.holders(c.g.name, key))
		}
		delete(k.acked, token)
	}
	if o.err == nil {
		k.acked[strings.TrimSpace(string(o.update.Data))] = &state{by: c.at, told: o.began, acked: o.ended}
	}
}

// remakeShared has members close groups during calls, and make them again, until ctx ends.
func (s *simulation) remakeShared(ctx context.Context, random *rand.Rand) {
	for ctx.Err() == nil {
		time.Sleep(time.Duration(random.IntN(8000)) * time.Millisecond)
		healthy := s.healthy()
		m, g := healthy[random.IntN(len(healthy))], s.shared[random.IntN(sharedGroups)]
		s.dropShared(m, g)
		time.Sleep(time.Duration(random.IntN(2000)) * time.Millisecond)
		s.makeShared(m, g)
	}
}

// addTokens adds tokens to a key until ctx ends. If the key is missing, it adds the key.
func (c *caller) addTokens(ctx context.Context, key string, k *tokens) {
	op := node.Add
	for ctx.Err() == nil {
		time.Sleep(time.Duration(c.random.IntN(800)) * time.Millisecond)
		if !c.chooseAny() {
			continue
		}
		if c.patience = patience; c.random.IntN(5) == 0 {
			c.patience = time.Duration(1+c.random.IntN(500)) * time.Millisecond
		}
		o := c.addToken(key, op)
		k.mu.Lock()
		k.calls[strings.TrimSpace(string(o.update.Data))] = o
		k.mu.Unlock()
		c.checkKept(key, k, o)
		if op = []node.UpdateOp{node.Append, node.Prepend}[c.random.IntN(2)]; errors.Is(o.err, node.ErrNotFound) {
			op = node.Add
		}
	}
}

func (c *caller) addToken(key string, op node.UpdateOp) *operation {
	ctx, cancel := c.s.callContext(&c.patience, 5)
	defer cancel()
	n := c.g.counter.Add(1)
	u := node.Update{Op: op, Data: fmt.Appendf(nil, "%d ", n)}
	o := &operation{what: describe(u), at: c.at.name, effect: updates, update: u, first: n, began: c.s.now()}
	item, err := c.made.Update(ctx, key, u)
	o.ended, o.err, o.got = c.s.now(), err, content{found: err == nil || item.CAS != 0, data: string(item.Data)}
	return o
}

// checkOnce returns an error if the answers show that a write took effect twice, or although it was
// refused, or not although it succeeded. calls has the writes of one key by their tokens.
func checkOnce(calls map[string]*operation) error {
	var first *operation
	var wrong error
	for own, o := range calls {
		if err := wrongTokens(o, own, calls); err != nil && (first == nil || o.first < first.first) {
			first, wrong = o, err
		}
	}
	return wrong
}

// wrongTokens says what is wrong with the value that a write has returned. own is its token.
func wrongTokens(o *operation, own string, calls map[string]*operation) error {
	seen := make(map[string]bool)
	for token := range strings.FieldsSeq(o.got.data) {
		switch by := calls[token]; {
		case by == nil:
			return fmt.Errorf("nobody wrote %q\n  %v", token, o)
		case seen[token]:
			return fmt.Errorf("a write took effect twice\n  %v\n  %v", by, o)
		case !by.writes():
			return fmt.Errorf("a write took effect although it was refused\n  %v\n  %v", by, o)
		}
		seen[token] = true
	}
	if o.got.found && !seen[own] {
		return fmt.Errorf("a write succeeded and had no effect\n  %v", o)
	}
	return nil
}
