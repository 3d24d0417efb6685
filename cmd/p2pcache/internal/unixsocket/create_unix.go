//go:build unix

package unixsocket

import (
	"io/fs"
	"math"
	"net"
	"os"
	"syscall"
)

// create sets the mode before it listens, so nobody can connect under a wider one. net.Listen has
// no step between the two, and the umask belongs to all goroutines.
func create(path string, mode fs.FileMode) (net.Listener, error) {
	fd, err := syscall.Socket(syscall.AF_UNIX, syscall.SOCK_STREAM, 0)
	if err != nil {
		return nil, err
	}
	syscall.CloseOnExec(fd)
	socket := os.NewFile(uintptr(fd), path)
	defer socket.Close() // the listener has a copy

	_ = socket.Chmod(mode) // Linux creates the file with this mode, less the umask; others fail
	if err := syscall.Bind(fd, &syscall.SockaddrUnix{Name: path}); err != nil {
		return nil, err
	}
	if err := os.Chmod(path, mode); err != nil {
		return nil, err
	}
	if err := syscall.Listen(fd, math.MaxUint16); err != nil { // the system lowers it to its limit
		return nil, err
	}
	return net.FileListener(socket)
}
