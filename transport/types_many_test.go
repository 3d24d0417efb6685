package transport_test

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"math"
	"reflect"
	"runtime"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/transport"
)

// echoKeys answers a GetMany. The value of each key is the key itself.
func echoKeys(_ context.Context, r transport.Request) transport.Response {
	var resp transport.Response
	for _, key := range r.Keys {
		resp.Items = append(resp.Items, transport.Response{Value: []byte(key)})
	}
	return resp
}

func TestItemsArriveAsTheyWereSent(t *testing.T) {
	items := []transport.Response{
		{Value: []byte("630"), TTL: time.Minute, Version: math.MaxUint64, Hit: true, Source: "local"},
		{},
		{Code: transport.NotFound, Text: "not found"},
		{Code: transport.Origin, Text: "\xff\x00"},
		{Value: bytes.Repeat([]byte("x"), 1<<20), TTL: time.Millisecond},
	}
	everyWay(t, func(t *testing.T, dial dialer) {
		c := dial(t, answer(transport.Response{Items: items}))
		for _, peer := range []bool{false, true} {
			resp := must(t, c, transport.Request{Op: transport.GetMany, Group: "g", Keys: make([]string, len(items)), Peer: peer})
			for i, want := range items {
				if peer {
					want.Hit, want.Source = false, ""
				} else {
					want.Version = 0
				}
				if got := resp.Items[i]; !reflect.DeepEqual(got, want) {
					t.Errorf("peer %v: item %d arrived as\n%.200v, was sent as\n%.200v", peer, i, got, want)
				}
			}
		}
	})
}

func TestAppendingToAnItemLeavesTheOthersAlone(t *testing.T) {
	everyWay(t, func(t *testing.T, dial dialer) {
		keys := []string{"first", strings.Repeat("second", 100), "third"}
		resp := must(t, dial(t, &handler{serve: echoKeys}), transport.Request{Op: transport.GetMany, Group: "g", Keys: keys})
		for i, want := range keys {
			if got := string(resp.Items[i].Value); got != want {
				t.Errorf("item %d is %.20q, was sent as %.20q", i, got, want)
			}
			_ = append(resp.Items[i].Value, strings.Repeat("more", 100)...)
		}
	})
}

func TestEncodedItemsAreDecodedOneByOne(t *testing.T) {
	everyWay(t, func(t *testing.T, dial dialer) {
		keys := []string{"first", "", strings.Repeat("large", 10_000), "last"}
		resp := must(t, dial(t, &handler{serve: echoKeys}), transport.Request{Op: transport.GetMany, Group: "g", Keys: keys, EncodedItems: true})
		var item transport.Response
		for _, want := range keys {
			if err := resp.NextItem(&item); err != nil || string(item.Value) != want {
				t.Errorf("got %.20q, %v; want %.20q", item.Value, err, want)
			}
			_ = append(item.Value, "must not overwrite the next item"...)
		}
		if err := resp.NextItem(&item); err != io.EOF {
			t.Errorf("after the last item: %v", err)
		}
	})
}

func TestEncodedItemsAreCountedFirst(t *testing.T) {
	everyWay(t, func(t *testing.T, dial dialer) {
		c := dial(t, answer(transport.Response{Items: []transport.Response{tom, tom}}))
		for _, keys := range [][]string{{"a"}, {"a", "b", "c"}} {
			if _, err := c.Do(within(t), transport.Request{Op: transport.GetMany, Group: "g", Keys: keys, EncodedItems: true}); err == nil {
				t.Errorf("two items were accepted for %q", keys)
			}
		}
	})
}

func TestTooManyKeysAreRefused(t *testing.T) {
	everyWay(t, func(t *testing.T, dial dialer) {
		c := dial(t, &handler{serve: echoKeys})
		keys := make([]string, transport.MaxKeys)
		if resp := must(t, c, transport.Request{Op: transport.GetMany, Group: "g", Keys: keys}); len(resp.Items) != len(keys) {
			t.Errorf("%v %s: %d items", resp.Code, resp.Text, len(resp.Items))
		}
		for _, bad := range [][]string{nil, make([]string, transport.MaxKeys+1)} {
			resp := must(t, c, transport.Request{Op: transport.GetMany, Group: "g", Keys: bad})
			if resp.Code != transport.BadRequest {
				t.Errorf("%d keys: %v %s", len(bad), resp.Code, resp.Text)
			}
		}
		resp := must(t, c, transport.Request{Op: transport.GetMany, Group: "g", Keys: []string{strings.Repeat("k", 4<<20)}})
		if resp.Code != transport.TooLarge {
			t.Errorf("a key of 4 MiB: %v %s", resp.Code, resp.Text)
		}
		if resp := must(t, c, transport.Request{Op: transport.GetMany, Group: "none", Keys: keys}); resp.Code != transport.UnknownGroup {
			t.Errorf("no such group: %v %s", resp.Code, resp.Text)
		}
	})
}

func TestAReplyToManyKeysHasALimit(t *testing.T) {
	for _, plain := range []bool{false, true} {
		h := &handler{serve: func(_ context.Context, r transport.Request) transport.Response {
			items := make([]transport.Response, len(r.Keys))
			for i := range items {
				items[i].Value = make([]byte, len(r.Keys[i])<<20)
			}
			return transport.Response{Items: items}
		}}
		c := connect(t, transport.ClientConfig{Addr: serve(t, transport.ServerConfig{Handler: h}), Plain: plain})
		for _, test := range []struct {
			keys []string // the length of each is the length of its value in MiB
			want string   // for each key, "y" if its value is sent
		}{
			{[]string{"7777777", "7777777", "333", "1"}, "yy-y"},
			{[]string{strings.Repeat("x", 17), "1", "1"}, "y--"},
		} {
			resp := must(t, c, transport.Request{Op: transport.GetMany, Group: "g", Keys: test.keys})
			got := ""
			for i, item := range resp.Items {
				switch {
				case item.Code == transport.OK && len(item.Value) == len(test.keys[i])<<20:
					got += "y"
				case item.Code == transport.Omitted && item.Value == nil:
					got += "-"
				}
			}
			if got != test.want {
				t.Errorf("%q: got %q, want %q", test.keys, got, test.want)
			}
		}
		big := transport.Request{Op: transport.GetMany, Group: "g", Keys: []string{"22"}, MaxReply: 1 << 20}
		if resp, err := c.Do(within(t), big); err == nil {
			t.Errorf("a reply beyond its limit was taken: %v", resp.Code)
		}
	}
}

func TestReplyWithMissingItemsIsRejected(t *testing.T) {
	everyWay(t, func(t *testing.T, dial dialer) {
		c := dial(t, answer(transport.Response{Items: make([]transport.Response, 2)}))
		for _, keys := range [][]string{{"a"}, {"a", "b", "c"}} {
			if resp, err := c.Do(within(t), transport.Request{Op: transport.GetMany, Group: "g", Keys: keys}); err == nil {
				t.Errorf("%d keys got %d items", len(keys), len(resp.Items))
			}
		}
	})
}

func TestKeysAreRotatedUnderWay(t *testing.T) {
	s := transport.NewServer(transport.ServerConfig{Handler: &handler{}, Key: []byte("old")})
	c := connect(t, transport.ClientConfig{Addr: start(t, s), Key: []byte("old")})
	write := transport.Request{Op: transport.Remove, Group: "g", Key: "k", Peer: true}
	for _, step := range []struct {
		what string
		do   func()
		want transport.Code
	}{
		{"at first", func() {}, transport.OK},
		{"the server accepts both", func() { s.SetKeys([]byte("old"), []byte("new")) }, transport.OK},
		{"the client uses the new one", func() { c.SetKeys([]byte("new"), []byte("old")) }, transport.OK},
		{"the server uses the new one", func() { s.SetKeys([]byte("new"), []byte("old")) }, transport.OK},
		{"the old one is gone", func() { s.SetKeys([]byte("new")) }, transport.OK},
		{"the client uses the old one", func() { c.SetKeys([]byte("old")) }, transport.Unauthorized},
		{"the client uses none", func() { c.SetKeys(nil) }, transport.Unauthorized},
		{"the server asks for none", func() { s.SetKeys(nil) }, transport.OK},
	} {
		step.do()
		resp, err := c.Do(within(t), write)
		if err != nil && step.want == transport.Unauthorized {
			continue // a client with a key refuses a member with another one
		}
		if resp.Code != step.want || err != nil {
			t.Errorf("%s: got %v %s %v", step.what, resp.Code, resp.Text, err)
		}
	}
}

// heldMany is a Handler that answers keys with the prefixes "held" and "large" without waiting. The
// value of each key begins with the key.
type heldMany struct{ handler }

func newHeldMany() *heldMany {
	h := &heldMany{}
	h.serve = func(_ context.Context, r transport.Request) transport.Response {
		resp := transport.Response{}
		for _, key := range r.Keys {
			if strings.HasPrefix(key, "panic") {
				panic(key)
			}
			runtime.Gosched() // another request may now overwrite this one's memory
			resp.Items = append(resp.Items, valueOf(key))
		}
		return resp
	}
	return h
}

func valueOf(key string) transport.Response {
	value := append([]byte(key), '.')
	switch {
	case strings.HasPrefix(key, "large"):
		value = append(value, make([]byte, 48<<10)...)
	// 256 of them are shorter than a large value, but not together with their other fields.
	case strings.HasPrefix(key, "held-medium"):
		value = bytes.Repeat(value, 10)[:120]
	}
	return transport.Response{Value: value, Version: uint64(len(key))}
}

// ServeCached implements transport.CachedHandler.
func (h *heldMany) ServeCached(transport.Request) (transport.Response, bool) {
	return transport.Response{}, false
}

// ServeManyCached implements transport.CachedManyHandler.
func (h *heldMany) ServeManyCached(r transport.Request, items []transport.Response, missing []int) []int {
	for i, key := range r.Keys {
		if r.Group == "g" && (strings.HasPrefix(key, "held") || strings.HasPrefix(key, "large")) {
			items[i] = valueOf(key)
		} else {
			missing = append(missing, i)
		}
	}
	return missing
}

// manyOf returns count keys whose prefixes are kinds, in turn.
func manyOf(count, seed int, kinds ...string) []string {
	keys := make([]string, count)
	for i := range keys {
		keys[i] = fmt.Sprintf("%s-%d-%d", kinds[i%len(kinds)], seed, i)
	}
	return keys
}

func TestPartlyCachedKeysArriveInOrder(t *testing.T) {
	h := newHeldMany()
	c := connect(t, transport.ClientConfig{Addr: serve(t, transport.ServerConfig{Handler: h})})
	var all sync.WaitGroup
	for seed := range 16 {
		all.Go(func() {
			var memory []transport.Response
			for round, keys := range [][]string{
				manyOf(100, seed, "held"), manyOf(100, seed, "held", "miss"), manyOf(7, seed, "miss"), manyOf(3, seed, "large"),
				manyOf(3, seed, "large", "miss"), manyOf(transport.MaxKeys, seed, "held", "miss"), {"", "", ""},
				manyOf(256, seed, "held-medium"), manyOf(255, seed, "held-medium"), manyOf(256, seed+1, "held-medium"), {"held", "held"},
			} {
				r := transport.Request{Op: transport.GetMany, Group: "g", Keys: keys, Peer: round != 1 || seed%2 == 0, Items: memory}
				resp, err := c.Do(within(t), r)
				if err != nil || resp.Code != transport.OK || len(resp.Items) != len(keys) {
					t.Errorf("%d keys: %v %v %s, %d items", len(keys), err, resp.Code, resp.Text, len(resp.Items))
					return
				}
				for i, key := range keys {
					if want := valueOf(key); !bytes.Equal(resp.Items[i].Value, want.Value) {
						t.Errorf("%q came as %.40q", key, resp.Items[i].Value)
					}
				}
				memory = resp.Items
			}
		})
	}
	all.Wait()
}

func TestPartlyCachedBatchFailsAsWhole(t *testing.T) {
	h := newHeldMany()
	c := connect(t, transport.ClientConfig{Addr: serve(t, transport.ServerConfig{Handler: h})})
	for what, test := range map[string]struct {
		group string
		keys  []string
		want  transport.Code
	}{
		"a panic":       {"g", []string{"held", "panic", "miss"}, transport.Internal},
		"no such group": {"none", []string{"held"}, transport.UnknownGroup},
		"no keys":       {"g", nil, transport.BadRequest},
		"too many keys": {"g", manyOf(transport.MaxKeys+1, 0, "held"), transport.BadRequest},
	} {
		r := transport.Request{Op: transport.GetMany, Group: test.group, Keys: test.keys, Peer: true}
		if resp := must(t, c, r); resp.Code != test.want || resp.Items != nil {
			t.Errorf("%s: %v %s with %d items, want %v", what, resp.Code, resp.Text, len(resp.Items), test.want)
		}
	}
	h.serve = func(context.Context, transport.Request) transport.Response {
		return transport.Response{Items: make([]transport.Response, 1)}
	}
	if resp := must(t, c, transport.Request{Op: transport.GetMany, Group: "g", Keys: []string{"miss", "held", "miss"}, Peer: true}); resp.Code != transport.Internal {
		t.Errorf("a handler that leaves keys out: %v", resp.Code)
	}
}
