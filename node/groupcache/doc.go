// Package groupcache is a drop-in replacement for github.com/golang/groupcache that runs on a
// p2pcache [node.Node]. To migrate, change the import path:
//
//	import "github.com/p2pcache/p2pcache/node/groupcache"
//
// Use it as you use the original. Create a [Group] with [NewGroup] and a [Getter] that loads
// values, connect the processes with [NewHTTPPool] and [HTTPPool.Set], and read with [Group.Get].
// Processes with either package can serve each other, so you can migrate with a rolling deploy.
//
// For TTLs, writes and typed values, use package [node] or [github.com/p2pcache/p2pcache/node/memo]
// instead. The [migration guide] maps the APIs.
//
// # Differences from golang/groupcache
//
//   - A group that was used before the pool was created also uses the pool's peers, and reloads
//     what it had cached.
//   - While a peer is down and most are up, the next peer on the ring loads its keys, once for all
//     processes.
//   - If a peer is up but fails to deliver a key, this process loads and caches it, as the original
//     does. But each hit then asks that peer whether the key was invalidated, and the value is
//     dropped after 30 seconds without a hit.
//   - The first Gets of a process wait for a cluster that is about to form.
//   - A Get returns when its context is done. Because other callers may share the load, the
//     Getter's context has the values of the caller's context, but not its concrete type, deadline
//     or cancellation. It is never nil. It is canceled once the load has run for ten seconds and no
//     caller is waiting. The Getter runs on the caller's goroutine only if the caller's context can
//     never be done, like [context.Background].
//   - If a Getter panics, the Get returns an error.
//   - The hot cache keeps frequently requested keys, instead of a random tenth of the fetched
//     values. With plain HTTP (see below) or a custom [PeerPicker], it still keeps a random tenth.
//   - Eviction considers both recency and frequency. The hot cache takes at most an eighth of a
//     full group.
//   - Keys are limited to 256 KiB, and values to 1 GiB. Peers share a group only if its name is 1
//     to 255 bytes of UTF-8.
//   - Keys are placed by p2pcache's consistent hash, so [HTTPPoolOptions.Replicas] and
//     [HTTPPoolOptions.HashFn] are ignored.
//   - Requests from peers can take up to a second to appear in [Stats].
//   - The first load and the pool start goroutines that run until the process exits.
//   - Mounting the pool again after NewHTTPPool has registered it does not panic. But a pattern
//     that names nothing below the base path, such as "/_groupcache/{name}", does. Use
//     [NewHTTPPoolOpts] then.
//   - A process that is asked for a key in groupcache's protocol does not pass the request on in
//     that protocol. Its error replies have other statuses, and lack the Getter's message.
//
// # Peer protocol
//
// The processes of a pool are the members of a p2pcache cluster, which you can reach through
// [HTTPPool.Node]. They use a faster protocol than groupcache's, at the same address and path. It
// needs all HTTP methods, on the base path and on all paths below it.
//
// That protocol does not use [http.DefaultTransport], and upgrades its connections if it can. A
// middleware then sees only the upgrade, so the values that it adds to a request's context do not
// reach the Getter. If you depend on either, set [HTTPPool.Transport].
//
// Some programs depend on plain HTTP requests, so the pool falls back to groupcache's protocol if:
//
//   - [HTTPPool.Transport] or [HTTPPool.Context] is set;
//   - a peer URL has a path, or uses https while [HTTPPoolOptions.Node] has no TLS configuration;
//   - [HTTPPoolOptions.BasePath] is not a plain path with a slash at both ends; or
//   - the process is not in its own list of peers.
//
// Writes through the pool's node, such as Remove, then cannot reach all copies, and fail with
// [errors.ErrUnsupported].
//
// A Secret does not encrypt groupcache's protocol. A pool with a Secret therefore does not use it
// for http URLs, and loads the key in this process instead, unless it has EncryptionOff.
//
// # Without a majority
//
// A node caches only while it is in contact with a majority of its cluster. A pool with a list of
// peers keeps caching without one, as golang/groupcache does: it fetches each key from the listed
// peer that owns it, or loads the key itself. It drops those entries when it has a majority again.
//
// A write through the pool's node, such as Remove, therefore succeeds only if every listed peer has
// confirmed it, or is known to have stopped. It fails while one is unreachable, or runs
// golang/groupcache. A pool that has gossip and no list caches nothing without a majority.
//
// # Access control
//
// As with golang/groupcache, anyone who can reach the pool can read from it. Peers also write to
// each other, to invalidate keys and to hand off values. Without a Secret in
// [HTTPPoolOptions.Node], the pool accepts a write only if it carries the ClientToken, or comes
// from a peer's address and not through a proxy. With a ClientToken, that applies to reads too.
//
// Other programs on a peer's machine can therefore write, and so can a proxy on that machine that
// adds no header such as X-Forwarded-For. Set a Secret if that is a concern, or if peers connect
// from addresses other than those in their URLs.
//
// [migration guide]: https://github.com/p2pcache/p2pcache/blob/HEAD/docs/groupcache.md
package groupcache
