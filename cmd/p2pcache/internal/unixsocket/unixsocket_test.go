//go:build unix

package unixsocket_test

import (
	"errors"
	"io/fs"
	"net"
	"os"
	"syscall"
	"testing"

	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/unixsocket"
)

// path is relative, because a temporary directory may have too long a name.
const path = "./socket"

func listen(t *testing.T, mode fs.FileMode) net.Listener {
	t.Helper()
	l, err := unixsocket.Listen(path, mode)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { l.Close() })
	return l
}

func wantListening(t *testing.T) {
	t.Helper()
	conn, err := net.Dial("unix", path)
	if err != nil {
		t.Fatal(err)
	}
	conn.Close()
}

func TestTheModeDoesNotDependOnTheUmask(t *testing.T) {
	t.Chdir(t.TempDir())
	defer syscall.Umask(syscall.Umask(0))
	for umask, mode := range map[int]fs.FileMode{0: 0o700, 0o077: 0o770} {
		syscall.Umask(umask)
		l := listen(t, mode)
		if file, err := os.Stat(path); err != nil || file.Mode().Perm() != mode {
			t.Errorf("%v, %v, want the mode %v", file, err, mode)
		}
		l.Close()
		if _, err := os.Stat(path); !errors.Is(err, fs.ErrNotExist) {
			t.Errorf("after Close: %v, want no file", err)
		}
	}
}

func TestOnlyAStaleSocketIsReplaced(t *testing.T) {
	t.Chdir(t.TempDir())
	other, err := net.ListenUnix("unix", &net.UnixAddr{Name: path})
	if err != nil {
		t.Fatal(err)
	}
	if _, err := unixsocket.Listen(path, 0o700); !errors.Is(err, syscall.EADDRINUSE) {
		t.Errorf("at a live socket: %v", err)
	}
	wantListening(t)
	other.SetUnlinkOnClose(false)
	other.Close()

	if err := errors.Join(os.WriteFile("file", nil, 0o600), os.Symlink(path, "link"), os.Mkdir("directory", 0o700)); err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{"file", "link", "directory"} {
		if _, err := unixsocket.Listen(name, 0o700); err == nil {
			t.Errorf("a %s was replaced", name)
		}
		if _, err := os.Lstat(name); err != nil {
			t.Error(err)
		}
	}
	listen(t, 0o700)
	wantListening(t)
}

func TestCloseLeavesTheSocketOfASuccessor(t *testing.T) {
	t.Chdir(t.TempDir())
	first := listen(t, 0o700)
	if err := os.Remove(path); err != nil {
		t.Fatal(err)
	}
	listen(t, 0o700)
	first.Close()
	wantListening(t)
}
