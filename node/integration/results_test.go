package integration_test

import (
	"context"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/p2pcache/p2pcache/internal/hook"
	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/nodetest"
)

// byteReads returns each way in which a caller gets the bytes of a key.
func byteReads(ctx context.Context, g *node.Group, client *node.Client) map[string]func(key string) []byte {
	raw := node.NewTyped(g, node.Codec[[]byte]{Unmarshal: func(data []byte) ([]byte, error) { return data, nil }})
	touch := node.Update{Op: node.Touch, TTL: time.Hour}
	return map[string]func(string) []byte{
		"Get":           func(key string) []byte { return orZero(g.Get(ctx, key)).Data },
		"GetItem":       func(key string) []byte { return orZero(g.GetItem(ctx, key)).Data },
		"GetMany":       func(key string) []byte { return orZero(g.GetMany(ctx, []string{key}))[key].Data },
		"GetItems":      func(key string) []byte { return orZero(g.GetItems(ctx, []string{key}))[key].Data },
		"Typed.Get":     func(key string) []byte { return orZero(raw.Get(ctx, key)) },
		"Typed.GetMany": func(key string) []byte { return orZero(raw.GetMany(ctx, []string{key}))[key] },
		"Download.Get":  func(key string) []byte { return orZero(hook.Of(g).NewDownload(key).Get(ctx, key)).Data },
		"Client.Get":    func(key string) []byte { return orZero(client.Get(ctx, g.Name(), key)).Data },
		"Update":        func(key string) []byte { return orZero(g.Update(ctx, key, touch)).Data },
		"UpdateMany": func(key string) []byte {
			updates := []node.KeyUpdate{{Key: key, Update: touch}}
			g.UpdateMany(ctx, updates)
			return updates[0].Item.Data
		},
	}
}

// orZero drops an error, which then shows as a missing value.
func orZero[T any](v T, _ error) T { return v }

func TestCallerMayModifyItsBytes(t *testing.T) {
	nodes, o := nodetest.Start(t, 2), echo()
	groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{Load: o.load})
	client, err := node.NewClient(node.ClientConfig{Server: nodes[0].Self().HTTPAddr})
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	keys := []string{ownedBy(nodes[0], "scores", 1)[0], ownedBy(nodes[1], "scores", 1)[0]}
	for _, key := range keys {
		clear(orZero(groups[0].Get(t.Context(), key)).Data)
		for name, read := range byteReads(t.Context(), groups[0], client) {
			for range 3 {
				data := read(key)
				if string(data) != key {
					t.Fatalf("%s of %q returns %q", name, key, data)
				}
				clear(data)
			}
		}
		mustGet(t, groups[1], key, key)
	}
	if loads := int(o.calls.Load()); loads != len(keys) {
		t.Errorf("%d loads of %d keys", loads, len(keys))
	}
}

func TestValuesOfABatchDoNotOverlap(t *testing.T) {
	valueOf := func(key string) string { return strings.Repeat(key, int(key[len(key)-1]-'0')*100) }
	g := single(t, node.GroupConfig{Load: func(_ context.Context, key string) (node.Value, error) {
		return node.Value{Data: []byte(valueOf(key))}, nil
	}})
	keys := testKeys(100)
	for range 2 {
		found, err := g.GetMany(t.Context(), keys)
		for _, key := range keys {
			data := found[key].Data
			if string(data) != valueOf(key) {
				t.Fatalf("%q has the wrong value; the error is %v", key, err)
			}
			clear(data[:cap(data)])
		}
	}
}

func TestCallersOfOneLoadAndItsLoaderShareNoBytes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		buffer := make([]byte, 3)
		fill := func() node.Value {
			time.Sleep(time.Second) // all callers join
			copy(buffer, "630")
			return node.Value{Data: buffer}
		}
		for name, cfg := range map[string]node.GroupConfig{
			"Load": {Load: func(_ context.Context, key string) (node.Value, error) {
				if key != "Tom" { // its load runs at the same time, so it must not use the buffer
					return node.Value{}, node.ErrNotFound
				}
				return fill(), nil
			}},
			"LoadMany": {LoadMany: func(context.Context, []string) (map[string]node.Value, error) {
				return map[string]node.Value{"Tom": fill()}, nil
			}},
		} {
			g := single(t, cfg)
			var callers sync.WaitGroup
			var first, second node.Value
			var text string
			callers.Go(func() { first = orZero(g.GetMany(t.Context(), []string{"Tom", "Ann"}))["Tom"] })
			synctest.Wait()
			callers.Go(func() { second, _ = g.Get(t.Context(), "Tom") })
			callers.Go(func() { text, _ = g.GetString(t.Context(), "Tom") })
			callers.Wait()
			clear(buffer)
			clear(first.Data)
			if second.String() != "630" || text != "630" {
				t.Errorf("%s: the other callers have %q and %q", name, second, text)
			}
		}
	})
}

func TestLoaderMayModifyThePreviousValue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		g := single(t, node.GroupConfig{TTL: time.Minute, Load: func(ctx context.Context, _ string) (node.Value, error) {
			node.KeepForPrevious(ctx)
			if old, ok := node.Previous(ctx); ok {
				clear(old.Data)
				return node.Value{}, node.ErrUnchanged
			}
			return node.Value{Data: []byte(time.Now().String())}, nil
		}})
		loaded := orZero(g.Get(t.Context(), "Tom")).String()
		time.Sleep(time.Hour)
		mustGet(t, g, "Tom", loaded)
	})
}

func TestTheCommandsGroupsCopyNoResult(t *testing.T) {
	var cfg node.GroupConfig
	hook.Set(&cfg, hook.GroupConfig{NoCopy: true})
	g := single(t, cfg)
	mustSet(t, g, "Tom", "630")
	one := orZero(g.GetItem(t.Context(), "Tom"))
	many := orZero(g.GetItems(t.Context(), []string{"Tom"}))
	if &one.Data[0] != &many["Tom"].Data[0] {
		t.Error("the value was copied")
	}
}
