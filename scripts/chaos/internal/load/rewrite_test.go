package load_test

import (
	"slices"
	"testing"

	"github.com/p2pcache/p2pcache/scripts/chaos/internal/load"
)

// The written keys are in turn set, removed, set and removed, and removed and set.
func TestAfterARewriteGetsMustFindTheLastConfirmedWrite(t *testing.T) {
	for _, c := range []struct {
		name          string
		stale, broken bool // during the writes
		emptied       bool // afterwards
		confirmed     int
		failed        []int // the written keys whose Get fails
	}{
		{name: "correct", confirmed: written},
		{name: "writes are ignored", stale: true, confirmed: written, failed: []int{0, 1, 2, 3, 4, 5, 6, 7}},
		{name: "values are lost", emptied: true, confirmed: written, failed: []int{0, 3, 4, 7}},
		{name: "writes are refused", broken: true},
		{name: "writes are refused and values are lost", broken: true, emptied: true, failed: []int{0, 2, 4, 6}},
	} {
		t.Run(c.name, func(t *testing.T) {
			r := newRig(t, func(cfg *load.Config, s *store) { cfg.NoOrigin, cfg.Writes, s.noOrigin = true, 0, true })
			if err := r.Fill(t.Context()); err != nil {
				t.Fatal(err)
			}
			r.store.stale.Store(c.stale)
			r.store.broken.Store(c.broken)
			if n := r.Rewrite(t.Context(), 0); n != c.confirmed {
				t.Errorf("%d keys are confirmed, want %d", n, c.confirmed)
			}
			r.store.broken.Store(false)
			if c.emptied {
				clear(r.store.held)
			}
			var failed []int
			for i := range written {
				if r.Get(t.Context(), r.target, keys+i) != nil {
					failed = append(failed, i)
				}
			}
			if !slices.Equal(failed, c.failed) {
				t.Errorf("the Gets of %v failed, want %v", failed, c.failed)
			}
		})
	}
}
