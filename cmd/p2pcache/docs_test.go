package main_test

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// readManual returns a Markdown file of the repository.
func readManual(t testing.TB, name string) string {
	t.Helper()
	text, err := os.ReadFile(filepath.Join("..", "..", filepath.FromSlash(name)))
	if err != nil {
		t.Fatal(err)
	}
	return string(text)
}

// allMatches returns the first group of each match, sorted and without duplicates.
func allMatches(pattern, text string) (all []string) {
	for _, match := range regexp.MustCompile(pattern).FindAllStringSubmatch(text, -1) {
		all = append(all, match[1])
	}
	slices.Sort(all)
	return slices.Compact(all)
}

// without returns the elements of all that are not in some.
func without(all, some []string) []string {
	return slices.DeleteFunc(slices.Clone(all), func(s string) bool { return slices.Contains(some, s) })
}

func TestTheManualListsAllMetrics(t *testing.T) {
	t.Parallel()
	nodes := cluster(t, 2)
	for _, p := range nodes {
		p.want(value("scores", "Tom"), reply{http.StatusOK, "630"}) // one asks the other
	}
	var served []string
	for _, p := range append(nodes, serve(t, "--group", "files=1MiB,chunk=1KiB", "--origin", "file:.")) {
		served = append(served, allMatches(`(?m)^# TYPE (p2pcache_\w+) `, p.ask(http.MethodGet, "/metrics", "").body)...)
	}
	references := readManual(t, "docs/reference.md") + readManual(t, "docs/postgres-reference.md")
	explained := allMatches("(?m)^\\| `(p2pcache_\\w+)` \\|", references)
	if missing := without(served, explained); len(missing) > 0 {
		t.Errorf("the references do not explain %q", missing)
	}
	served = append(served, "p2pcache_unencrypted_peer")  // needs a member that cannot encrypt
	served = append(served, "p2pcache_memo_misses_total") // needs a program that embeds a node
	// These need package sqlcache.
	served = append(served, "p2pcache_sql_queries_total", "p2pcache_sql_uncached_total", "p2pcache_sql_saved_seconds_total",
		"p2pcache_sql_verified_total", "p2pcache_sql_unconfirmed_writes_total", "p2pcache_sql_bypassing")
	// These need package pgmemo.
	served = append(served, "p2pcache_database_lag_seconds", "p2pcache_database_max_lag_seconds",
		"p2pcache_database_resets_total")
	// These need TLS.
	served = append(served, "p2pcache_certificate_expiry_timestamp_seconds", "p2pcache_certificate_expiring")
	// These need a snapshot.
	served = append(served, "p2pcache_snapshot_state", "p2pcache_snapshot_waiting_for")
	if gone := without(explained, served); len(gone) > 0 {
		t.Errorf("the references explain %q, and no node has it", gone)
	}
}

func TestTheManualNamesOnlyExistingFlags(t *testing.T) {
	t.Parallel()
	const flag = `(?:^|[^-\w])--([a-z][a-z-]+)`
	var known []string
	for _, command := range allMatches(`(?m)^  (\w+) +[A-Z]`, p2p("", "--help").out) {
		known = append(known, allMatches(flag, p2p("", command, "--help").out)...)
	}
	known = append(known, allMatches(flag, p2p("", "members", "forget", "--help").out)...)
	// Each manual has the flags of other programs that it may name.
	for name, foreign := range map[string][]string{
		"README.md":               nil,
		"SECURITY.md":             nil,
		"docs/deploy.md":          nil,
		"docs/embedding.md":       nil,
		"docs/groupcache.md":      nil,
		"docs/memcached.md":       nil,
		"docs/objects.md":         nil,
		"docs/operations.md":      nil,
		"docs/production.md":      nil,
		"docs/reference.md":       nil,
		"docs/memo.md":            nil,
		"docs/troubleshooting.md": nil,
		"docs/trust.md":           nil,
	} {
		if unknown := without(allMatches(flag, readManual(t, name)), slices.Concat(known, foreign)); len(unknown) > 0 {
			t.Errorf("%s names flags %q, which no command has", name, unknown)
		}
	}
}

func TestTheReadmeNamesTheGoThatIsNeeded(t *testing.T) {
	work, readme := readManual(t, "go.work"), readManual(t, "README.md")
	for pattern, says := range map[string]string{
		`(?m)^go (\d+\.\d+)`: "Go %s or newer", `(?m)^toolchain go(\S+)`: "downloads Go %s ",
	} {
		version := allMatches(pattern, work)
		if len(version) != 1 {
			t.Fatalf("go.work has %q for %s", version, pattern)
		}
		if want := fmt.Sprintf(says, version[0]); !strings.Contains(readme, want) {
			t.Errorf("README.md does not say %q, as go.work has it", want)
		}
	}
}

func TestTheHelpExplainsTheOptionsOfGroups(t *testing.T) {
	t.Parallel()
	_, refusal, _ := strings.Cut(p2p("", "serve", "--group", "a=1MiB,nosuch=1").err, "unknown option; valid options are")
	options := allMatches(`([a-z][a-z-]+)(?:,|\n)`, refusal)
	if len(options) < 10 {
		t.Fatalf("the options of a group are %q", options)
	}
	if missing := without(options, allMatches(`(?m)^  ([a-z-]+) +[a-z]`, p2p("", "serve", "--help").out)); len(missing) > 0 {
		t.Errorf("serve's help does not explain %q", missing)
	}
}
