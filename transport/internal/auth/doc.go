// Package auth decides who may ask and who may answer: signatures, proofs, encryption, replays,
// tokens, and whether a request comes from this machine.
//
// Signatures and proofs are HMAC-SHA256. Their key is 32 bytes of HKDF-SHA256 of the secret,
// without a salt, with the info "p2pcache http 1". The secret is a line of its file, without the
// white space around it.
//
// # Signed requests
//
// If there is a secret, every request of a member in plain HTTP has this field:
//
//	Gocache-Auth: <Unix time in ms> <session> <number> <HMAC-SHA256 in hex>
//
// The session is any word that only this sender uses. The number counts the sender's writes from 1.
// It is 0 for reads, including POST. The HMAC covers these parts, each followed by a line feed,
// except the last:
//  1. the first three parts of Gocache-Auth, with the spaces between them
//  2. the method
//  3. the escaped path and, if there is a query, a question mark and the query
//  4. the values of Gocache-Hop, Gocache-Ttl, Cache-Control and Gocache-Version, each as a part of
//     its own, and empty if the field is absent; several lines of Cache-Control are joined by
//     commas
//  5. only if the request has Gocache-Receiver: its value
//  6. only if the request has Gocache-Member: "member", a space, and its value
//  7. only if the request has Gocache-Flags: "flags", a space, and its value
//  8. only if the request has Gocache-Sender: "sender", a space, and its value; then the same for
//     Gocache-Wants, with "wants", and for Gocache-View, with "view"
//  9. the 32 bytes of the body's SHA-256
//
// A member accepts a time that differs from its own by up to five minutes. It accepts each write of
// a session once, and no later than ten minutes after its time.
//
// A request with a body must have "Content-Digest: sha-256=:BASE64:", as in RFC 9530, so that the
// member can verify the signature before it reads the body.
//
// # Receivers
//
// A signed write names its receiver, so that nobody can replay it at another member. Each member
// has a word for itself, which changes at each start. It sends that word in Gocache-Receiver in
// every reply to a signed request, also to HEAD /_gocache/. A write for another receiver is
// unauthorized, and the reply has the right word.
//
// So all signed writes of a sender must reach the same member. If a load balancer spreads them, the
// sender needs frames or the token. A signed write that names no receiver is accepted, but can be
// replayed at another member.
//
// # Signed replies
//
// The reply to a signed request is signed in Gocache-Proof, unless the request is refused for lack
// of Content-Digest. A sender that has the secret trusts no other reply. Before a member sends keys
// or values in plain HTTP, it checks the proof in the reply to a signed request for /_gocache/. The
// HMAC covers these parts, each followed by a line feed, except the last:
//  1. "gocache reply"
//  2. the request's Gocache-Auth
//  3. the status in digits
//  4. each field of the reply whose name begins with "Gocache-", except the proof, as "Name:
//     value", sorted by bytes
//  5. the 32 bytes of the SHA-256 of the body that was sent
//
// # Proofs in frames
//
// The server sends its proof in Gocache-Proof, in hex, and the client sends its own as its first
// frame. A proof covers these parts, each followed by a line feed:
//  1. "gocache frames"
//  2. the version, which is "1"
//  3. "server" or "client", for the side that proves
//  4. the value of Gocache-Host or, if there is none, of Host
//  5. the session: from the reply on the first connection, and from the request on further ones
//  6. the client's nonce, which is a word of up to 128 bytes that is never used again
//  7. the server's nonce
//  8. only if the request has Gocache-Member: "member", a space, and its value as it was sent
//
// A client that names no member cannot tell if the server forwards the connection to another one.
// Unless they are encrypted, the frames themselves are not protected.
//
// # Encryption
//
// docs/internals/protocol.md describes the offer, the key pair and the TLS handshake. The ALPN
// protocol is the hash of all parts of a proof, including the eighth, and then of a line with
// "process", a space, and the value of Gocache-Process, or 0 if there is none. Each side presents
// the key pair of the secret in use, and accepts that of any of its secrets.
//
// A server answers "on" if both settings are auto, or if either is required. Under TLS with
// certificates, a client offers off, and a server's required counts as auto. So there is a second
// layer only if a proxy adds or removes the first one.
//
// A server with required sends no proof to a client that makes no offer, because that client would
// send its first requests along with its own proof. A client that refuses a server's answer sends
// no proof either, because whoever is in between could keep the connection.
//
// A tunnel is an encrypted connection with HTTP inside. It grants nothing by itself: its requests
// are signed, and never count as local. Nobody can replay them, so their times are not checked.
//
// # Without a signature
//
// A member answers clients that have the token. If it has no token, it answers clients on its own
// machine, unless a proxy is in between or --require-auth is set. A wrong token is unauthorized
// everywhere. An address for outside clients serves no members.
//
// With a token and no secret, a claim to be a member counts only from a member's host. With
// neither, a member answers everybody who reaches its listeners. In another server, it answers only
// its own machine, unless it is configured as insecure.
//
// A browser on loopback must use an address or "localhost" as the host name. Any other name could
// belong to a web site that made it point to this machine. The member recognizes a browser by
// Accept-Language.
package auth
