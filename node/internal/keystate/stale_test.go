package keystate_test

import (
	"context"
	"sync"
	"testing"
	"testing/synctest"

	"github.com/p2pcache/p2pcache/lru"
	"github.com/p2pcache/p2pcache/node/internal/keystate"
)

// lookup is a keystate.StaleValues that calls a function.
type lookup func() (keystate.Answer, bool)

func (l lookup) StaleValue(string, uint64) (keystate.Answer, bool) { return l() }

func TestLoadFinishingDuringStaleLookupWins(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := newGroup(t)
		defer g.stop()
		began := g.Now()
		mayEnd := make(chan struct{})
		load := func(context.Context) keystate.Outcome {
			<-mayEnd
			return keystate.Outcome{
				Answer: keystate.Answer{Data: []byte("new"), From: keystate.FromOrigin, Began: began},
				Keep:   &lru.Entry{Value: []byte("new")},
			}
		}
		endLoad := sync.OnceFunc(func() { close(mayEnd) })
		readStore := func() (keystate.Answer, bool) {
			endLoad()
			synctest.Wait()
			e, ok := g.store.Peek(key)
			return keystate.Answer{Data: e.Value, Version: e.Version, From: keystate.FromLocal}, ok
		}
		c := keystate.Caller{Loads: &g.Loads, StaleValues: lookup(readStore)}
		a, err := c.Do(t.Context(), hash, key, load)
		if err != nil || a.From != keystate.FromOrigin || a.Began != began {
			t.Errorf("got a value from %v that began at %d, %v; want the origin's, and %d", a.From, a.Began, err, began)
		}
	})
}
