// Package transport is the RPC layer of p2pcache: the client and server for the HTTP-based protocol
// under /_gocache/.
//
// The API of this package may change in any release.
//
// Most programs do not use it directly. Use package [github.com/p2pcache/p2pcache/node] to run a
// member, and [github.com/p2pcache/p2pcache/node.Client] to call a cluster from outside. This
// package only sends a request to a given address: it knows nothing about membership or key
// ownership.
//
// # Servers and clients
//
// A [Server] decodes each request into a [Request], passes it to a [Handler], and encodes the
// returned [Response]. Create one with [NewServer], and either call [Server.Start] with a listener
// or mount it as an [net/http.Handler]. A Handler has two methods:
//
//	Serve(ctx context.Context, r Request) Response
//	MaxValueBytes(group string) (int, bool)
//
// It can implement optional interfaces, such as [CachedHandler] and [StreamHandler], for fast paths
// and streaming.
//
// A [Client] talks to one server. Create one with [NewClient], and send requests with [Client.Do].
// If the server supports it, the client upgrades its HTTP connection to a binary protocol that
// multiplexes requests, called frames. Keys can be any byte strings; in plain HTTP, they are
// percent-encoded in the path.
//
// # Errors
//
// An error that the server reports, such as a missing key, arrives as the [Code] of a Response, and
// is the same on both sides. A Client returns a Go error only if it received no response.
//
// # Authentication and encryption
//
// Members share a [ServerConfig.Key], with which they authenticate each other and encrypt their
// connections: see [Encryption]. Clients outside the cluster can send a bearer [ServerConfig.Token]
// instead. Only [ServerConfig.TLS] and [ClientConfig.TLS] encrypt their traffic.
//
// The [protocol specification] describes the protocol for clients in other languages.
//
// [protocol specification]: https://github.com/p2pcache/p2pcache/blob/HEAD/docs/protocol.md
package transport

// The comment of package internal/wire describes the messages that only members send. Those of
// internal/session and internal/auth describe frames, signatures and encryption.
