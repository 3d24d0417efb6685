//go:build unix

package textfile_test

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	"github.com/p2pcache/p2pcache/internal/textfile"
)

func namedPipe(t *testing.T) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "pipe")
	if err := syscall.Mkfifo(path, 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

func wantReadError(t *testing.T, path, want string) {
	t.Helper()
	if _, err := textfile.Read(path, 4); err == nil || !strings.Contains(err.Error(), want) || !strings.Contains(err.Error(), path) {
		t.Errorf("got %v, want an error with the path and %q", err, want)
	}
}

func TestReadRefusesAnEndlessFile(t *testing.T) {
	wantReadError(t, "/dev/zero", "size limit of 4 bytes")
}

func TestReadRefusesAPipeWithoutAWriter(t *testing.T) {
	t.Parallel()
	wantReadError(t, namedPipe(t), "no process is writing")
}

func TestReadRefusesAPipeThatNeverEnds(t *testing.T) {
	t.Parallel()
	path := namedPipe(t)
	writer, err := os.OpenFile(path, os.O_RDWR, 0) // unlike O_WRONLY, it waits for no reader
	if err != nil {
		t.Fatal(err)
	}
	defer writer.Close()
	wantReadError(t, path, "timed out")
}

// A shell passes such a path for <(command).
func TestReadReturnsTheOutputOfACommand(t *testing.T) {
	reader, writer, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	defer reader.Close()
	writer.WriteString("text")
	writer.Close()
	if got, err := textfile.Read(fmt.Sprint("/dev/fd/", reader.Fd()), 4); string(got) != "text" || err != nil {
		t.Errorf("got %q, %v", got, err)
	}
}
