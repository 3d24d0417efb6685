package node_test

import (
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/p2pcache/p2pcache/internal/testenv"
)

// module is the prefix of the import paths of this module's packages.
const module = "github.com/p2pcache/p2pcache/"

// These are the packages of this module that lru, membership, transport and node consist of.
var (
	inTransport = []string{
		"transport", "transport/internal/auth", "transport/internal/endpoint", "transport/internal/limits", "transport/internal/pb",
		"transport/internal/plainhttp", "transport/internal/service", "transport/internal/session", "transport/internal/tlsconn",
		"transport/internal/wire",
		"internal/access", "internal/clientaddr", "internal/deadline", "internal/protofield", "internal/tlsfault", "internal/workers",
	}
	inStore      = []string{"lru", "lru/internal/policy", "internal/changes", "internal/cpu"}
	inMembership = []string{
		"membership", "membership/internal/filter", "membership/internal/gossipnet", "membership/internal/lag", "membership/internal/pb",
		"internal/tlsfault",
	}
	inNode = slices.Concat(inStore, inTransport, inMembership, []string{
		"node", "node/internal/", "hashring", "internal/certfile", "internal/logqueue", "internal/querykey", "internal/setting",
		"internal/textfile",
	})
)

// mayImport lists the packages of this module that each package may import, directly or indirectly.
// A name that ends with a slash stands for all packages below it.
var mayImport = map[string][]string{
	"hashring":            {},
	"lru":                 inStore,
	"membership":          inMembership,
	"transport":           inTransport,
	"node":                inNode,
	"node/groupcache":     append([]string{"node/groupcache/groupcachepb"}, inNode...),
	"node/memo":           append([]string{"node/memo/internal/"}, inNode...),
	"node/objects":        inNode,
	"node/nodeprom":       append([]string{"internal/metrics"}, inNode...),
	"node/pgmemo":         append([]string{"node/pgmemo/internal/", "node/memo", "node/memo/internal/"}, inNode...),
	"node/nodeadmin":      append([]string{"internal/metrics", "internal/pages"}, inNode...),
	"internal/access":     {},
	"internal/certfile":   {"internal/textfile"},
	"internal/changes":    {},
	"internal/clientaddr": {},
	"internal/cpu":        {},
	"internal/tlsfault":   {},
	"internal/workers":    {},
	"internal/deadline":   {},
	"internal/querykey":   {},
	"internal/logqueue":   {},
	"internal/protofield": {},
	"internal/pages":      append([]string{"internal/metrics"}, inNode...),
	"internal/metrics":    inNode,
	"internal/setting":    slices.Concat(inMembership, inTransport, []string{"internal/textfile"}),
	"cmd/p2pcache":        nil, // checked by TestTheCommandUsesNodeAlone
}

// innerImports lists the packages of this module that each package in node/internal imports itself.
var innerImports = map[string]string{
	"advertise":    "field task",
	"asynclog":     "logqueue",
	"broadcast":    "expiry handoff hlc keystate lru message nearcache order peers slow snapshot standing task tenure transport",
	"delegate":     "expiry hashring keystate message origin peers task",
	"expiry":       "hlc keystate lru",
	"handoff":      "deadline expiry hlc keystate lru message nearcache pb peers task tenure transport visibility",
	"inner":        "audit cause keystate load visibility",
	"inspect":      "broadcast keystate lru nearcache peers tenure visibility",
	"invalidation": "broadcast deadline message order task",
	"keystate":     "cause cpu hlc lru recheck redact standing task",
	"legacy":       "broadcast hlc membership message order peers slow task tenure transport",
	"load":         "expiry handoff hlc keystate lru message meter origin peers slow snapshot task tenure visibility",
	"machine":      "membership",
	"message":      "cause expiry hlc keystate peers protofield task transport",
	"meter":        "cpu keystate lru redact",
	"nearcache":    "expiry hlc keystate lru machine message peers protofield recheck slow standing task tenure",
	"operator":     "access task",
	"order":        "deadline expiry hlc keystate lru message meter nearcache origin slow task tenure transport workers",
	"origin":       "cause expiry hashring keystate meter redact task transport",
	"peers":        "hashring hlc membership relay task tlsfault transport",
	"peerstest":    "hashring membership peers transport",
	"redact":       "cause querykey",
	"relay":        "task tlsfault transport",
	"secrets":      "certfile setting task textfile",
	"snapshot":     "expiry handoff hlc keystate lru message meter pb peers task tenure visibility",
	"standing":     "membership peers",
	"tenure":       "hashring hlc journal lru machine membership message missed ownership pb peers quorum recheck roster slow standing strays task",
	"visibility":   "changes cpu expiry hashring hlc keystate lru meter nearcache peers recheck redact standing task tenure",

	// The state machines of package tenure know nothing of each other.
	"journal":   "pb",
	"missed":    "journal pb roster",
	"ownership": "hashring pb roster",
	"quorum":    "pb roster",
	"roster":    "hashring",
	"strays":    "hashring pb peers roster",
}

// mustNotKnow lists prefixes of other packages that a package must not import, directly or
// indirectly.
var mustNotKnow = map[string][]string{
	"hashring":   {"github.com/hashicorp/", "google.golang.org/", "github.com/rs/"},
	"lru":        {"github.com/hashicorp/", "google.golang.org/", "github.com/rs/"},
	"transport":  {"github.com/hashicorp/"},
	"node":       {"github.com/prometheus/", "github.com/spf13/"},
	"node/memo":  {"github.com/jackc/"},
	"membership": {"net/http.", "github.com/prometheus/"},
}

func TestPackagesImportOnlyWhatTheyMay(t *testing.T) {
	testenv.SkipUnderRace(t, "it only runs the Go command")
	args := []string{"-f", `{{.ImportPath}} {{join .Deps " "}}`}
	for pkg := range mayImport {
		args = append(args, module+pkg)
	}
	for _, line := range goList(t, args...) {
		fields := strings.Fields(line)
		pkg := strings.TrimPrefix(fields[0], module)
		allowed := mayImport[pkg]
		for _, dep := range fields[1:] {
			inner, ours := strings.CutPrefix(dep, module)
			covers := func(name string) bool {
				return name == inner || strings.HasSuffix(name, "/") && strings.HasPrefix(inner, name)
			}
			if pkg != "cmd/p2pcache" && ours && !slices.ContainsFunc(allowed, covers) {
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

func TestInnerPackagesImportOnlyWhatTheyMay(t *testing.T) {
	testenv.SkipUnderRace(t, "it only runs the Go command")
	for _, line := range goList(t, "-f", `{{.Name}} {{join .Imports " "}}`, "./internal/...") {
		fields := strings.Fields(line)
		for _, imported := range fields[1:] {
			if strings.HasPrefix(imported, module) && !slices.Contains(strings.Fields(innerImports[fields[0]]), path.Base(imported)) {
				t.Errorf("node/internal/%s imports %s", fields[0], imported)
			}
		}
	}
}

// askForMode lists the files that ask whether the cluster lends, broadcasts or is static, or which
// release a member runs. New code for such clusters belongs in package legacy.
const askForMode = `
	view.go owner.go standing.go internal/broadcast/audience.go internal/nearcache/copies.go internal/nearcache/network.go
	internal/nearcache/owner.go internal/nearcache/write.go
	internal/legacy/legacy.go
	internal/order/writer.go internal/peers/modes.go internal/snapshot/cover.go
	internal/tenure/modes.go internal/tenure/missed/modes.go internal/tenure/missed/vouch.go internal/tenure/strays/strays.go`

func TestOnlyTheListedFilesAskForTheMode(t *testing.T) {
	testenv.SkipUnderRace(t, "it has one goroutine")
	asks := regexp.MustCompile(`(?m)^[^/\n]*\.(Lends|Broadcasts|[sS]tatic|IsStatic|Old|Speaks|Protocol|FirstRelease)\b`)
	err := fs.WalkDir(os.DirFS("."), ".", func(file string, _ fs.DirEntry, err error) error {
		if err != nil || path.Ext(file) != ".go" || strings.HasSuffix(file, "_test.go") || strings.HasSuffix(file, ".pb.go") {
			return err
		}
		code, err := os.ReadFile(file)
		if listed := slices.Contains(strings.Fields(askForMode), file); asks.Match(code) != listed {
			t.Errorf("%s asks for the mode: %v; it is listed: %v", file, !listed, listed)
		}
		return err
	})
	if err != nil {
		t.Fatal(err)
	}
}

// Module pgmemo is upgraded apart from the root module, and shows what others can build on memo.
func TestPgmemoImportsOnlyExportedAPI(t *testing.T) {
	testenv.SkipUnderRace(t, "it only runs the Go command")
	for _, imported := range goList(t, "-f", `{{join .Imports "\n"}}`, "./pgmemo/...") {
		inner, ours := strings.CutPrefix(imported, module)
		if ours && strings.Contains(inner, "internal/") && !strings.HasPrefix(inner, "node/pgmemo/") {
			t.Errorf("pgmemo imports %s", inner)
		}
	}
}

// The command can do no more than any program that embeds a node. It shares the pages for operators
// with package nodeadmin. The other shared packages know nothing of a node: see mayImport.
func TestTheCommandUsesNodeAlone(t *testing.T) {
	testenv.SkipUnderRace(t, "it only runs the Go command")
	shared := []string{
		"node", "node/nodeadmin", "node/nodeprom", "node/objects",
		"internal/access", "internal/certfile", "internal/clientaddr", "internal/logqueue", "internal/pages", "internal/pages/command",
		"internal/setting", "internal/tlsfault",
	}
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
	testenv.SkipUnderRace(t, "it only runs the Go command")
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
	testenv.SkipUnderRace(t, "it only runs the Go command")
	for pkg := range mayImport {
		if strings.Contains(pkg, "internal/") {
			continue
		}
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
