package propagation_test

import (
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/membership"
	"github.com/p2pcache/p2pcache/node/internal/handoff"
	"github.com/p2pcache/p2pcache/node/internal/message"
	"github.com/p2pcache/p2pcache/node/internal/peerstest"
	"github.com/p2pcache/p2pcache/node/internal/tenure"
	"github.com/p2pcache/p2pcache/transport"
)

func TestForwardedWriteIsForwardedAgainOnlyOnce(t *testing.T) {
	asMember(t, 2, func(t *testing.T, m *member) {
		m.hearsOfStrays('c')
		r := m.remove(peerstest.KeyOf(everyone, "ba"))
		r.FromOwner = false
		m.serves(r)
		m.serves(r)
		m.hasSent("c:remove")
	})
}

func TestForwardHappensEvenIfJournalCameFirst(t *testing.T) {
	asMember(t, 2, func(t *testing.T, m *member) {
		m.hearsOfStrays('c')
		r := m.remove(peerstest.KeyOf(everyone, "ba"))
		m.Learn(t.Context(), []tenure.Write{{Key: r.Key, Version: r.Version}})
		m.serves(r)
		m.hasSent("c:remove")
	})
}

// The value is addressed to a former holder.
func TestServeKeepsValueOnlyOnCurrentHolder(t *testing.T) {
	asMember(t, 1, func(t *testing.T, m *member) {
		for _, owner := range []string{"a", "b"} {
			key := peerstest.KeyOf(everyone, owner)
			m.loads(key)
			r := m.set(key)
			r.IfHolder = true
			if m.serves(r); m.holds(key) != (owner == "a") {
				t.Errorf("a key of %s is held: %v", owner, m.holds(key))
			}
		}
	})
}

func TestServeOnALeavingMemberTakesInvalidationsButNoValues(t *testing.T) {
	asMember(t, 2, func(t *testing.T, m *member) {
		key := peerstest.KeyOf(everyone, "ba")
		m.loads(key)
		m.Handoff.StopAccepting()
		if resp := m.Serve(t.Context(), m.set(key)).Encode(); resp.Code != transport.Unavailable {
			t.Errorf("the reply to a Set is %v", resp.Code)
		}
		if m.serves(m.remove(key)); m.holds(key) {
			t.Error("the key is still held")
		}
	})
}

func TestHandoffValueAgesWhileItWaits(t *testing.T) {
	for _, ttl := range []time.Duration{time.Minute, time.Second / 2} {
		for _, hasLife := range []bool{false, true} {
			asMember(t, 1, func(t *testing.T, m *member) {
				m.Claim = m.Tenure.NewClaim(tenure.ClaimConfig{Name: "not open", JournalBytes: tenure.JournalBytes(0), Cache: m.Store.Cache})
				r, began := m.set(peerstest.KeyOf(everyone, "a")), time.Now()
				r.TTL = ttl
				if hasLife {
					r.Life = m.Store.Expiry.Send(m.Store.Expiry.NewLife(ttl, 0)).Life
				}
				m.ServeHandoff(t.Context(), &message.Handoff{Key: r.Key, Entry: r.Entry})
				waited := time.Since(began)
				if e, _ := m.Store.Cache.Peek(r.Key); waited < time.Second || e.TTL > max(ttl-waited, 0)+time.Millisecond {
					t.Errorf("%v of %v are left after %v", e.TTL, ttl, waited)
				}
			})
		}
	}
}

// An unreached member pushes its journal, and then hands off to the holders that it knows.
func TestHandoffFromUnreachedMemberReachesAllHolders(t *testing.T) {
	for name, c := range map[string]struct {
		unreached, journaled bool
		want                 string
	}{
		"after its journal":   {unreached: true, journaled: true, want: "b:set c:set"},
		"without a journal":   {unreached: true},
		"nobody is unreached": {journaled: true},
	} {
		t.Run(name, func(t *testing.T) {
			asMember(t, 3, func(t *testing.T, m *member) {
				if c.unreached {
					m.peers['e'].Reach = membership.Unreached
					m.peers['e'].Draining = true
					m.sees(everyone)
				}
				m.Handoff.Add(m.Rebalancer)
				m.Handoff.Start(handoff.Config{Context: t.Context(), Tasks: m.Tasks, Tenure: m.Tenure})
				w := m.set(peerstest.KeyOf(everyone, "bac"))
				if c.journaled {
					m.Learn(t.Context(), []tenure.Write{{Key: w.Key, Version: w.Version}})
				}
				// The second handoff is that of another holder, and must not be passed on again.
				for _, want := range []string{c.want, ""} {
					if ack := m.ServeHandoff(t.Context(), &message.Handoff{Key: w.Key, Entry: w.Entry}); ack.Err != nil {
						t.Fatal(ack.Err)
					}
					pass(settled)
					m.hasSent(want)
				}
			})
		})
	}
}

func TestHandoffByAnotherRingReachesAllHolders(t *testing.T) {
	const all = "b:set c:set"
	another := func(own uint64) uint64 { return own + 1 }
	for name, c := range map[string]struct {
		ring          func(own uint64) uint64
		afterChange   bool
		first, second string // what is sent after each of two handoffs of a value
	}{
		"the rings keep differing":  {ring: another, first: all},
		"the ring has just changed": {ring: another, afterChange: true, first: all, second: all},
		"the same ring":             {ring: func(own uint64) uint64 { return own }, afterChange: true},
		"the sender stays a holder": {ring: func(uint64) uint64 { return 0 }, afterChange: true},
	} {
		t.Run(name, func(t *testing.T) {
			asMember(t, 3, func(t *testing.T, m *member) {
				m.Handoff.Add(m.Rebalancer)
				m.Handoff.Start(handoff.Config{Context: t.Context(), Tasks: m.Tasks, Tenure: m.Tenure})
				w := m.set(peerstest.KeyOf(everyone, "bac"))
				ring := c.ring(m.Peers.View().Ring.Fingerprint())
				for _, want := range []string{c.first, c.second} {
					if c.afterChange {
						m.RingChanged.Note()
					}
					if ack := m.ServeHandoff(t.Context(), &message.Handoff{Key: w.Key, Entry: w.Entry, Ring: ring}); ack.Err != nil {
						t.Fatal(ack.Err)
					}
					pass(settled)
					m.hasSent(want)
				}
			})
		})
	}
}
