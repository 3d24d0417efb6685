package simulation_test

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/node"
)

// A slow load finds no row. Before it ends, the row is inserted, invalidated and loaded again. If
// the first load then invalidated the key, the replica would reject the owner's value and load the
// row itself. With a quorum it may not cache that, so each of its Gets would query the origin.
func TestLateAbsenceCausesNoReloads(t *testing.T) {
	const owner, replica = 0, 1
	play(t, 3, node.GroupConfig{}, func(s *script) {
		var loads atomic.Int64
		key := s.addRows(owner, func(context.Context, string) (node.Value, error) {
			if loads.Add(1) > 1 {
				return node.Value{Data: []byte("row")}, nil
			}
			time.Sleep(time.Second)
			return node.Value{}, node.ErrNotFound
		})
		rows := s.group(owner, "rows")

		var slowGet sync.WaitGroup
		slowGet.Go(func() { _, _ = rows.Get(s.t.Context(), key) })
		time.Sleep(100 * time.Millisecond)
		s.must(rows.Remove(s.t.Context(), key))
		s.want(owner, "rows", []string{key}, "row")
		slowGet.Wait()

		time.Sleep(long)
		s.want(replica, "rows", []string{key}, "row")
		if got := loads.Load(); got != 2 {
			s.t.Errorf("%d loads, want 2", got)
		}
	})
}

// addRows makes the group "rows", with a replica on each member. It returns a key of the owner.
func (s *script) addRows(owner int, load node.Loader) (key string) {
	for _, m := range s.members {
		_, err := m.NewGroup("rows", node.GroupConfig{Replicas: len(s.members), Load: load})
		s.must(err)
	}
	time.Sleep(long)
	for i := 0; ; i++ {
		key = fmt.Sprint("row/", i)
		if s.members[owner].Owners("rows", key, 1)[0].Name == s.members[owner].name {
			return key
		}
	}
}
