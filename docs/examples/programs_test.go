package examples_test

import (
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

var (
	goBlock = regexp.MustCompile("(?s)```go\n(.*?)```")
	printed = regexp.MustCompile(`(?m)fmt\.Println\(.*\) +// (.*)$`)
)

// A comment behind a call of fmt.Println says what it prints.
func TestTheProgramsInTheManualPrintWhatTheySay(t *testing.T) {
	pages, err := filepath.Glob("../*.md")
	if err != nil {
		t.Fatal(err)
	}
	programs := 0
	for _, page := range append(pages, "../../README.md") {
		for _, block := range goBlock.FindAllStringSubmatch(guide(t, strings.TrimPrefix(page, "../")), -1) {
			programs++
			var want string
			for _, line := range printed.FindAllStringSubmatch(block[1], -1) {
				want += line[1] + "\n"
			}
			if got := runProgram(t, block[1]); got != want || want == "" {
				t.Errorf("a program in %s prints %q, and says %q", page, got, want)
			}
		}
	}
	if programs < 2 {
		t.Errorf("found %d programs, want those of the README and of the guide to embedding", programs)
	}
}

// runProgram builds a program with the dependencies of this module, and runs it in an empty folder.
func runProgram(t *testing.T, program string) string {
	t.Helper()
	dir := t.TempDir()
	source, binary := filepath.Join(dir, "main.go"), filepath.Join(dir, "program")
	if err := os.WriteFile(source, []byte(program), 0o600); err != nil {
		t.Fatal(err)
	}
	command(t, ".", "go", "build", "-o", binary, source)
	return command(t, dir, binary)
}
