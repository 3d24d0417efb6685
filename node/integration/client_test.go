package integration_test

import (
	"context"
	"errors"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/nodetest"
)

func TestAClientSeesTheErrorsOfTheCluster(t *testing.T) {
	nodes := nodetest.Start(t, 2)
	o := &origin{answer: func(_ context.Context, key string) (node.Value, error) {
		if n, err := strconv.Atoi(key); err == nil {
			return node.Value{Data: []byte("n"), TTL: time.Duration(n) * time.Second}, nil
		}
		if key == "secret" {
			return node.Value{}, errors.New("password=hunter2")
		}
		return node.Value{}, node.ErrNotFound
	}}
	nodetest.Group(t, nodes, "scores", node.GroupConfig{Load: o.load, MaxKeyBytes: 100, MaxValueBytes: 100})
	ctx := t.Context()
	for _, n := range nodes {
		c := newClient(t, node.ClientConfig{Server: "http://" + n.Self().HTTPAddr})
		if v, err := c.Get(ctx, "scores", "60"); err != nil || v.String() != "n" || v.TTL <= 0 || v.TTL > time.Minute {
			t.Errorf("got %q with %v, %v", v, v.TTL, err)
		}
		if _, err := c.Get(ctx, "scores", "Nobody"); !errors.Is(err, node.ErrNotFound) {
			t.Errorf("got %v, want ErrNotFound", err)
		}
		if _, err := c.Get(ctx, "nogroup", "Tom"); !errors.Is(err, node.ErrUnknownGroup) || !strings.Contains(err.Error(), "nogroup") {
			t.Errorf("got %v, want ErrUnknownGroup", err)
		}
		if err := c.Set(ctx, "scores", "k", node.Value{Data: make([]byte, 101)}); !errors.Is(err, node.ErrTooLarge) {
			t.Errorf("got %v, want ErrTooLarge", err)
		}
		if err := c.Set(ctx, "scores", "k", node.Value{TTL: -time.Second}); err == nil {
			t.Error("a negative TTL was accepted")
		}
		if _, err := c.Get(ctx, "scores", strings.Repeat("k", 101)); !errors.Is(err, node.ErrTooLarge) {
			t.Errorf("got %v, want ErrTooLarge", err)
		}
		var failed *node.OriginError
		if _, err := c.Get(ctx, "scores", "secret"); !errors.As(err, &failed) || strings.Contains(err.Error(), "hunter2") {
			t.Errorf("got %v, want an OriginError without the origin's text", err)
		}
		if err := c.Set(ctx, "scores", "k", node.Value{Data: []byte("v")}); err != nil {
			t.Error(err)
		}
		if v, err := c.Get(ctx, "scores", "k"); err != nil || v.String() != "v" {
			t.Errorf("got %q, %v", v, err)
		}
		if err := errors.Join(c.Remove(ctx, "scores", "k"), c.Purge(ctx, "scores")); err != nil {
			t.Error(err)
		}
		if _, err := c.Get(ctx, "scores", "k"); !errors.Is(err, node.ErrNotFound) {
			t.Errorf("got %v after the removal, want ErrNotFound", err)
		}
	}
	for _, bad := range []string{"", "h", "ftp://h:1", "http://a b:1"} {
		if _, err := node.NewClient(node.ClientConfig{Server: bad}); err == nil {
			t.Errorf("a server %q was accepted", bad)
		}
	}
}

func TestAClientGetsManyKeysAtOnce(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes := s.start(2)
		o := &origin{answer: func(_ context.Context, key string) (node.Value, error) {
			switch key {
			case "none":
				return node.Value{}, node.ErrNotFound
			case "broken":
				return node.Value{}, errors.New("down")
			case "large 1", "large 2", "large 3": // too much for one reply
				return node.Value{Data: make([]byte, 8<<20)}, nil
			}
			return node.Value{Data: []byte(key), TTL: time.Minute}, nil
		}}
		nodetest.Group(t, nodes, "scores", node.GroupConfig{Load: o.load, MaxBytes: 256 << 20})
		c := s.client(node.ClientConfig{Server: nodes[0].Self().HTTPAddr})
		keys := testKeys(3000)
		found, err := c.GetMany(t.Context(), "scores", append(keys, "none", "broken", "large 1", "large 2", "large 3"))
		var failed *node.OriginError
		if !errors.As(err, &failed) || !strings.Contains(err.Error(), `"broken"`) {
			t.Errorf("got %v, want an OriginError that names the key", err)
		}
		if len(found) != len(keys)+3 || len(found["large 3"].Data) != 8<<20 {
			t.Errorf("found %d of %d", len(found), len(keys)+3)
		}
		for _, key := range keys {
			if v := found[key]; v.String() != key || v.TTL <= 0 || v.TTL > time.Minute {
				t.Fatalf("%q came as %q with %v", key, v, v.TTL)
			}
		}
		if found, err := c.GetMany(t.Context(), "nogroup", keys); !errors.Is(err, node.ErrUnknownGroup) || len(found) > 0 {
			t.Errorf("got %d values and %v, want ErrUnknownGroup", len(found), err)
		}
	})
}

func TestAClientGetsOmittedValuesInBatches(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes := s.start(1)
		g := nodetest.Group(t, nodes, "pages", node.GroupConfig{MaxBytes: 256 << 20})[0]
		keys, page := testKeys(600), strings.Repeat("x", 60<<10) // too much for two replies
		for _, key := range keys {
			mustSet(t, g, key, page+key)
		}
		const delay = 10 * time.Millisecond
		s.delayRequestsTo(nodes[0], delay)
		c, began := s.client(node.ClientConfig{Server: nodes[0].Self().HTTPAddr}), time.Now()
		found, err := c.GetMany(t.Context(), "pages", keys)
		if trips := time.Since(began) / (2 * delay); err != nil || trips > 180 {
			t.Errorf("got %v after the time of %d round trips", err, trips)
		}
		for _, key := range keys {
			if found[key].String() != page+key {
				t.Fatalf("%q has a wrong value of %d bytes", key, len(found[key].Data))
			}
		}
	})
}

func TestOriginErrorTextReachesClientsIfEnabled(t *testing.T) {
	nodes := nodetest.Start(t, 2)
	o := &origin{answer: func(context.Context, string) (node.Value, error) { return node.Value{}, errors.New("table is gone") }}
	nodetest.Group(t, nodes, "scores", node.GroupConfig{Load: o.load, ExposeErrors: true})
	for _, n := range nodes {
		c := newClient(t, node.ClientConfig{Server: n.Self().HTTPAddr})
		if _, err := c.Get(t.Context(), "scores", "Tom"); err == nil || err.Error() != "origin: table is gone" {
			t.Errorf("got %v", err)
		}
	}
}
