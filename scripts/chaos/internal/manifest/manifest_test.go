package manifest_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/p2pcache/p2pcache/scripts/chaos/internal/manifest"
)

const text = `
spec:
  template:
    spec:
      containers:
        - env:
            - {name: P2PCACHE_GROUP, value: "pages=5MiB,ttl=5m"}
            - {name: GOMEMLIMIT, value: 7MiB}
          resources: {limits: {memory: 8Mi}}
`

func read(t *testing.T, text string) (manifest.Sizes, error) {
	t.Helper()
	file := filepath.Join(t.TempDir(), "manifest.yaml")
	if err := os.WriteFile(file, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	return manifest.Read(file)
}

func TestSizesAreThoseOfTheManifest(t *testing.T) {
	want := manifest.Sizes{Group: 5 << 20, GoMemory: "7MiB", Limit: 8 << 20}
	if got, err := read(t, text); err != nil || got != want {
		t.Errorf("%+v, %v, want %+v", got, err, want)
	}
}

func TestAMissingSizeIsAnError(t *testing.T) {
	for _, part := range []string{"P2PCACHE_GROUP", "GOMEMLIMIT", "8Mi", "containers"} {
		if got, err := read(t, strings.Replace(text, part, "x", 1)); err == nil {
			t.Errorf("without %s: %+v", part, got)
		}
	}
}

func TestTheProjectsManifestLeavesRoomBesideTheGroup(t *testing.T) {
	sizes, err := manifest.Read(filepath.Join("../../../..", manifest.StatefulSet))
	if err != nil || sizes.Group == 0 || sizes.Group >= sizes.Limit {
		t.Errorf("%+v, %v", sizes, err)
	}
}

func TestTheProjectsManifestUsesTheStrictProbe(t *testing.T) {
	path, err := manifest.ReadProbe(filepath.Join("../../../..", manifest.StatefulSet))
	if err != nil || path != "/readyz?strict" {
		t.Errorf("%q, %v", path, err)
	}
}
