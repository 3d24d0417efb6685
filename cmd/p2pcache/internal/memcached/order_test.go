package memcached_test

import (
	"context"
	"errors"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"

	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/memcached"
	"github.com/p2pcache/p2pcache/node"
)

const unknownOutcome = "SERVER_ERROR the outcome is unknown: the change may have been made\r\n"

// failingCache answers all writes with the same result, and counts the updates.
type failingCache struct {
	*cache
	item    node.Item
	err     error
	updates atomic.Int64
}

func (c *failingCache) Update(context.Context, string, node.Update) (node.Item, error) {
	c.updates.Add(1)
	return c.item, c.err
}

func (c *failingCache) UpdateMany(ctx context.Context, updates []node.KeyUpdate) {
	updateEach(ctx, c, updates)
}

func (c *failingCache) Purge(context.Context) error { return c.err }

func TestWriteWithUnknownOutcomeIsNotRetried(t *testing.T) {
	for _, err := range []error{&node.UnreachableError{Err: errors.New("no answer")}, context.DeadlineExceeded} {
		failing := &failingCache{cache: newCache(), err: err}
		failing.items["a"] = node.Item{Data: []byte("1"), CAS: 7}
		_, addr := start(t, memcached.Config{Cache: failing})
		c := dial(t, addr)
		for _, command := range []string{
			"set a 0 0 1\r\nx", "set a 0 -1 1\r\nx", "add a 0 -1 1\r\nx", "touch a 5", "delete a", "incr a 1",
			"gat 5 a b", "gats -1 a", "mg a T5", "mg a T5 q", "ms a 1\r\nx", "md a", "ma a T5",
		} {
			if got, updates := c.ask(command), failing.updates.Swap(0); got != unknownOutcome || updates != 1 {
				t.Errorf("%v: %q made %d updates and was answered with %q, want 1 and %q", err, command, updates, got, unknownOutcome)
			}
		}
	}
}

func TestWriteThatMissesAMemberIsNotAcknowledged(t *testing.T) {
	for _, cause := range []error{syscall.ECONNREFUSED, context.DeadlineExceeded} {
		missed := &node.UnreachableError{Members: []string{"a"}, Err: cause}
		applied := &failingCache{cache: newCache(), item: node.Item{Data: []byte("1"), CAS: 7}, err: missed}
		_, addr := start(t, memcached.Config{Cache: applied})
		c := dial(t, addr)
		for _, command := range []string{
			"set a 0 0 1\r\nx", "add a 0 0 1\r\nx", "touch a 5", "gat 5 a", "delete a", "incr a 1", "flush_all",
			"ms a 1 q\r\nx", "md a q", "ma a",
		} {
			c.wants(command+"\r\n", unknownOutcome)
		}
		c.wants("delete a\r\ndelete b\r\n", unknownOutcome+unknownOutcome)
	}
}

func TestRefusedValueRemovesReloadableKey(t *testing.T) {
	for _, command := range []string{"replace a 0 0 2", "append a 0 0 2", "cas a 0 0 2 7"} {
		for hasOrigin, want := range map[bool]string{true: "EN\r\n", false: "HD\r\n"} {
			cached := newCache()
			cached.items["a"] = node.Item{Data: []byte("1"), CAS: 7}
			_, addr := start(t, memcached.Config{Cache: cached, MaxValueBytes: 1, HasOrigin: hasOrigin})
			c := dial(t, addr)
			c.wants(command+"\r\nxx\r\n", "SERVER_ERROR object too large for cache\r\n")
			c.wants("mg a\r\n", want)
		}
	}
}

// contendedCache makes the update of another client directly after the first call.
type contendedCache struct {
	*cache
	other node.Update
	done  atomic.Bool
}

func (c *contendedCache) interfere(ctx context.Context, key string) {
	if !c.done.Swap(true) {
		_, _ = c.cache.Update(ctx, key, c.other) // the test reads the result
	}
}

func (c *contendedCache) GetItem(ctx context.Context, key string) (node.Item, error) {
	defer c.interfere(ctx, key)
	return c.cache.GetItem(ctx, key)
}

func (c *contendedCache) Update(ctx context.Context, key string, u node.Update) (node.Item, error) {
	defer c.interfere(ctx, key)
	return c.cache.Update(ctx, key, u)
}

func TestCommandsAreAtomicAcrossClients(t *testing.T) {
	for _, c := range []struct {
		command string
		other   node.UpdateOp
		want    string // the reply, and what the key is afterwards
	}{
		{"gat -1 held", node.Put, "VALUE held 0 1 | 9 | END | EN"},
		{"mg held T-1 v", node.Put, "VA 1 | 9 | EN"},
		{"ma held T5 v", node.Put, "VA 1 | 2 | VA 1 t-1 | 9"},
		{"ma held T-1 v", node.Put, "VA 1 | 2 | VA 1 t-1 | 9"},
		{"ma held T5 v", node.Delete, "VA 1 | 2 | EN"},
		{"add free 0 -1 1\r\nx", node.Add, "STORED | VA 1 t-1 | 9"},
		{"ms free 1 ME T-1\r\nx", node.Add, "HD | VA 1 t-1 | 9"},
	} {
		contended := &contendedCache{cache: newCache(), other: node.Update{Op: c.other, Data: []byte("9")}}
		contended.items["held"] = node.Item{Data: []byte("1"), CAS: 100}
		_, addr := start(t, memcached.Config{Cache: contended})
		key := "held"
		if c.other == node.Add {
			key = "free"
		}
		got := dial(t, addr).ask(c.command + "\r\nmg " + key + " v t")
		if got = strings.ReplaceAll(strings.TrimSpace(got), "\r\n", " | "); got != c.want {
			t.Errorf("%q: %q, want %q", c.command, got, c.want)
		}
	}
}

func TestCounterCreatedExpiredIsNotStored(t *testing.T) {
	_, addr := start(t, memcached.Config{Cache: newCache()})
	c := dial(t, addr)
	c.wants("ma n N-1 J5 v\r\nmg n v\r\n", "VA 1\r\n5\r\nEN\r\n")
	c.wants("set n 0 0 1\r\n7\r\nma n N-1 J5 v\r\nmg n v\r\n", "STORED\r\nVA 1\r\n8\r\nVA 1\r\n8\r\n")
}
