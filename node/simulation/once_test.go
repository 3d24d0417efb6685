package simulation_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"time"

	"github.com/p2pcache/p2pcache/node"
)

// Crashes, pauses and partitions may lose writes, so the calls need not be linearizable then. But
// no write takes effect twice, and none that was refused takes effect. To see that, each write adds
// a token of its own to a value.

// tokens are the writes of one key.
type tokens struct {
	mu    sync.Mutex
	calls map[string]*operation // guarded by mu; by their tokens
}

// appendInTrouble has callers add tokens to keys while random things go wrong.
func (s *simulation) appendInTrouble(random *rand.Rand) {
	s.plan = plan{members: 4, least: 2 * time.Second, most: 6 * time.Second}
	ctx, cancel := context.WithTimeout(s.t.Context(), 30*time.Second)
	defer cancel()
	var all sync.WaitGroup
	var judges []func()
	for _, g := range s.shared {
		for _, key := range []string{"tokens/0", "tokens/1"} {
			k := &tokens{calls: make(map[string]*operation)}
			for range 2 {
				c := caller{s: s, g: g, random: fork(random)}
				all.Go(func() { c.addTokens(ctx, key, k) })
			}
			judges = append(judges, func() {
				if err := checkOnce(k.calls); err != nil {
					s.broken("%s %q, seed %d: %v", g.name, key, s.seed, err)
				}
			})
		}
	}
	own := fork(random)
	all.Go(func() { s.remakeShared(ctx, own) })
	s.disturb(ctx, random)
	s.calm()
	all.Wait()
	for _, judge := range judges {
		judge()
	}
	calm := s.now()
	s.agree(2 * time.Minute)
	s.healed = s.now() - calm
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
