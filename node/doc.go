// Package node is a distributed read-through cache that runs inside your Go processes, with no
// cache server and no external coordinator.
//
// The processes, called members, discover each other by SWIM gossip. A majority agrees on each
// change of members, and consistent hashing gives each key one owner. On a miss, the owner loads
// the key from the origin, such as a database. Concurrent callers on all members share that load
// (singleflight), which prevents cache stampedes. Other members keep the keys that they read in a
// coherent near cache: most reads never leave the process, and a write revokes the near-cache
// copies before it returns.
//
// # The names that a program needs
//
// In the order of use:
//
//  1. [ConfigFromEnv] returns a [Config], with which [Start] starts a [Node].
//  2. [Node.NewGroup] creates a [Group] from a [GroupConfig].
//  3. The group's [Loader] returns a [Value], or [ErrNotFound].
//  4. [Group.Get] reads a key, and [Group.Remove] invalidates it.
//  5. [Node.Ready] answers the readiness probe, and [Node.Leave] shuts the member down.
//
// Most other names are for tools, and a program can ignore them:
//
//   - Statistics: [Stats], [GroupStats], [Problem], and the types of their fields.
//   - The client: [Client] and [ClientConfig], for jobs that are not members.
//   - Hooks for servers, such as [Gateway], [WithHint] and [CheckGroup].
//
// # Choosing a package
//
// This package provides the cluster member, [Node], and a cache of byte slices, [Group]. Most
// programs create a Node here, and cache through one of the packages that build on it:
//
//   - [github.com/p2pcache/p2pcache/node/memo] caches typed functions, such as SQL queries.
//     Invalidating a row also invalidates the lists and pages that were computed from it. Start
//     here if you cache a database.
//   - [github.com/p2pcache/p2pcache/node/pgmemo] invalidates memo's caches when PostgreSQL commits
//     a change, so you write no invalidation code.
//   - [github.com/p2pcache/p2pcache/node/objects] caches files and other large values in chunks.
//   - [github.com/p2pcache/p2pcache/node/groupcache] has the API of golang/groupcache, for
//     migrating by a change of import path.
//
// For testing and operations:
//
//   - [github.com/p2pcache/p2pcache/node/nodetest] starts a cluster inside a test.
//   - [github.com/p2pcache/p2pcache/node/nodeadmin] serves the admin dashboard, health checks and
//     metrics.
//   - [github.com/p2pcache/p2pcache/node/nodeprom] adds the metrics to your Prometheus registry.
//
// # Starting a node and joining a cluster
//
// Each process starts a member, and then creates its groups (error handling is omitted):
//
//	cfg, err := node.ConfigFromEnv() // P2PCACHE_SECRET_FILE and P2PCACHE_JOIN are enough
//	n, err := node.Start(ctx, cfg)
//	defer n.Leave(context.Background())
//	users, err := n.NewGroup("users", node.GroupConfig{
//		MaxBytes: 1 << 30,
//		TTL:      time.Hour,
//		Load:     loadUser,
//	})
//
// Groups with the same name on different members form one cache. Until most seeds are up, the node
// reads through and keeps trying in the background. Call [Node.Ready] in your readiness probe.
// [New] and [Node.Join] are the two steps of [Start].
//
// The zero [Config] is a standalone node that opens no port. Where gossip is blocked,
// [Node.SetPeers] sets a static member list. A process can also use the cache without being a
// member, through a [Client].
//
// # Reading
//
// A group's [Loader] reads one key from the origin, or returns [ErrNotFound]:
//
//	func loadUser(ctx context.Context, id string) (node.Value, error) {
//		var name []byte
//		err := db.QueryRowContext(ctx, "SELECT name FROM users WHERE id = $1", id).Scan(&name)
//		if errors.Is(err, sql.ErrNoRows) {
//			err = node.ErrNotFound
//		}
//		return node.Value{Data: name}, err
//	}
//
// [Group.Get] returns the value from local memory if it can, and otherwise asks the key's owner,
// which calls the Loader on a miss. If the owner does not respond, Get asks a replica, waits
// briefly for the next owner, and finally loads the key itself, without caching it.
//
//	v, err := users.Get(ctx, "42")
//
// [Group.GetMany] reads a batch of keys, and [GroupConfig.LoadMany] lets each owner load its share
// in one query. [GroupConfig.MaxLoads] limits the concurrency that the origin sees, and sheds
// excess load. [Typed] encodes and decodes values for you.
//
// Calls return by the deadline of their context. A nil context means [context.Background].
//
// # Invalidation and writes
//
// After you commit a change to the origin, invalidate the key with [Group.Remove], on any member:
//
//	_, err = db.ExecContext(ctx, "UPDATE users SET name = $1 WHERE id = $2", "Ada", "42")
//	err = users.Remove(ctx, "42")
//
// Once Remove has returned nil, no member serves the previous value, even if a load of it was in
// progress. A failed invalidation is retried in the background. [Group.RemovePrefix] and
// [Group.Purge] invalidate many keys at once.
//
// [Group.Set] stores a value directly. [Group.Update] provides memcached's atomic operations, such
// as add, compare-and-swap and increment. Neither writes to the origin. A group without a Loader
// holds only what is written to it. A write costs one request to the key's owner, plus one for each
// replica and each near-cache copy of the key.
//
// # Expiry and stale serving
//
// By default, a value stays cached until it is invalidated or evicted. These settings change that:
//
//   - [GroupConfig.TTL] is the default time to live. A Loader can set [Value.TTL] for each value.
//   - [GroupConfig.Jitter] spreads out the expiry of values that were loaded together.
//   - [GroupConfig.RefreshAhead] reloads hot keys shortly before they expire, and is on by default.
//   - [GroupConfig.NegativeTTL] caches "not found" results.
//   - [GroupConfig.StaleFor] serves an expired value while it is reloaded (stale-while-revalidate).
//   - [GroupConfig.StaleIfError] serves an expired value if the origin fails or is slow
//     (stale-if-error).
//
// An invalidated value is never served stale.
//
// # Consistency
//
// The owner of a key serializes its writes. A write that returns nil was applied exactly once, and
// a failed write at most once, except that a retried invalidation may be applied repeatedly. Once
// a write has returned nil, no later Get returns an older value on any member, even in a partition,
// a pause or a crash.
//
// While all members are responsive, the calls on a key are linearizable, including reads from the
// near cache. However, Gets that overlap a write may see the old and the new value in any order if
// the origin has changed, or if [GroupConfig.Replicas] is above 1.
//
// If a member with a near-cache copy does not respond, a write waits until that copy's lease
// expires: half a second with the default gossip profile.
//
// # Failures
//
// If a member crashes, Gets on the others continue, and reload its keys from the origin. With
// Replicas of 2 or more, a replica serves them instead. Values that have neither an origin nor a
// replica are lost. Writes that needed the member wait until the others have excluded it and its
// lease has ended, which takes a few seconds, or fail with an [*UnreachableError].
//
// A member serves from memory only under a lease from a majority of its cluster. Without one, as on
// the smaller side of a network partition, its Gets call the Loader and cache nothing. Writes, and
// Gets in a group without an origin, fail with [ErrNoQuorum]. Survivors go on without a majority if
// they have evidence that the others are dead, or after [Node.ForgetLost]. A host that vanishes
// leaves no evidence, so run three members or more. [Config.MinMembers] changes the quorum. The
// [guarantees] page lists each guarantee with its exceptions.
//
// # Monitoring
//
// [Node.Stats] returns the counters of the node and its groups. [Stats.Problems] lists what needs
// an operator's attention now, such as a failing origin, each with a remedy. The metrics and the
// admin dashboard show the same list, and [AddStats] adds your program's own problems to it.
//
// # Shutdown
//
// Call [Node.Leave] before the process exits. It hands off the node's entries to their next owners,
// so a rolling deploy does not empty the cache:
//
//	<-ctx.Done() // for example, from signal.NotifyContext
//	err = server.Shutdown(context.Background())
//	err = n.Leave(context.Background()) // limited by Config.DrainTimeout
//
// Use [Config.BeforeClose] to keep your own servers running during the handoff, and
// [Config.SnapshotDir] to keep entries across a restart of the whole cluster. [Node.Close] stops
// the node immediately, which the other members treat as a crash.
//
// [guarantees]: https://github.com/p2pcache/p2pcache/blob/HEAD/docs/trust.md
package node
