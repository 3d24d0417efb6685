// Package groupcache has the API of github.com/golang/groupcache, on top of a node of this project.
// A program that uses groupcache changes the import, and nothing else:
//
//	import "github.com/p2pcache/p2pcache/node/groupcache"
//
// The documentation of golang/groupcache holds here as well. Processes with either package serve
// each other, so they can be replaced one by one.
//
// # What differs
//
//   - Groups that were used before there was a pool ask its peers as well, and load again what they
//     held before.
//   - While a peer is down, the next one loads its keys once for all processes.
//   - A Get ends when its context does. The Getter's context has the values of the caller's, but
//     not its type or its end, because other callers may wait for the same load. It is never nil.
//     It ends if all callers have left, and the load has taken ten seconds.
//   - A Getter that panics fails the Get with an error.
//   - The hot cache has copies of what is asked for often, and not of one value in ten.
//   - A full group evicts by recency and frequency, and copies take at most an eighth of it.
//   - Keys have up to 256 KiB, and values up to 1 GiB.
//   - The ring is this project's, and needs neither Replicas nor HashFn of HTTPPoolOptions.
//   - Stats counts what peers have asked for within a second.
//   - The first load and pools start goroutines, which last as long as the process.
//   - Mounting the pool that NewHTTPPool has registered does not panic.
//
// # How peers are asked
//
// The processes of a pool are members of a cluster, which HTTPPool.Node gives access to. They ask
// each other over a protocol that is faster than groupcache's, at the same address and path.
//
// Programs may depend on plain HTTP requests. So the pool sends such requests, in groupcache's
// protocol, if HTTPPool.Transport or HTTPPool.Context is set, if the URLs are https without a TLS
// configuration in HTTPPoolOptions.Node, or if the process is not one of the peers itself.
//
// # Who may write
//
// Everybody who reaches the pool may read, as with golang/groupcache. Nodes also write to each
// other, to remove keys and to hand over values. Without a Secret in HTTPPoolOptions.Node, the pool
// takes a write only with the ClientToken, or from the address of a peer and not through a proxy.
// So other programs on a peer's machine can write, and so can a proxy there that adds no field such
// as X-Forwarded-For. Set a Secret if there are such programs, or if the peers connect from other
// addresses than those in their URLs.
package groupcache
