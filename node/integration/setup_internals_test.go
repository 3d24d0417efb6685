package integration_test

import (
	"context"
	"fmt"
	"reflect"

	"github.com/p2pcache/p2pcache/lru"
	"github.com/p2pcache/p2pcache/membership"
	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/internal/handoff"
	"github.com/p2pcache/p2pcache/node/internal/hlc"
	"github.com/p2pcache/p2pcache/node/internal/inspect"
	"github.com/p2pcache/p2pcache/node/internal/load"
	nodemachine "github.com/p2pcache/p2pcache/node/internal/machine"
	"github.com/p2pcache/p2pcache/node/internal/memberstate"
	"github.com/p2pcache/p2pcache/node/internal/peers"
	"github.com/p2pcache/p2pcache/node/internal/tenure"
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

func peersOf(n *node.Node) *peers.Set           { return fieldOf[peers.Set](n) }
func tenureOf(n *node.Node) *tenure.Node        { return fieldOf[tenure.Node](n) }
func clockOf(n *node.Node) *hlc.Clock           { return fieldOf[hlc.Clock](n) }
func handoffOf(n *node.Node) *handoff.Manager   { return fieldOf[handoff.Manager](n) }
func gossipOf(n *node.Node) *membership.Cluster { return *fieldOf[*membership.Cluster](n) }

// isJoining reports whether the other members may not know n.
func isJoining(n *node.Node) bool { return fieldOf[memberstate.Node](n).IsJoining() }

// seal makes n store nothing any more, like a member that has left.
func seal(n *node.Node) { fieldOf[memberstate.Node](n).Seal() }

// peekAt asks a member for what it holds of a key, and reports whether it holds anything.
func peekAt(g *node.Group, member, key string) bool {
	inside := inspect.Of(g)
	holders := []*peers.Peer{inside.Propagation.Peers.View().Find(member)}
	hash := inside.Store.Space.Hash(key)
	out, ok := fieldOf[load.Runner](g).Find(inside.Propagation.Context, hash, key, lru.Owned, holders, nil)
	return ok && out.Keep != nil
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

// noteMissed notes that another member has missed a write.
func noteMissed(g *node.Group, member *node.Node) {
	inside := inspect.Of(g)
	id := tenure.ID(fieldOf[memberstate.Node](member).ID())
	inside.Propagation.Claim.Missed(id, tenure.Write{Key: "missed", Version: inside.Store.Clock.NowWrite()})
}

// spread journals an invalidation that no other member knows of, as a restore does.
func spread(ctx context.Context, g *node.Group, key string) {
	inside := inspect.Of(g)
	write := tenure.Write{Key: key, Version: inside.Store.Clock.NowWrite()}
	inside.Propagation.Claim.Spread(ctx, []tenure.Write{write})
}

// takesEntries reports whether a member would store the entries of another one at this moment.
func takesEntries(receiver, sender *node.Node) bool {
	ended, cancel := context.WithCancel(context.Background())
	cancel()
	id := tenure.ID(fieldOf[memberstate.Node](sender).ID())
	return tenureOf(receiver).MayTakeFrom(ended, id, 0)
}
