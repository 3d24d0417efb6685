package propagation_test

import (
	"testing"

	"github.com/p2pcache/p2pcache/node/internal/message"
	"github.com/p2pcache/p2pcache/node/internal/tenure"
)

func TestMissedWriteDropsALoadedValueOfAnyVersion(t *testing.T) {
	asMember(t, 1, func(t *testing.T, m *member) {
		missed := []tenure.Write{{Key: "k", Version: m.clock.NowWrite()}, {Key: "p", Version: m.clock.NowWrite(), Prefix: true}}
		for _, key := range []string{"k", "p1", "other"} {
			m.loads(key)
		}
		m.Learn(t.Context(), missed)
		if m.holds("k") || m.holds("p1") || !m.holds("other") || m.Entries.MissedWrite.Time().IsZero() {
			t.Errorf("held: %v, %v, %v, want only the last; learned at %v", m.holds("k"), m.holds("p1"), m.holds("other"), m.Entries.MissedWrite.Time())
		}
	})
}

// A paused member may get an invalidation whose sender no longer waits for the reply, and so does
// not repeat it with a higher version.
func TestMissedPrefixDropsValuesLoadedBeforeItFirstArrived(t *testing.T) {
	asMember(t, 1, func(t *testing.T, m *member) {
		removal := message.Propagation{Action: message.RemovePrefix, Key: "p"}
		removal.Version = m.clock.NowWrite()
		m.loads("p1")
		m.loads("other")
		ack := m.Serve(t.Context(), removal)
		if ack.Err != nil {
			t.Fatal(ack.Err)
		}
		m.loads("p2")
		m.Learn(t.Context(), []tenure.Write{{Key: "p", Version: removal.Version, Prefix: true}})
		if m.holds("p1") {
			t.Error("the value from before the invalidation is kept")
		}
		if !m.holds("p2") || !m.holds("other") {
			t.Errorf("held: %v, %v, want both the later value and the other key", m.holds("p2"), m.holds("other"))
		}
	})
}
