// Package unixsocket listens on a Unix socket whose file mode says who may connect.
package unixsocket

import (
	"errors"
	"fmt"
	"io/fs"
	"net"
	"os"
	"sync"
	"syscall"
	"time"
)

// MaxPath is the length of the longest path of a socket on this system, in bytes.
const MaxPath = len(syscall.RawSockaddrUnix{}.Path) - 1

// Listen creates a socket with the given mode, whatever the umask is. It replaces a socket that a
// dead process has left behind, but no other file. If a process listens at path, the error is
// syscall.EADDRINUSE. Closing the listener removes the file.
func Listen(path string, mode fs.FileMode) (net.Listener, error) {
	if err := removeStale(path); err != nil {
		return nil, err
	}
	l, err := create(path, mode)
	if err != nil {
		return nil, fmt.Errorf("cannot create the socket %s: %w", path, err)
	}
	file, err := os.Lstat(path)
	if err != nil {
		l.Close()
		return nil, err
	}
	return &listener{Listener: l, path: path, file: file}, nil
}

// removeStale removes the socket at path if nobody listens on it.
func removeStale(path string) error {
	switch file, err := os.Lstat(path); {
	case errors.Is(err, fs.ErrNotExist):
		return nil
	case err != nil:
		return err
	case file.Mode().Type() != fs.ModeSocket:
		return fmt.Errorf("%s exists and is not a socket; remove it, or choose another path", path)
	}
	switch conn, err := net.DialTimeout("unix", path, time.Second); {
	case err == nil:
		conn.Close()
		return syscall.EADDRINUSE
	case !errors.Is(err, syscall.ECONNREFUSED):
		return fmt.Errorf("cannot check whether the existing socket is in use: %w", err)
	}
	return os.Remove(path)
}

type listener struct {
	net.Listener
	path     string
	file     fs.FileInfo
	removing sync.Once
}

// Close removes the file, unless another process has put its own there.
func (l *listener) Close() error {
	l.removing.Do(func() {
		if now, err := os.Lstat(l.path); err == nil && os.SameFile(now, l.file) {
			_ = os.Remove(l.path) // if it stays, the next Listen replaces it
		}
	})
	return l.Listener.Close()
}
