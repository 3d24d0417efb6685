package integration_test

import (
	"context"
	"fmt"
	"reflect"
	"time"

	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/internal/authority"
	"github.com/p2pcache/p2pcache/node/internal/handoff"
	"github.com/p2pcache/p2pcache/node/internal/hlc"
	"github.com/p2pcache/p2pcache/node/internal/inspect"
	nodemachine "github.com/p2pcache/p2pcache/node/internal/machine"
	"github.com/p2pcache/p2pcache/node/internal/message"
	"github.com/p2pcache/p2pcache/node/internal/peers"
)

// fieldOf returns the field of type T in a struct, even if it is unexported. That keeps hooks for
// fault injection out of package node. It panics unless there is exactly one such field.
func fieldOf[T, S any](owner *S) *T {
	var found []*T
	fields := reflect.ValueOf(owner).Elem()
	for i := range fields.NumField() {
		if field := fields.Field(i); field.Type() == reflect.TypeFor[T]() {
			found = append(found, (*T)(field.Addr().UnsafePointer()))
		}
	}
	if len(found) != 1 {
		panic(fmt.Sprintf("%T has %d fields of type %v, want 1", owner, len(found), reflect.TypeFor[T]()))
	}
	return found[0]
}

func machineOf(cfg *node.Config) *nodemachine.Machine { return nodemachine.Of(cfg) }

func clientMachineOf(cfg *node.ClientConfig) *nodemachine.Machine {
	return fieldOf[nodemachine.Machine](cfg)
}

func peersOf(n *node.Node) *peers.Set          { return fieldOf[peers.Set](n) }
func authorityOf(n *node.Node) *authority.Node { return fieldOf[authority.Node](n) }
func clockOf(n *node.Node) *hlc.Clock          { return fieldOf[hlc.Clock](n) }
func handoffOf(n *node.Node) *handoff.Manager  { return fieldOf[handoff.Manager](n) }

// seal makes n store nothing any more, like a member that has left.
func seal(n *node.Node) { authorityOf(n).Stop() }

// peekAt asks a member for what it holds of a key, and reports whether it holds anything.
func peekAt(g *node.Group, member, key string) bool {
	v := inspect.Of(g).View()
	ctx, cancel := context.WithTimeout(context.Background(), 250*time.Millisecond)
	defer cancel()
	_, err := message.Peek{View: v.Tag}.Send(ctx, v.Find(member), g.Name(), key)
	return err == nil
}

// invalidateLocally invalidates a key on one member, and tells no other.
func invalidateLocally(g *node.Group, key string) {
	inside := inspect.Of(g)
	inside.Propagation.Store.Remove(inside.Store.Space.Hash(key), key, 0)
}

// evict drops keys from one member's store, as if it needed the room.
func evict(g *node.Group, keys ...string) {
	for _, key := range keys {
		inspect.Of(g).Store.Raw.Remove(key)
	}
}
