package main_test

import (
	"fmt"
	"os"
	"runtime"
	"strings"
	"testing"

	p2pcache "github.com/p2pcache/p2pcache/cmd/p2pcache"
)

// endless is a reader that never ends.
type endless struct{ read int }

func (e *endless) Read(p []byte) (int, error) {
	e.read += len(p)
	return len(p), nil
}

func TestOversizedInputFileIsNotRead(t *testing.T) {
	startNode(t)
	for _, size := range []int64{1 << 31, 1 << 40} {
		sparse := file(t, "sparse", "")
		if err := os.Truncate(sparse, size); err != nil {
			t.Fatal(err)
		}
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		r := p2p("", "put", "notes", "k", "--file", sparse)
		runtime.ReadMemStats(&after)
		wantError(t, r, 2, "exceeds the maximum size of 2147483647")
		if took := after.TotalAlloc - before.TotalAlloc; took > 64<<20 {
			t.Errorf("%d bytes: took %d bytes of memory", size, took)
		}
	}
}

func TestAValueIsReadFromFilesAndPipesAlone(t *testing.T) {
	startNode(t)
	wantError(t, p2p("", "put", "notes", "k", "--file", t.TempDir()), 2, "must be a file, not a directory")
	want(t, p2p("", "put", "notes", "k", "--file", os.DevNull), 0, "")
	want(t, p2p("", "get", "notes", "k"), 0, "")
	if _, err := os.Stat("/dev/zero"); err == nil {
		wantError(t, p2p("", "put", "notes", "k", "--file", "/dev/zero"), 2, "must be a file, not a device")
	}
	read, write, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	defer read.Close()
	if _, err := write.WriteString("of a pipe"); err != nil {
		t.Fatal(err)
	}
	write.Close()
	pipe := fmt.Sprintf("/dev/fd/%d", read.Fd())
	if _, err := os.Stat(pipe); err == nil {
		want(t, p2p("", "put", "notes", "k", "--file", pipe), 0, "")
		want(t, p2p("", "get", "notes", "k"), 0, "of a pipe")
	}
}

func TestEndlessInputIsReadUpToLimit(t *testing.T) {
	const most = 1 << 20
	for _, size := range []int64{0, 10, most} {
		e := &endless{}
		if _, err := p2pcache.ReadValue(e, size, most); err == nil || !strings.Contains(err.Error(), "maximum size of 1048576 bytes") || e.read > 2*most {
			t.Errorf("size %d: error %v after %d bytes; want one soon after %d", size, err, e.read, most)
		}
		full := strings.Repeat("x", most)
		if data, err := p2pcache.ReadValue(strings.NewReader(full), size, most); err != nil || string(data) != full {
			t.Errorf("size %d: %d bytes, error %v; want all of what may be", size, len(data), err)
		}
	}
}
