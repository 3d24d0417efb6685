//go:build unix && (race || !linux)

package rawsocket

import "syscall"

// The race detector needs these system calls. From them it learns that everything before a write
// happens before the read at the other end.

// Write is [syscall.Write] for a socket of Go's network poller.
func Write(fd uintptr, b []byte) (int, error) { return syscall.Write(int(fd), b) }

// Read is [syscall.Read] for a socket of Go's network poller.
func Read(fd uintptr, b []byte) (int, error) { return syscall.Read(int(fd), b) }
