package pages_test

import (
	"runtime/debug"
	"testing"

	"github.com/p2pcache/p2pcache/internal/pages"
)

func TestVersionComesFromCommandOrEmbeddedNode(t *testing.T) {
	const path = "github.com/p2pcache/p2pcache"
	own := func(version string, replace *debug.Module) *debug.Module {
		return &debug.Module{Path: path, Version: version, Replace: replace}
	}
	command := func(version string) debug.Module { return debug.Module{Path: path + "/cmd/p2pcache", Version: version} }
	shop := debug.Module{Path: "example.com/shop", Version: "v9.9.9"}
	commit := []debug.BuildSetting{{Key: "vcs.revision", Value: "abc"}}
	for name, c := range map[string]struct {
		info              debug.BuildInfo
		version, revision string
	}{
		"the command":        {debug.BuildInfo{Main: command("v1.2.3"), Deps: []*debug.Module{own("v1.2.2", nil)}, Settings: commit}, "v1.2.3", "abc"},
		"a build of a clone": {debug.BuildInfo{Main: command("(devel)"), Settings: commit}, "devel", "abc"},
		"a program":          {debug.BuildInfo{Main: shop, Deps: []*debug.Module{&shop, own("v1.2.3", nil)}, Settings: commit}, "v1.2.3", ""},
		"a program beside a clone": {debug.BuildInfo{
			Main: shop, Deps: []*debug.Module{own("v0.0.0", &debug.Module{Path: "../p2pcache"})},
		}, "devel", ""},
		"a test": {debug.BuildInfo{}, "devel", ""},
	} {
		if version, revision := pages.BuildOf(&c.info); version != c.version || revision != c.revision {
			t.Errorf("%s: %s %s, want %s %s", name, version, revision, c.version, c.revision)
		}
	}
}
