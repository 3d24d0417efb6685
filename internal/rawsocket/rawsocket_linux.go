//go:build linux && !race

package rawsocket

import (
	"syscall"
	"unsafe"
)

// These system calls bypass Go's scheduler. That is safe because sockets of Go's network poller
// never block. The scheduler would give the thread's processor to another thread after 20 µs, and
// to write the requests of hundreds of callers takes that long. A memcached hit is a fifth cheaper
// this way.

// Write is [syscall.Write] for a socket of Go's network poller.
func Write(fd uintptr, b []byte) (int, error) { return callSocket(syscall.SYS_WRITE, fd, b) }

// Read is [syscall.Read] for a socket of Go's network poller.
func Read(fd uintptr, b []byte) (int, error) { return callSocket(syscall.SYS_READ, fd, b) }

func callSocket(call, fd uintptr, b []byte) (int, error) {
	n, _, errno := syscall.RawSyscall(call, fd, uintptr(unsafe.Pointer(unsafe.SliceData(b))), uintptr(len(b)))
	if errno != 0 {
		return 0, errno
	}
	return int(n), nil
}
