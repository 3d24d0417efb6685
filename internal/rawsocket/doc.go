// Package rawsocket reads and writes non-blocking sockets on Unix, inside the callbacks of a
// [syscall.RawConn]. [NewReader] and [TryWriter] do that for a connection.
package rawsocket
