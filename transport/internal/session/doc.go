// Package session carries many requests at a time over one connection, in frames. The connection is
// upgraded from plain HTTP. Client is one side of it, and Server the other.
//
// docs/internals/protocol.md describes the upgrade and the kinds of frames. The comment of package
// auth has the rest about proofs and encryption.
//
// # Versions
//
// In the request for an upgrade, Gocache-Frames lists the versions that the client speaks,
// separated by commas. In the reply, it is the version that the server chose. So far there is only
// version 1.
//
// # Large frames
//
// Requests and replies with a value of 32 KiB or more have connections of their own, so that they
// never delay a small one.
//   - The client opens up to 8 of them when it needs them: to send a large value, or when it gets
//     the frame LARGE. It upgrades each like the first one, and names the session in
//     Gocache-Session.
//   - The server drops a reply that has no such connection after 30 s.
//   - Members keep four of them for their large orders, because the owner of a key may wait for
//     another large request before it answers.
//   - Large requests and replies may use any of them. All other frames go on the first connection,
//     and have at most 64 KiB.
//   - In a large frame, the value must be the last field, and must begin within the first 24 KiB.
//     If group and key are longer than 16 KiB together, the client uses HTTP: see
//     plainhttp.Sender.
//
// # Urgent requests
//
// A member sends the requests for wire.ViewGroup in a second session, which has its own slots and
// buffers.
//
// # Pings
//
// If a request waits and nothing arrives for half a second, the client sends a ping. A member that
// does not answer within a second has stopped, however slow its origin is.
//
// # The end of a session
//
// When one connection of a session ends, the whole session ends. The server closes a client that
// reads nothing for 30 s, or sends nothing for 90 s. A Client closes its session after 5 min
// without a request, or after 1 s if the session has carried only checks.
//
// The server waits up to 5 s for a proof, so a client that has none begins each connection with
// another frame. The server closes a client that may not send requests.
package session
