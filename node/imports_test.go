package node_test

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// module is the prefix of the import paths of this module's packages.
const module = "github.com/p2pcache/p2pcache/"

// These are the packages of this module that lru, membership, transport and node consist of.
var (
	inTransport = []string{
		"transport", "transport/internal/auth", "transport/internal/endpoint", "transport/internal/limits", "transport/internal/pb",
		"transport/internal/plainhttp", "transport/internal/service", "transport/internal/session", "transport/internal/wire",
		"internal/access",
	}
	inStore      = []string{"lru", "lru/internal/policy", "internal/cpu"}
	inMembership = []string{"membership", "membership/internal/filter", "membership/internal/gossipnet", "membership/internal/lag", "membership/internal/pb"}
	inNode       = append([]string{
		"node", "node/internal/flight", "node/internal/tenure", "node/internal/tenure/internal/pb", "node/internal/handoff", "node/internal/hlc", "node/internal/machine",
		"node/internal/operator", "node/internal/peers", "node/internal/task", "node/internal/topkeys", "node/internal/logqueue", "node/internal/order", "node/internal/broadcast", "hashring",
		"node/internal/pool", "node/internal/copies", "node/internal/lend", "node/internal/lend/internal/pb",
	}, slices.Concat(inStore, inTransport, inMembership)...)
	inTenure = []string{"node/internal/tenure", "node/internal/tenure/internal/pb"}
	inLend   = []string{"node/internal/lend", "node/internal/lend/internal/pb"}
	inPeers  = append([]string{"node/internal/hlc", "node/internal/task", "hashring"}, slices.Concat(inTransport, inMembership)...)
)

// mayImport lists the packages of this module that each package may import, directly or indirectly.
var mayImport = map[string][]string{
	"hashring":              {},
	"lru":                   inStore,
	"membership":            inMembership,
	"transport":             inTransport,
	"node/internal/flight":  append([]string{"node/internal/hlc"}, inStore...),
	"node/internal/tenure":  {"node/internal/tenure/internal/pb", "node/internal/hlc", "hashring"},
	"node/internal/handoff": slices.Concat([]string{"node/internal/flight", "node/internal/peers"}, inTenure, inStore, inPeers),
	"node/internal/copies": slices.Concat(
		[]string{"node/internal/flight", "node/internal/order", "node/internal/peers"}, inTenure, inLend, inStore, inPeers),
	"node/internal/order": slices.Concat([]string{"node/internal/flight", "node/internal/hlc"}, inStore, inTransport),
	"node/internal/broadcast": slices.Concat(
		[]string{"node/internal/flight", "node/internal/handoff", "node/internal/order", "node/internal/peers"},
		inTenure, inLend, inStore, inPeers),
	"node/internal/lend":    {"node/internal/lend/internal/pb", "node/internal/task"},
	"node/internal/hlc":     {},
	"node/internal/peers":   inPeers,
	"node/internal/pool":    {},
	"node/internal/task":    {},
	"node/internal/topkeys": {},
	"node":                  inNode,
	"node/groupcache":       append([]string{"node/groupcache/groupcachepb"}, inNode...),
	"node/nodeprom":         append([]string{"internal/metrics"}, inNode...),
	"node/nodeadmin":        append([]string{"internal/metrics", "internal/pages"}, inNode...),
	"internal/access":       {},
	"internal/cpu":          {},
	"internal/pages":        append([]string{"internal/metrics"}, inNode...),
	"internal/metrics":      inNode,
	"cmd/p2pcache":          nil, // checked by TestTheCommandUsesNodeAlone
}

// mustNotKnow lists prefixes of other packages that a package must not import, directly or
// indirectly.
var mustNotKnow = map[string][]string{
	"hashring":   {"github.com/hashicorp/", "google.golang.org/", "github.com/rs/"},
	"lru":        {"github.com/hashicorp/", "google.golang.org/", "github.com/rs/"},
	"transport":  {"github.com/hashicorp/"},
	"node":       {"github.com/prometheus/", "github.com/spf13/"},
	"membership": {"net/http.", "github.com/prometheus/"},
}

func TestPackagesImportOnlyWhatTheyMay(t *testing.T) {
	for pkg, allowed := range mayImport {
		for _, dep := range goList(t, "-deps", "../"+pkg) {
			inner, ours := strings.CutPrefix(dep, module)
			if pkg != "cmd/p2pcache" && ours && inner != pkg && !slices.Contains(allowed, inner) {
				t.Errorf("%s reaches %s", pkg, inner)
			}
			for _, prefix := range mustNotKnow[pkg] {
				if strings.HasPrefix(dep, prefix) {
					t.Errorf("%s reaches %s", pkg, dep)
				}
			}
		}
	}
}

// The command can do no more than any program that embeds a node. It shares the pages for operators
// with package nodeadmin.
func TestTheCommandUsesNodeAlone(t *testing.T) {
	shared := []string{"node", "node/nodeadmin", "node/nodeprom", "internal/access", "internal/pages", "internal/pages/command"}
	for _, line := range goList(t, "-f", `{{.ImportPath}} {{join .Imports " "}}`, "../cmd/p2pcache/...") {
		for _, imported := range strings.Fields(line)[1:] {
			inner, ours := strings.CutPrefix(imported, module)
			if ours && !slices.Contains(shared, inner) && !strings.HasPrefix(inner, "cmd/p2pcache/internal/") {
				t.Errorf("%s imports %s", strings.Fields(line)[0], inner)
			}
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
	var imports strings.Builder
	for _, pkg := range goList(t, "-f", `{{if and .GoFiles (ne .Name "main")}}{{.ImportPath}}{{end}}`, module+"...") {
		if !strings.Contains(pkg, "/internal/") && pkg != module+"node/nodeprom" {
			fmt.Fprintf(&imports, "_ %q\n", pkg)
		}
	}
	if !strings.Contains(imports.String(), "node/nodeadmin") {
		t.Fatalf("the packages of other modules are missing:\n%s", &imports)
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
	for pkg := range mayImport {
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
