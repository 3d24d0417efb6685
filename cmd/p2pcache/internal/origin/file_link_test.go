//go:build unix

package origin_test

import (
	"os"
	"path/filepath"
	"testing"

	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/origin"
	"github.com/p2pcache/p2pcache/node"
)

// link creates or replaces a symbolic link.
func link(t *testing.T, target, path string) {
	t.Helper()
	removeAll(t, path)
	if err := os.Symlink(target, path); err != nil {
		t.Fatal(err)
	}
}

func TestAnAbsoluteLinkIsFollowedOnlyInsideTheDirectory(t *testing.T) {
	outer := t.TempDir()
	dir, alias := filepath.Join(outer, "files"), filepath.Join(outer, "alias")
	write(t, dir, "v2/app.js", "two")
	write(t, outer, "files2/app.js", "secret")
	link(t, dir, alias)
	for name, target := range map[string]string{
		"file": dir + "/v2/app.js", "latest": dir + "/v2", "aliased": alias + "/v2/", "top": dir,
		"relative": "latest", "chain": dir + "/relative", "v2/up": "../file", "dangling": dir + "/v3/app.js",
		"out": outer + "/files2", "dots": dir + "/../files2", "via": dir + "/out", "above": outer,
		"lost": outer + "/missing", "loop": dir + "/loop",
	} {
		link(t, target, filepath.Join(dir, name))
	}
	t.Chdir(dir)
	for _, path := range []string{dir, alias, ".", "../alias"} {
		g, load := objectsOf(t, origin.Config{Spec: "file:" + path}), loader(t, "file:"+path, "g")
		for _, key := range []string{"file", "latest/app.js", "aliased/app.js", "top/top/file", "chain/app.js", "latest/up"} {
			g.want(key, "two")
			if v, err := load(t.Context(), key); err != nil || v.String() != "two" {
				t.Errorf("%s in %s is %q, error %v; want two", key, path, v, err)
			}
		}
		g.wantError(node.ErrNotFound, "latest", "latest/missing", "file/x", "dangling")
		for _, key := range []string{"out/app.js", "out/missing", "dots/app.js", "via/app.js", "above/files/file", "lost", "loop"} {
			g.wantFailure(key)
		}
	}
}
