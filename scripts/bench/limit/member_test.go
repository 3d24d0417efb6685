package limit_test

import (
	"bytes"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"

	"golang.org/x/sync/errgroup"

	"github.com/p2pcache/p2pcache/scripts/bench/limit"
)

func newCluster(t *testing.T) (members []*limit.Member) {
	var addresses []string
	for range 3 {
		m, err := limit.Listen("127.0.0.1")
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(m.Close)
		members, addresses = append(members, m), append(addresses, m.Addr())
	}
	var joins errgroup.Group
	for _, m := range members {
		joins.Go(func() error { return m.Join(addresses) })
	}
	if err := joins.Wait(); err != nil {
		t.Fatal(err)
	}
	return members
}

func TestAGetAfterASetIsNeverOld(t *testing.T) {
	const key, sets = "key", 500
	members := newCluster(t)
	var finished atomic.Int64 // the value of the last Set that has returned
	check := func(m *limit.Member) {
		want := finished.Load()
		if got, _ := strconv.ParseInt(string(m.Get(key)), 10, 64); got < want {
			t.Errorf("got %d after %d was set", got, want)
		}
	}
	for i := range int64(sets) {
		var gets sync.WaitGroup
		for _, m := range members { // these race with the Set, and make loans pay
			gets.Go(func() {
				for range 4 {
					check(m)
				}
			})
		}
		members[i%3].Set(key, strconv.AppendInt(nil, i, 10))
		finished.Store(i)
		for _, m := range members {
			check(m)
		}
		gets.Wait()
	}
}

func TestAValueMayExceedTheSocketsBuffers(t *testing.T) {
	members, value := newCluster(t), bytes.Repeat([]byte("value"), 2<<20)
	for _, m := range members {
		m.Set("key", value)
		if got := m.Get("key"); !bytes.Equal(got, value) {
			t.Errorf("got %d bytes that differ from the %d that were set", len(got), len(value))
		}
		m.Set("key", nil)
		if got := m.Get("key"); got != nil {
			t.Errorf("got %d bytes after a removal", len(got))
		}
	}
}
