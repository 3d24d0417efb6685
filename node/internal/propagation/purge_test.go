package propagation_test

import "testing"

func TestPurgeFirstHoldsBackWritesOnAllMembers(t *testing.T) {
	asMember(t, 1, func(t *testing.T, m *member) {
		m.loads("k")
		r, err := m.BeginRemoveAll(t.Context(), "", func(uint64) {})
		if err == nil {
			err = r.Wait(t.Context())
		}
		if err != nil || m.holds("k") || m.Store.KeyState.Holds.Covers("k") {
			t.Errorf("error %v; the key is held: %v, and its writes: %v", err, m.holds("k"), m.Store.KeyState.Holds.Covers("k"))
		}
		m.hasSent("b:hold b:purge c:hold c:purge d:hold d:purge e:hold e:purge")
	})
}
