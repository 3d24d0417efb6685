package propagation_test

import (
	"testing"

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
