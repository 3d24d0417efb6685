//go:build linux || darwin

package origin_test

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/origin"
	"github.com/p2pcache/p2pcache/node/objects"
)

// Sizes of files whose digest covers all bytes, and only samples. No sample has the byte at mark.
const (
	digestedBytes = 1 << 20
	sampledBytes  = 64 << 20
	mark          = 500_000
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// awaitTick waits until the clock of the file system, which may be coarse, has passed the present.
func awaitTick(t *testing.T) {
	t.Helper()
	for dir, now := t.TempDir(), time.Now(); ; {
		write(t, dir, "clock", "tick")
		info, err := os.Stat(filepath.Join(dir, "clock"))
		if must(t, err); origin.ChangeTime(info).After(now) {
			return
		}
	}
}

// release writes the file k in place, with a fixed time. It has only zeros but for one byte.
func release(t *testing.T, dir string, size int64, b byte) string {
	t.Helper()
	awaitTick(t)
	file, err := os.OpenFile(filepath.Join(dir, "k"), os.O_WRONLY|os.O_CREATE, 0o600)
	must(t, err)
	_, err = file.WriteAt([]byte{b}, mark)
	must(t, errors.Join(err, file.Truncate(size), file.Close(), os.Chtimes(file.Name(), longAgo, longAgo)))
	return dir
}

// member returns a directory as one member sees it.
func member(t *testing.T, dir string) origin.Objects {
	t.Helper()
	return objectsOf(t, origin.Config{Spec: "file:" + dir}).from
}

func statOf(t *testing.T, from origin.Objects) objects.Info {
	t.Helper()
	info, err := from.Stat(t.Context(), "k")
	must(t, err)
	return info
}

// wantMark requires that a version has b at mark. If b is 0, the version must be gone.
func wantMark(t *testing.T, from origin.Objects, version string, b byte) {
	t.Helper()
	var got [1]byte
	err := from.Read(t.Context(), "k", version, got[:], mark)
	if b == 0 && !errors.Is(err, objects.ErrChanged) || b != 0 && (err != nil || got[0] != b) {
		t.Errorf("got %q, error %v; want %q", got[0], err, b)
	}
}

func forBothSizes(t *testing.T, test func(t *testing.T, size int64)) {
	t.Run("digested", func(t *testing.T) { test(t, digestedBytes) })
	t.Run("sampled", func(t *testing.T) { test(t, sampledBytes) })
}

// The replacement has the same size and modification time.
func TestSharedFileReplacementIsDetected(t *testing.T) {
	forBothSizes(t, func(t *testing.T, size int64) {
		for _, replace := range []func(current, next string){
			func(current, _ string) { release(t, current, size, 'n') },
			func(current, next string) { must(t, os.Rename(next+"/k", current+"/k")) },
			func(current, next string) { link(t, next, current) },
		} {
			current, next := filepath.Join(t.TempDir(), "current"), release(t, t.TempDir(), size, 'n')
			link(t, release(t, t.TempDir(), size, 'o'), current)
			owner, reader := member(t, current), member(t, current)
			old := statOf(t, owner)
			wantMark(t, reader, old.Version, 'o')
			awaitTick(t)
			replace(current, next)
			now := statOf(t, member(t, current)) // as after a restart
			if now.Header.Get("Etag") == old.Header.Get("Etag") {
				t.Errorf("both files have the ETag %s", now.Header.Get("Etag"))
			}
			for _, m := range []origin.Objects{owner, reader, member(t, current)} {
				wantMark(t, m, old.Version, 0)
				wantMark(t, m, now.Version, 'n')
			}
		}
	})
}

func TestSwapToOlderDirectoryIsDetected(t *testing.T) {
	forBothSizes(t, func(t *testing.T, size int64) {
		dir, next := release(t, t.TempDir(), size, 'o'), release(t, t.TempDir(), size, 'n')
		owner, reader := member(t, dir), member(t, dir)
		old := statOf(t, owner)
		wantMark(t, reader, old.Version, 'o')
		must(t, errors.Join(os.RemoveAll(dir), os.Rename(next, dir)))
		wantMark(t, owner, old.Version, 0)
		wantMark(t, reader, old.Version, 0)
	})
}

func TestMembersWithCopiesReadEachOthersVersions(t *testing.T) {
	forBothSizes(t, func(t *testing.T, size int64) {
		owner, copied := member(t, release(t, t.TempDir(), size, 'o')), release(t, t.TempDir(), size, 'o')
		reader, old := member(t, copied), statOf(t, owner)
		wantMark(t, reader, old.Version, 'o')
		release(t, copied, size, 'n')
		wantMark(t, reader, old.Version, 0)
		release(t, copied, size, 'o')
		wantMark(t, reader, statOf(t, owner).Version, 'o')
	})
}

func TestCopiesOfASmallFileAreComparedByTheirContent(t *testing.T) {
	same, other := member(t, release(t, t.TempDir(), digestedBytes, 'o')), member(t, release(t, t.TempDir(), digestedBytes, 'n'))
	info := statOf(t, member(t, release(t, t.TempDir(), digestedBytes, 'o')))
	wantMark(t, other, info.Version, 0)
	if got, want := statOf(t, same).Header.Get("Etag"), info.Header.Get("Etag"); got != want {
		t.Errorf("a copy has the ETag %s, want %s", got, want)
	}
}

func TestAFileKeepsItsVersionUntilItIsReplaced(t *testing.T) {
	forBothSizes(t, func(t *testing.T, size int64) {
		dir, now := release(t, t.TempDir(), size, 'o'), time.Now().Add(time.Hour)
		g := objectsOf(t, origin.Config{Spec: "file:" + dir})
		restart := func() {
			var err error
			now = now.Add(time.Hour)
			g.from, err = origin.FilesAt(dir, now).Objects("g")
			must(t, err)
		}
		version := func() string {
			o, err := g.Open(t.Context(), "k")
			must(t, err)
			defer o.Close()
			return o.Info().Version
		}
		restart()
		first, second := version(), version()
		restart()
		third := version()
		release(t, dir, size, 'n')
		if last := version(); first != second || first != third || last == first {
			t.Errorf("the versions are %q, want only the last to differ", []string{first, second, third, last})
		}
	})
}

func TestStoredVersionsOfFilesStayValid(t *testing.T) {
	from := member(t, release(t, t.TempDir(), digestedBytes, 'o'))
	released := fmt.Sprintf(`"%x-%x"`, longAgo.UnixNano(), digestedBytes)
	if got := statOf(t, from).Version; !strings.HasPrefix(got, released+"\n") {
		t.Errorf("the version is %q, want %q as its first line", got, released)
	}
	wantMark(t, from, released, 'o')
	wantMark(t, from, released+"\nABCDEF234567ABCDEF234567AB", 'o')
	wantMark(t, from, `"1-100000"`, 0)
}
