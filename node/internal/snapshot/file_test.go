package snapshot_test

import (
	"encoding/binary"
	"errors"
	"flag"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/internal/snapshot"
)

// These must never be written again: they stand for the files that users have.
const (
	version1 = "testdata/version1.snapshot"
	version2 = "testdata/version2.snapshot"
)

var writeTo = flag.String("write", "", "save a snapshot of today's format in this `file`")

func readFile(t testing.TB, path string) []byte {
	t.Helper()
	data, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return data
}

// withFile starts a node whose directory has a snapshot, unless that is nil. In a synctest bubble,
// the time is that at which the files in testdata were saved.
func withFile(t *testing.T, file []byte) (n *node.Node, sessions, pages *node.Group, path string) {
	path = filepath.Join(t.TempDir(), snapshot.FileName)
	if file != nil {
		os.WriteFile(path, file, 0o600)
	}
	n, err := node.New(node.Config{SnapshotDir: filepath.Dir(path)})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { n.Close() })
	sessions, _ = n.NewGroup("sessions", node.GroupConfig{})
	pages, _ = n.NewGroup("pages", node.GroupConfig{})
	return n, sessions, pages, path
}

func TestAFileOfEachVersionIsRestoredWhole(t *testing.T) {
	var today []byte
	long := strings.Repeat("\x00\xff", 200)
	synctest.Test(t, func(t *testing.T) {
		n, sessions, pages, path := withFile(t, nil)
		_, err := sessions.Update(t.Context(), "alice", node.Update{Op: node.Put, Data: []byte("cart"), Flags: 7, TTL: time.Hour})
		err = errors.Join(err, sessions.Set(t.Context(), "", node.Value{}), pages.Set(t.Context(), long, node.Value{Data: []byte(long)}))
		if err = errors.Join(err, n.Leave(t.Context())); err != nil {
			t.Fatal(err)
		}
		if today = readFile(t, path); *writeTo != "" {
			os.WriteFile(*writeTo, today, 0o600)
		}
	})
	for _, file := range [][]byte{today, readFile(t, version1), readFile(t, version2)} {
		synctest.Test(t, func(t *testing.T) {
			time.Sleep(time.Minute)
			_, sessions, pages, _ := withFile(t, file)
			alice, err1 := sessions.GetItem(t.Context(), "alice")
			_, err2 := sessions.Get(t.Context(), "")
			page, err3 := pages.Get(t.Context(), long)
			if err := errors.Join(err1, err2, err3); err != nil || page.String() != long || fmt.Sprintf("%s %d %v", alice.Data, alice.Flags, alice.TTL.Round(time.Second)) != "cart 7 59m0s" {
				t.Errorf("%+v, %d bytes, %v", alice, len(page.Data), err)
			}
		})
	}
}

func TestEachChangedOrMissingByteIsNoticed(t *testing.T) {
	file := readFile(t, version2)
	for i := range file {
		changed := slices.Clone(file)
		changed[i] ^= 1 << (i % 8)
		for _, wrong := range [][]byte{changed, file[:i]} {
			if snapshot.ReadAll(wrong, func(string, string, []byte) {}) == nil {
				t.Errorf("a file of %d bytes is read in spite of byte %d", len(wrong), i)
			}
		}
	}
}

// FuzzFile starts a node with any entries and any index. The checksums are right, or few inputs
// would get past them.
func FuzzFile(f *testing.F) {
	file := readFile(f, version2)
	const firstEntry, head, footer = 30, 8, 8
	firstLength, index := binary.LittleEndian.Uint32(file[firstEntry-head:]), binary.LittleEndian.Uint64(file[len(file)-footer:])
	f.Add(file[firstEntry:][:firstLength], file[index+head:len(file)-footer])
	f.Add(file[firstEntry:index], file[index+head:len(file)-footer])
	f.Fuzz(func(t *testing.T, entries, index []byte) {
		_ = snapshot.ReadAll(entries, func(string, string, []byte) {}) // as a whole file
		file, values := snapshot.WithBlocks(entries, index), map[string]bool{}
		readable := snapshot.ReadAll(file, func(_, _ string, value []byte) { values[string(value)] = true }) == nil
		synctest.Test(t, func(t *testing.T) {
			_, _, pages, _ := withFile(t, file)
			if v, err := pages.Get(t.Context(), strings.Repeat("\x00\xff", 200)); err == nil && (!readable || !values[v.String()]) {
				t.Errorf("%q is not in the file", v)
			}
		})
	})
}
