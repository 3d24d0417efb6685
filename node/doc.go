// Package node is a peer-to-peer read-through cache to embed in a program.
//
// A Node is one member of a cluster. A Group is a named set of keys with a Loader, which gets a
// key's value from the origin, such as a database:
//
//	n, err := node.New(node.Config{
//		Listen: "10.0.0.1:9999", Gossip: "10.0.0.1:7946", Secret: secret,
//	})
//	users, err := n.NewGroup("users", node.GroupConfig{MaxBytes: 1 << 30, Load: loadUser})
//	err = n.Join(ctx, "10.0.0.2:7946")
//	user, err := users.Get(ctx, "42")
//
// # What holds
//
//   - Each key has one owner, which all members compute from the same consistent-hash ring. The
//     owner loads the key once, however many callers on however many members ask for it.
//   - The owner takes the writes of a key in one order. A write that returns nil has taken effect
//     once, and one that fails once or never.
//   - While all members answer, all calls on a key are linearizable, Gets from copies included.
//     With GroupConfig.Replicas above 1, a Get that overlaps a write may return either value.
//   - Once Set, Remove or Purge has returned nil, no Get that begins later returns an older value,
//     on any member that can reach the key's owner.
//   - A write costs one request to the owner, and one for each replica and each copy of its key.
//   - A member that is paused or cut off drops the keys that were written meanwhile, and keeps the
//     others.
//   - If a member dies, Gets on the others go on, and load the keys that it owned again. With
//     GroupConfig.Replicas of 2 or more, they need not. Without an origin and without replicas, its
//     values are lost. Writes that needed it wait for the next owner, or fail.
//   - A call returns by the deadline of its context. A nil context means context.Background().
//
// On a static list, each write goes to all members instead. A Get that overlaps a write may then
// return either value. That is also so during an upgrade from a release without copies on lease.
// CHANGELOG.md names the releases by their commits, and says what else differs then.
//
// # How a Get works
//
// Group.Get looks in the group's store, which holds the keys that this node owns, and copies of
// keys of others. If the key is not there, and this node owns it, the Get joins the key's load:
// there is one at a time. The load asks members that may still hold the key after a change of the
// ring, and then the Loader. If another member owns the key, the Get joins the key's fetch: it asks
// the owner; if that does not answer, the next owner; and if that does not answer either, it loads
// the key here.
//
// A Get of another member is answered from the store or by a load, and never forwarded. So
// members whose rings differ for a moment cannot wait for each other.
//
// # Why a copy is never old
//
// The owner notes who has a copy, and revokes it before the key changes. A copy is served only
// while its member has a lease from the owner, which usually lasts half a second. So a member that
// does not answer a revocation delays the write until its lease has ended, and serves the copy no
// longer. A writer drops its own copy before it sends the write.
//
// # Locks
//
// Locks that are held together are taken in this order:
//
//  1. peers.Set.mu, Group.lastView.mu, and tenure.Node.mu.
//  2. handoff.Manager.mu, lender.mu of package nearcache, or log.mu of package tenure.
//  3. The lock of a shard of package keystate, and then those in its prefix.go.
//  4. The locks of package lru.
//
// The lock of task.Group may be taken while any other one is held. No lock is held while a Loader
// runs or a peer is asked.
package node
