package memcached_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/memcached"
	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/nodetest"
)

// distant is a cache whose calls take a second. A write of the value "slow" takes three.
type distant struct{ *cache }

func (c distant) GetItem(ctx context.Context, key string) (node.Item, error) {
	time.Sleep(time.Second)
	return c.cache.GetItem(ctx, key)
}

func (c distant) GetItems(ctx context.Context, keys []string) (map[string]node.Item, error) {
	time.Sleep(time.Second)
	return c.cache.GetItems(ctx, keys)
}

func (c distant) Update(ctx context.Context, key string, u node.Update) (node.Item, error) {
	if time.Sleep(time.Second); string(u.Data) == "slow" {
		time.Sleep(2 * time.Second)
	}
	return c.cache.Update(ctx, key, u)
}

func (c distant) UpdateMany(ctx context.Context, updates []node.KeyUpdate) {
	updateEach(ctx, c, updates)
}

// These are runs of gets, and runs of one kind of plain write of different keys.
func TestPipelineBatchesOnlyIndependentCommands(t *testing.T) {
	var sets, gets, deletes, values strings.Builder
	for i := range 200 {
		fmt.Fprintf(&sets, "set k%d 0 0 3\r\n%03d\r\n", i, i)
		fmt.Fprintf(&gets, "get k%d\r\n", i)
		fmt.Fprintf(&deletes, "delete k%d\r\n", i)
		fmt.Fprintf(&values, "VALUE k%d 0 3\r\n%03d\r\nEND\r\n", i, i)
	}
	for name, c := range map[string]struct {
		sent, want string
		seconds    time.Duration
	}{
		"sets, then gets": {sets.String() + gets.String(), strings.Repeat("STORED\r\n", 200) + values.String(), 2},
		"one key twice":   {"set a 0 0 4\r\nslow\r\nset a 0 0 1\r\nx\r\nmg a v\r\n", "STORED\r\nSTORED\r\nVA 1\r\nx\r\n", 5},
		"replies in order": {
			"ms a 4 Oa\r\nslow\r\nms b 1 Ob\r\nx\r\nget\r\n", "HD Oa\r\nHD Ob\r\nERROR\r\n", 3,
		},
		"a lock is released after the data is stored": {"set data 0 0 4 noreply\r\nslow\r\ndelete lock\r\n", "NOT_FOUND\r\n", 4},
		"sets, deletes, gets": {
			sets.String() + deletes.String() + gets.String(),
			strings.Repeat("STORED\r\n", 200) + strings.Repeat("DELETED\r\n", 200) + strings.Repeat("END\r\n", 200), 3,
		},
		"one key deleted twice":      {"set a 0 0 1\r\nx\r\ndelete a\r\ndelete a\r\n", "STORED\r\nDELETED\r\nNOT_FOUND\r\n", 3},
		"meta deletes":               {"ms a 1 q\r\nx\r\nmd a q\r\nmd b Ob\r\nmn\r\n", "NF Ob\r\nMN\r\n", 2},
		"a delete with a cas number": {"ms a 1\r\nx\r\nmd b\r\nmd a C99\r\nmn\r\n", "HD\r\nNF\r\nEX\r\nMN\r\n", 3},
		"counters": {
			"ma a N0 J5 v\r\nma b N0 J7 v\r\nincr c 1\r\nincr a 1\r\nincr b 2\r\n",
			"VA 1\r\n5\r\nVA 1\r\n7\r\nNOT_FOUND\r\n6\r\n9\r\n", 2,
		},
		"a decr waits for an incr":    {"incr a 1\r\ndecr b 1\r\n", "NOT_FOUND\r\nNOT_FOUND\r\n", 2},
		"counters that set their TTL": {"ma a N0 T9 q\r\nma b N0 T9 q\r\nmn\r\n", "MN\r\n", 4},
		"touches": {
			"set a 0 0 1\r\nx\r\ntouch a 9\r\ntouch b 9\r\ntouch c 9\r\nmg a t\r\n",
			"STORED\r\nTOUCHED\r\nNOT_FOUND\r\nNOT_FOUND\r\nHD t9\r\n", 3,
		},
		"a touch that expires its key": {
			"set a 0 0 1\r\nx\r\ntouch b 9\r\ntouch a -1\r\nget a\r\n", "STORED\r\nNOT_FOUND\r\nTOUCHED\r\nEND\r\n", 4,
		},
		"adds": {"add a 0 0 1\r\nx\r\nadd b 0 0 1\r\nx\r\n", "STORED\r\nSTORED\r\n", 2},
	} {
		synctest.Test(t, func(t *testing.T) {
			p, stop := startPiped(memcached.Config{Cache: distant{newCache()}, MaxValueBytes: 100})
			defer stop()
			client, began := p.dial(t), time.Now()
			go io.WriteString(client, c.sent)
			if client.wants("", c.want); time.Since(began) != c.seconds*time.Second {
				t.Errorf("%s: took %v, want %d s", name, time.Since(began), c.seconds)
			}
		})
	}
}

func TestPipelinedSetsCostOneRequestForEachMember(t *testing.T) {
	g := nodetest.Group(t, nodetest.Start(t, 3), "g", node.GroupConfig{})[0]
	p, stop := startPiped(memcached.Config{Cache: g, MaxValueBytes: 100})
	defer stop()
	client := p.dial(t)
	setAll := func() (requests uint64) {
		var sets strings.Builder
		for i := range 200 {
			fmt.Fprintf(&sets, "set k%d 0 0 1\r\nx\r\n", i)
		}
		client.wants(sets.String(), strings.Repeat("STORED\r\n", 200))
		for _, r := range g.Stats().PeerRequests {
			requests += r.Count
		}
		return requests
	}
	before := setAll() // the first write also reads the clocks of the owners
	if got := setAll() - before; got != 2 {
		t.Errorf("200 sets took %d requests to two other members", got)
	}
}

func TestSetsAreMadeThoughTheClientLeavesAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cache := newCache()
		p, stop := startPiped(memcached.Config{Cache: distant{cache}})
		defer stop()
		c := p.dial(t)
		io.WriteString(c, "set a 0 0 1 noreply\r\nx\r\nset b 0 0 1 noreply\r\nx\r\nset c 0 0 5\r\nha")
		c.Close()
		time.Sleep(time.Minute)
		if got, _ := cache.GetItems(t.Context(), []string{"a", "b", "c"}); len(got) != 2 {
			t.Errorf("%v, want a and b", got)
		}
	})
}

// groupWithBadKey returns a group whose origin fails for the key "bad", and lacks the key "none".
func groupWithBadKey(t *testing.T) *node.Group {
	t.Helper()
	n, err := node.New(node.Config{Name: "alone", Listen: "127.0.0.1:0"})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { n.Close() })
	g, err := n.NewGroup("g", node.GroupConfig{Load: func(_ context.Context, key string) (node.Value, error) {
		return node.Value{Data: []byte(key)}, map[string]error{"bad": errors.New("broken"), "none": node.ErrNotFound}[key]
	}})
	if err != nil {
		t.Fatal(err)
	}
	return g
}

func TestFailedKeyInPipelineIsNotAMiss(t *testing.T) {
	_, addr := start(t, memcached.Config{Cache: groupWithBadKey(t), MaxValueBytes: 100})
	dial(t, addr).wants("mg bad v\r\nmg none v\r\nmg ok v\r\n", "SERVER_ERROR the origin failed\r\nEN\r\nVA 2\r\nok\r\n")
}

// Dalli takes an error for the end of its multi-get. It would then take the values behind the error
// for those of its next gets.
func TestQuietMultiGetOmitsFailedKey(t *testing.T) {
	_, addr := start(t, memcached.Config{Cache: groupWithBadKey(t), MaxValueBytes: 100})
	text, c := dial(t, addr), dial(t, addr)
	text.wants("mg bad v q\r\nmg ok v q\r\nmg bad v q T9\r\nmg ok q !\r\nmn\r\n", "VA 2\r\nok\r\nCLIENT_ERROR invalid flag\r\nMN\r\n")
	for _, request := range []packet{{op: opGetQ}, {op: opGetKQ}, {op: opGATQ, extras: words(9)}} {
		request.key = "bad"
		io.WriteString(c, request.String())
		if got := c.exchange(packet{op: opGetKQ, key: "ok"}); len(got) != 1 || got[0].value != "ok" {
			t.Errorf("opcode %#x: %#v, want only the value of the other key", request.op, got)
		}
	}
	if got := c.exchange(packet{op: opGetK, key: "bad"}); len(got) != 1 || got[0].status != 0x84 {
		t.Errorf("a get that is not quiet was answered with %#v, want the status 0x84", got)
	}
}
