package handoff_test

import (
	"context"
	"slices"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/node/internal/handoff"
	"github.com/p2pcache/p2pcache/node/internal/message"
	"github.com/p2pcache/p2pcache/node/internal/peerstest"
	"github.com/p2pcache/p2pcache/transport"
)

// unpack implements peerstest.Peer.Unpack.
func unpack(r *transport.Request) (sets []transport.Request) {
	if message.KindOf(r) != message.KindHandoffBatch {
		return nil
	}
	handoff.ServeBatch(context.Background(), message.Payload(r), time.Second, func(_ context.Context, m *message.Handoff) transport.Code {
		sets = append(sets, transport.Request{
			Op: transport.Set, Key: m.Key, Value: m.Data, Version: m.Version, TTL: m.TTL, Life: m.Life,
			Change: &transport.Change{CAS: m.Ring},
		})
		return transport.OK
	})
	return sets
}

func TestAHandoffTakesFewRoundTrips(t *testing.T) {
	const roundTrip = 100 * time.Millisecond
	keys := peerstest.KeysOf("ab", "b", 3000)
	for name, handOff := range map[string]func(m *member){
		"a join": func(m *member) {
			m.loads(keys...)
			m.sees("ab")
		},
		"a join, with stale entries": func(m *member) {
			m.loadsWith(-time.Second, keys...)
			m.sees("ab")
		},
		"a leave": func(m *member) {
			m.sees("ab")
			m.loads(keys...)
			if err := m.leaves(10 * roundTrip); err != nil {
				m.t.Error(err)
			}
		},
		"hints": func(m *member) {
			m.static = true
			m.loads(keys...)
			m.hides(true)
			m.sees("ab")
			m.hides(false)
			pass(time.Second)
		},
		"a refill": func(m *member) {
			m.rebalancer.Store.Replicas = 2
			m.sees("ab")
			m.loads(keys...)
			m.Refill(&m.rebalancer, "b")
			pass(time.Second)
		},
		"a snapshot": func(m *member) {
			m.static = true
			m.sees("ab")
			m.loads(keys...)
			go m.Distribute(m.t.Context(), &m.rebalancer, handoff.Source{Keys: slices.Values(keys)})
		},
	} {
		t.Run(name, func(t *testing.T) {
			asMember(t, func(t *testing.T, m *member) {
				m.peers['b'].Answers(transport.Response{}, roundTrip)
				handOff(m)
				pass(5 * roundTrip)
				if got := len(m.peers['b'].Keys()); got != len(keys) {
					t.Errorf("b has got %d of %d keys", got, len(keys))
				}
			})
		})
	}
}

// It is not sent, and does not count as lost.
func TestEntryRemovedFromPendingBatchIsSkipped(t *testing.T) {
	asMember(t, func(t *testing.T, m *member) {
		m.rebalancer.Store.HasOrigin = false
		m.sees("ab")
		keys := peerstest.KeysOf("ab", "a", 3)
		m.loads(keys...)
		m.peers['b'].Answers(refusal, 0)
		time.AfterFunc(moment+time.Millisecond, func() {
			m.rebalancer.Store.Raw.Remove(keys[0])
			m.peers['b'].Requests()
			m.peers['b'].Answers(transport.Response{}, 0)
		})
		if err, p := m.leaves(time.Minute), m.Progress(); err != nil || p.Given != 2 || p.Refused != 0 {
			t.Errorf("error %v, progress %+v", err, p)
		}
		m.hasSent('b', keys[1:]...)
	})
}
