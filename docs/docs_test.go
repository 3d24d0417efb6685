// Package docs_test checks the manual's terms, links and commands.
package docs_test

import (
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/p2pcache/p2pcache/internal/testenv"
)

// manual returns the text of each page of the manual, by its path.
func manual(t *testing.T) map[string]string {
	t.Helper()
	return read(t, "../docs/*.md", "../docs/internals/*.md", "../README.md", "../CONTRIBUTING.md", "../SECURITY.md")
}

// read returns the text of each file that matches one of some patterns, by its path.
func read(t *testing.T, patterns ...string) map[string]string {
	t.Helper()
	pages := make(map[string]string)
	for _, pattern := range patterns {
		files, err := filepath.Glob(pattern)
		if err != nil || len(files) == 0 {
			t.Fatalf("no page matches %s: %v", pattern, err)
		}
		for _, file := range files {
			text, err := os.ReadFile(file)
			if err != nil {
				t.Fatal(err)
			}
			pages[file] = string(text)
		}
	}
	return pages
}

func TestTheManualHasNoHistoryOfReleases(t *testing.T) {
	earlier := regexp.MustCompile(`(?i)\b(releases?\s+\d|(early|earlier|older)\s+releases?)\b`)
	for file, text := range manual(t) {
		if found := earlier.FindAllString(text, -1); len(found) > 0 {
			t.Errorf("%s has %q: put upgrade steps into CHANGELOG.md", file, found)
		}
	}
}

var (
	// innerWord matches names that only this code uses. Standard terms do not belong here.
	innerWord = regexp.MustCompile(`(?i)\b(strays?|tenures?|vouch\w*)\b`)
	commit    = regexp.MustCompile(`\b[0-9a-f]{7,8}\b`)
)

func TestUserPagesHaveNoInternalTerms(t *testing.T) {
	testenv.SkipUnderRace(t, "it has one goroutine")
	for file, text := range manual(t) {
		if words := innerWord.FindAllString(text, -1); len(words) > 0 && !strings.HasPrefix(file, "../docs/internals/") {
			t.Errorf("%s has %q", file, words)
		}
	}
}

// A user who searches for the standard term must find the section that answers the question.
func TestCommonQuestionsHaveAHeadingInStandardTerms(t *testing.T) {
	var headings []string
	for _, text := range manual(t) {
		headings = append(headings, anchors(text)...)
	}
	for _, term := range []string{
		"stampede", "singleflight", "invalidation", "transaction", "split-brain", "autoscal",
		"how-much-memory", "hit-ratio", "stale-if-error", "near-cache", "testing", "vulnerability",
	} {
		if !slices.ContainsFunc(headings, func(heading string) bool { return strings.Contains(heading, term) }) {
			t.Errorf("no heading has %q", term)
		}
	}
}

func TestTheManualNamesOnlyTheCommitThatWasMeasured(t *testing.T) {
	link := regexp.MustCompile(`https://\S+`)
	for file, text := range manual(t) {
		commits := slices.DeleteFunc(commit.FindAllString(link.ReplaceAllString(text, ""), -1), func(word string) bool {
			return !strings.ContainsAny(word, "abcdef") || !strings.ContainsAny(word, "0123456789")
		})
		if len(commits) > 1 || len(commits) == 1 && file != "../docs/benchmarks.md" {
			t.Errorf("%s names %q", file, commits)
		}
	}
}

var (
	codeBlock   = regexp.MustCompile("(?s)```.*?```")
	mdLink      = regexp.MustCompile(`\]\(([^)#:]*)(?:#([^)]*))?\)`)
	mdHeading   = regexp.MustCompile(`(?m)^#+ (.*)$`)
	notInAnchor = regexp.MustCompile(`[^\w\- ]`)
)

// anchors returns the anchors that GitHub gives to the headings of a page.
func anchors(text string) (all []string) {
	for _, heading := range mdHeading.FindAllStringSubmatch(text, -1) {
		words := notInAnchor.ReplaceAllString(strings.ToLower(heading[1]), "")
		all = append(all, strings.ReplaceAll(words, " ", "-"))
	}
	return all
}

// TestLinksInTheDocsLeadSomewhere checks the links between files of the repository, and to their
// headings.
func TestLinksInTheDocsLeadSomewhere(t *testing.T) {
	testenv.SkipUnderRace(t, "it has one goroutine")
	pages := manual(t)
	maps.Copy(pages, read(t, "../docs/benchmarks/*.md", "../CHANGELOG.md"))
	for file, text := range pages {
		for _, link := range mdLink.FindAllStringSubmatch(codeBlock.ReplaceAllString(text, ""), -1) {
			checkLink(t, file, link[1], link[2])
		}
	}
}

// Released programs print these links, or have them in their documentation.
func TestLinksOfReleasesKeepWorking(t *testing.T) {
	for _, link := range []string{
		"deploy.md", "embedding.md", "groupcache.md", "memcached.md", "objects.md", "operations.md", "postgres.md",
		"production.md", "protocol.md", "reference.md", "trust.md", "upgrading.md#mixed-version-clusters",
	} {
		path, anchor, _ := strings.Cut(link, "#")
		checkLink(t, "../docs/a release", path, anchor)
	}
}

func checkLink(t *testing.T, from, path, anchor string) {
	t.Helper()
	target := from
	if path != "" {
		target = filepath.Join(filepath.Dir(from), path)
	}
	if _, err := os.Stat(target); err != nil {
		t.Errorf("%s links to %s: %v", from, path, err)
		return
	}
	if anchor == "" {
		return
	}
	if text, err := os.ReadFile(target); err != nil || !slices.Contains(anchors(string(text)), anchor) {
		t.Errorf("%s links to %s#%s, which has no such heading: %v", from, path, anchor, err)
	}
}

var (
	// required matches the modules that this module needs itself. The others are marked as
	// indirect.
	required = regexp.MustCompile(`(?m)^\t(\S+) v\S+(.*)$`)
	version  = regexp.MustCompile(`/v\d+$`)
	named    = regexp.MustCompile(`[\w-]+(?:\.[\w-]+)*(?:/[\w-]+)+`)
)

// TestEachDependencyHasItsReason checks that docs/internals/architecture.md gives a reason for each
// module that the modules in go.work require, and for no other module.
func TestEachDependencyHasItsReason(t *testing.T) {
	page, err := os.ReadFile("../docs/internals/architecture.md")
	if err != nil {
		t.Fatal(err)
	}
	_, table, _ := strings.Cut(string(page), "## Dependencies")
	reasons := map[string]bool{} // by module; true once it was found in a go.mod
	for line := range strings.Lines(table) {
		if cells := strings.Split(line, "|"); len(cells) > 2 {
			for _, name := range named.FindAllString(cells[1], -1) {
				reasons[name] = false
			}
		}
	}
	for _, match := range required.FindAllStringSubmatch(requirements(t), -1) {
		path := strings.TrimPrefix(version.ReplaceAllString(match[1], ""), "github.com/")
		if strings.HasPrefix(path, "p2pcache/") || match[2] == " // indirect" {
			continue
		}
		found := false
		for name := range reasons {
			if path == name || strings.HasPrefix(path, name+"/") {
				reasons[name], found = true, true
			}
		}
		if !found {
			t.Errorf("docs/internals/architecture.md does not say why %s is there", path)
		}
	}
	for name, there := range reasons {
		if !there {
			t.Errorf("docs/internals/architecture.md has %s, which no go.mod has", name)
		}
	}
}

// requirements returns the go.mod files of all modules in go.work.
func requirements(t *testing.T) string {
	t.Helper()
	files, err := exec.Command("go", "list", "-m", "-f", "{{.GoMod}}").Output()
	if err != nil {
		t.Fatalf("go list: %v", err)
	}
	var all strings.Builder
	for file := range strings.Lines(string(files)) {
		text, err := os.ReadFile(strings.TrimSpace(file))
		if err != nil {
			t.Fatal(err)
		}
		all.Write(text)
	}
	return all.String()
}

var testCommand = regexp.MustCompile("go test [^`\n]*-run (\\w+) [^`\n]*\\./([\\w/]+?)/?[ `\n]")

// go test does not fail if no test matches.
func TestTheCommandsInTheManualRunTests(t *testing.T) {
	testenv.SkipUnderRace(t, "it has one goroutine")
	var commands [][]string
	for _, text := range manual(t) {
		commands = append(commands, testCommand.FindAllStringSubmatch(text, -1)...)
	}
	if len(commands) == 0 {
		t.Error("no command was found")
	}
	for _, command := range commands {
		files, err := filepath.Glob(filepath.Join("..", command[2], "*_test.go"))
		if err != nil {
			t.Fatal(err)
		}
		there := regexp.MustCompile(`(?m)^func (Test|Fuzz)\w*` + strings.TrimPrefix(strings.TrimPrefix(command[1], "Test"), "Fuzz"))
		if !slices.ContainsFunc(files, func(name string) bool {
			code, err := os.ReadFile(name)
			return err == nil && there.Match(code)
		}) {
			t.Errorf("no test of %s has %s in its name", command[2], command[1])
		}
	}
}
