package memcached_test

import (
	"context"
	"errors"
	"io"
	"strings"
	"testing"

	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/memcached"
	"github.com/p2pcache/p2pcache/node"
)

// stalledCache fails the gets of keys that begin with "stalled".
type stalledCache struct {
	*cache
	err error
}

type keyError struct {
	error
	key string
}

func (e keyError) Key() string   { return e.key }
func (e keyError) Unwrap() error { return e.error }

func (c stalledCache) GetItem(ctx context.Context, key string) (node.Item, error) {
	if strings.HasPrefix(key, "stalled") {
		return node.Item{}, c.err
	}
	return c.cache.GetItem(ctx, key)
}

func (c stalledCache) GetItems(ctx context.Context, keys []string) (map[string]node.Item, error) {
	items, _ := c.cache.GetItems(ctx, keys)
	var errs []error
	for _, key := range keys {
		if strings.HasPrefix(key, "stalled") {
			errs = append(errs, keyError{c.err, key})
		}
	}
	return items, errors.Join(errs...)
}

func startStalled(t *testing.T, err error) (addr string) {
	t.Helper()
	_, addr = start(t, memcached.Config{Cache: stalledCache{newCache(), err}, MaxValueBytes: 100})
	dial(t, addr).wants("set ok 0 0 1\r\nv\r\n", "STORED\r\n")
	return addr
}

var errSilent = &node.UnreachableError{Members: []string{"b"}, Err: context.DeadlineExceeded}

const unknownLine = "SERVER_ERROR the key may exist, but its replicas are unavailable; retry later\r\n"

func TestUnavailableKeyFailsGetAfterOtherValues(t *testing.T) {
	const value = "VALUE ok 0 1\r\nv\r\n"
	c := dial(t, startStalled(t, errSilent))
	c.wants("get stalled\r\n", unknownLine)
	c.wants("get stalled ok none\r\nget ok none\r\n", value+unknownLine+value+"END\r\n")
	c.wants("get ok stalled"+strings.Repeat(" none", 20000)+"\r\n", value+unknownLine)
	c.wants("mg stalled v\r\nmg ok v\r\n", unknownLine+"VA 1\r\nv\r\n")
	c.wants("mg stalled v q\r\nmg stalled2 v q\r\nmg ok v q\r\n", "VA 1\r\nv\r\n")
	c.wants("mn\r\nmn\r\n", unknownLine+"MN\r\nMN\r\n")
	c.wants("mg stalled v q\r\nmg none v\r\n", unknownLine+"EN\r\n")
}

func TestUnavailableKeyFailsBinaryGetAfterOtherValues(t *testing.T) {
	c := dial(t, startStalled(t, errSilent))
	io.WriteString(c, packet{op: opGetKQ, key: "stalled", opaque: 7}.String())
	got := c.exchange(packet{op: opGetKQ, key: "ok"})
	if len(got) != 2 || got[0].value != "v" || got[1].status != 0x84 || got[1].opaque != 7 {
		t.Errorf("%#v, want the value, and then the status 0x84 for the first request", got)
	}
	if got := c.exchange(packet{op: opGetK, key: "stalled"}); len(got) != 1 || got[0].status != 0x84 {
		t.Errorf("%#v, want the status 0x84", got)
	}
}

func TestUnavailableKeyIsNotAMiss(t *testing.T) {
	c := dial(t, startStalled(t, errSilent))
	c.wants("get stalled none\r\n", unknownLine)
	io.WriteString(c, "stats\r\n")
	var stats string
	for !strings.HasSuffix(stats, "END\r\n") {
		line, err := c.replies.ReadString('\n')
		if err != nil {
			t.Fatal(err)
		}
		stats += line
	}
	for _, want := range []string{"cmd_get 2", "get_misses 1", "get_unavailable 1"} {
		if !strings.Contains(stats, "STAT "+want+"\r\n") {
			t.Errorf("want %s in:\n%s", want, stats)
		}
	}
}

// minorityCache has applied each write when it finds that it has no quorum.
type minorityCache struct{ stalledCache }

func (c minorityCache) Update(context.Context, string, node.Update) (node.Item, error) {
	return node.Item{CAS: 1}, c.err
}

func (c minorityCache) Purge(context.Context) error { return c.err }

func TestCommandsFailWithoutAQuorum(t *testing.T) {
	err := &node.UnreachableError{Members: []string{"b"}, Err: node.ErrNoQuorum}
	_, addr := start(t, memcached.Config{Cache: minorityCache{stalledCache{newCache(), err}}, MaxValueBytes: 100})
	c := dial(t, addr)
	c.wants("get stalled none\r\n", "SERVER_ERROR no quorum of members; retry later, or use another member\r\n")
	for _, write := range []string{"set a 0 0 1\r\nv", "delete a", "incr a 1", "gat 9 a b", "mg a T9 q", "flush_all"} {
		c.wants(write+"\r\n", "SERVER_ERROR the outcome is unknown: no quorum of members\r\n")
	}
}
