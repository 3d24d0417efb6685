package node_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

var goBlock = regexp.MustCompile("(?s)```go\n(.*?)```")

// TestProgramsInTheDocsRun runs each Go program in the Markdown files.
func TestProgramsInTheDocsRun(t *testing.T) {
	skipIfShort(t)
	files, err := filepath.Glob("../docs/*.md")
	if err != nil {
		t.Fatal(err)
	}
	programs := 0
	for _, file := range append(files, "../README.md") {
		text, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		for _, block := range goBlock.FindAllStringSubmatch(string(text), -1) {
			programs++
			runProgram(t, file, block[1])
		}
	}
	if programs == 0 {
		t.Error("no program was found: the README shows how to embed")
	}
}

func runProgram(t *testing.T, from, program string) {
	t.Helper()
	main := filepath.Join(t.TempDir(), "main.go")
	if err := os.WriteFile(main, []byte(program), 0o600); err != nil {
		t.Fatal(err)
	}
	out, err := exec.Command("go", "run", main).CombinedOutput()
	if err != nil {
		t.Errorf("a program in %s: %v\n%s", from, err, out)
	}
	if want := "630\n"; from == "../README.md" && string(out) != want {
		t.Errorf("the program in the README prints %q, want %q", out, want)
	}
}

var (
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
	files, err := filepath.Glob("../docs/*.md")
	if err != nil {
		t.Fatal(err)
	}
	for _, file := range append(files, "../README.md", "../CONTRIBUTING.md", "../CHANGELOG.md") {
		text, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		for _, link := range mdLink.FindAllStringSubmatch(string(text), -1) {
			checkLink(t, file, link[1], link[2])
		}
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
	required = regexp.MustCompile(`(?m)^\t(\S+) v\S+$`)
	version  = regexp.MustCompile(`/v\d+$`)
	named    = regexp.MustCompile(`[\w-]+(?:\.[\w-]+)*(?:/[\w-]+)+`)
)

// TestEachDependencyHasItsReason checks that docs/architecture.md gives a reason for each module
// that the modules in go.work require, and for no other module.
func TestEachDependencyHasItsReason(t *testing.T) {
	page, err := os.ReadFile("../docs/architecture.md")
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
		if strings.HasPrefix(path, "p2pcache/") {
			continue
		}
		found := false
		for name := range reasons {
			if path == name || strings.HasPrefix(path, name+"/") {
				reasons[name], found = true, true
			}
		}
		if !found {
			t.Errorf("docs/architecture.md does not say why %s is there", path)
		}
	}
	for name, there := range reasons {
		if !there {
			t.Errorf("docs/architecture.md has %s, which no go.mod has", name)
		}
	}
}

// requirements returns the go.mod files of all modules in go.work.
func requirements(t *testing.T) string {
	t.Helper()
	var all strings.Builder
	for _, file := range goList(t, "-m", "-f", "{{.GoMod}}") {
		text, err := os.ReadFile(file)
		if err != nil {
			t.Fatal(err)
		}
		all.Write(text)
	}
	return all.String()
}

var testCommand = regexp.MustCompile("go test [^`]*-run (\\w+) [^`]*\\./([\\w/]+?)/?[ `]")

// TestCommandsOfContributorsRunTests checks that the tests in the commands of CONTRIBUTING.md
// exist. go test does not fail if no test matches.
func TestCommandsOfContributorsRunTests(t *testing.T) {
	text, err := os.ReadFile("../CONTRIBUTING.md")
	if err != nil {
		t.Fatal(err)
	}
	commands := testCommand.FindAllStringSubmatch(string(text), -1)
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
