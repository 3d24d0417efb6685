package origin_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/origin"
	"github.com/p2pcache/p2pcache/node"
)

// writeAt writes a file in place, and sets its modification time.
func writeAt(t *testing.T, dir, name, content string, at time.Time) {
	t.Helper()
	write(t, dir, name, content)
	if err := os.Chtimes(filepath.Join(dir, name), at, at); err != nil {
		t.Fatal(err)
	}
}

func removeAll(t *testing.T, path string) {
	t.Helper()
	if err := os.RemoveAll(path); err != nil {
		t.Fatal(err)
	}
}

func TestFilesAreObjects(t *testing.T) {
	dir := t.TempDir()
	writeAt(t, dir, "g/css/site.css", oldContent, longAgo)
	write(t, dir, "g/empty", "")
	g := objectsOf(t, origin.Config{Spec: "file:" + dir + "/{group}"})
	g.want("empty", "")
	info := g.want("css/site.css", oldContent)
	if !strings.HasPrefix(info.Header.Get("Content-Type"), "text/css") || !info.ModTime.Equal(longAgo) {
		t.Errorf("got %+v, want the type and time of the file", info)
	}
	if again := g.want("css/site.css", oldContent); again.Version != info.Version {
		t.Errorf("the version of the same file was %q, and is %q", info.Version, again.Version)
	}
}

func TestNoObjectIsOutsideItsDirectory(t *testing.T) {
	dir := t.TempDir()
	write(t, dir, "secret", "secret")
	write(t, dir, "public/sub/k", "k")
	g := objectsOf(t, origin.Config{Spec: "file:" + dir + "/public"})
	g.wantError(node.ErrNotFound, "", ".", "sub", "missing", "../secret", "sub/../../secret", "sub//k", "sub/k/", "sub/k\x00", dir+"/secret")
	if err := os.Symlink("../secret", filepath.Join(dir, "public", "link")); err != nil {
		t.Skip(err)
	}
	g.wantFailure("link")
}

func TestAFileThatChangesDuringADownload(t *testing.T) {
	dir := t.TempDir()
	g := objectsOf(t, origin.Config{Spec: "file:" + dir})
	for _, key := range []string{"replaced", "shortened", "deleted"} {
		writeAt(t, dir, key, oldContent, longAgo)
	}
	g.wantChanged("replaced", func() { write(t, dir, "replaced", newContent) })
	g.want("replaced", newContent)
	g.wantChanged("shortened", func() { writeAt(t, dir, "shortened", "short", longAgo) })
	g.want("shortened", "short")
	g.wantChanged("deleted", func() { removeAll(t, filepath.Join(dir, "deleted")) })
	g.wantError(node.ErrNotFound, "deleted")
}

func TestAFileThatChangesTwiceWithOneTimeIsReadAgain(t *testing.T) {
	dir, now := t.TempDir(), time.Now()
	g := objectsOf(t, origin.Config{Spec: "file:" + dir})
	var err error
	if g.from, err = origin.FilesAt(dir, now).Objects("g"); err != nil {
		t.Fatal(err)
	}
	for _, content := range []string{oldContent, newContent} {
		writeAt(t, dir, "k", content, now)
		g.want("k", content)
	}
}

func TestADirectoryThatIsGoneIsNoMissingObject(t *testing.T) {
	dir := filepath.Join(t.TempDir(), "site")
	writeAt(t, dir, "k", oldContent, longAgo)
	g := objectsOf(t, origin.Config{Spec: "file:" + dir})
	removeAll(t, dir)
	g.wantFailure("k")
	writeAt(t, dir, "k", newContent, longAgo)
	g.want("k", newContent)
}
