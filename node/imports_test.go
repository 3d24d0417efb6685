package node_test

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/p2pcache/p2pcache/internal/testenv"
)

// module is the prefix of the import paths of this module's packages.
const module = "github.com/p2pcache/p2pcache/"

// mustNotReach has patterns for the packages that a package must not import, directly or
// indirectly. Ours are written without the module's path. docs/internals/architecture.md has the
// reasons.
var mustNotReach = map[string]string{
	"hashring":         `^(lru|membership|transport|node)|hashicorp|protobuf|zerolog`,
	"lru":              `^(hashring|membership|transport|node)|hashicorp|protobuf|zerolog`,
	"membership":       `^(hashring|lru|transport|node)|prometheus`,
	"transport":        `^(hashring|lru|membership|node)|hashicorp`,
	"node":             `^internal/(pages|metrics)|prometheus|spf13`,
	"node/memo":        `jackc`,
	"node/nodeadmin":   `^internal/pages/command`,
	"internal/hook":    `^node`,
	"internal/setting": `^node`,

	"membership/view":          `^(lru|transport|node)|^membership$|^net$|hashicorp|zerolog`,
	"node/internal/authority":  `^lru|^node/internal/(handoff|keystate|load|message|nearcache|order|propagation|snapshot|visibility)`,
	"node/internal/visibility": `^node/internal/(handoff|load|order|propagation|snapshot)`,
	"node/internal/load":       `^node/internal/(handoff|order|propagation|snapshot)`,
}

func TestPackagesImportOnlyWhatTheyMay(t *testing.T) {
	testenv.SkipUnderRace(t, "it only runs the Go command")
	args := []string{"-f", `{{.ImportPath}} {{join .Deps " "}}`}
	for pkg := range mustNotReach {
		args = append(args, module+pkg)
	}
	for _, line := range goList(t, args...) {
		pkg, deps, _ := strings.Cut(strings.ReplaceAll(line, module, ""), " ")
		forbidden := regexp.MustCompile(mustNotReach[pkg])
		for dep := range strings.FieldsSeq(deps) {
			if forbidden.MatchString(dep) {
				t.Errorf("%s reaches %s", pkg, dep)
			}
		}
	}
}

// The library's module also requires pgx and Prometheus' client. A program that imports only node
// must not link these, nor any module that is added later.
func TestNodeLinksOnlyItsOwnDependencies(t *testing.T) {
	testenv.SkipUnderRace(t, "it only runs the Go command")
	allowed := strings.Fields(`
		github.com/KimMachineGun/automemlimit github.com/pbnjay/memory github.com/cespare/xxhash/v2
		github.com/hashicorp/memberlist github.com/hashicorp/errwrap github.com/hashicorp/go-immutable-radix
		github.com/hashicorp/go-metrics github.com/hashicorp/go-msgpack/v2 github.com/hashicorp/go-multierror
		github.com/hashicorp/go-sockaddr github.com/hashicorp/golang-lru github.com/google/btree
		github.com/miekg/dns github.com/sean-/seed
		github.com/rs/zerolog github.com/mattn/go-colorable github.com/mattn/go-isatty
		golang.org/x/net golang.org/x/sync golang.org/x/sys golang.org/x/text golang.org/x/time
		google.golang.org/protobuf github.com/p2pcache/p2pcache`)
	for _, line := range goList(t, "-deps", "-f", `{{with .Module}}{{.Path}} {{$.ImportPath}}{{end}}`, module+"node") {
		if path, pkg, _ := strings.Cut(line, " "); !slices.Contains(allowed, path) {
			t.Errorf("node links %s", pkg)
		}
	}
}

// muxProgram imports some packages, and prints whether http.DefaultServeMux is still empty.
const muxProgram = `package main

import (
	"fmt"
	"net/http"
	"reflect"
%s)

func main() { fmt.Print(reflect.DeepEqual(http.DefaultServeMux, new(http.ServeMux))) }
`

// A program that serves http.DefaultServeMux would show such pages to everybody. The exception is
// nodeprom: Prometheus' client imports expvar, and the docs warn of that.
func TestImportsRegisterNothingOnTheDefaultMux(t *testing.T) {
	testenv.SkipUnderRace(t, "it only runs the Go command")
	var imports strings.Builder
	for _, pkg := range goList(t, "-f", `{{if and .GoFiles (ne .Name "main")}}{{.ImportPath}}{{end}}`, module+"...") {
		if !strings.Contains(pkg, "/internal/") && pkg != module+"node/nodeprom" {
			fmt.Fprintf(&imports, "_ %q\n", pkg)
		}
	}
	if !strings.Contains(imports.String(), "node/nodeadmin") {
		t.Fatalf("nodeadmin is missing:\n%s", &imports)
	}
	file := filepath.Join(t.TempDir(), "main.go")
	if err := os.WriteFile(file, fmt.Appendf(nil, muxProgram, &imports), 0o600); err != nil {
		t.Fatal(err)
	}
	if out, err := exec.Command("go", "run", file).CombinedOutput(); err != nil || !strings.HasSuffix(string(out), "true") {
		t.Errorf("is the mux empty? %s, %v; the program imports\n%s", out, err, &imports)
	}
}

// No type of memberlist or protobuf may be part of the exported API.
func TestForeignTypesStayInTheirPackages(t *testing.T) {
	testenv.SkipUnderRace(t, "it only runs the Go command")
	for _, pkg := range []string{
		"hashring", "lru", "membership", "transport", "node",
		"node/groupcache", "node/memo", "node/nodeadmin", "node/nodeprom", "node/objects", "node/pgmemo",
	} {
		out, err := exec.Command("go", "doc", "-all", "../"+pkg).CombinedOutput()
		if err != nil {
			t.Fatalf("go doc %s: %v\n%s", pkg, err, out)
		}
		for _, foreign := range []string{"memberlist.", "proto.", "pb."} {
			if strings.Contains(string(out), foreign) {
				t.Errorf("the documentation of %s has %q in it", pkg, foreign)
			}
		}
	}
}

func goList(t *testing.T, args ...string) []string {
	t.Helper()
	out, err := exec.Command("go", append([]string{"list"}, args...)...).Output()
	if err != nil {
		t.Fatalf("go list: %v", err)
	}
	return strings.Split(strings.TrimSpace(string(out)), "\n")
}
