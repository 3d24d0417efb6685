package examples_test

import (
	"bufio"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
)

var (
	goBlock = regexp.MustCompile("(?s)```go\n(.*?)```")
	printed = regexp.MustCompile(`(?m)fmt\.Println\(.*\) +// (.*)$`)
)

// imports goes before a function that the manual shows without them. It need not use them all.
const imports = `
import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"log"
	"log/slog"
	"net/http"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/jackc/pgx/v5/stdlib"

	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/memo"
	"github.com/p2pcache/p2pcache/node/nodeadmin"
	"github.com/p2pcache/p2pcache/node/nodetest"
	"github.com/p2pcache/p2pcache/node/pgmemo"
	"github.com/p2pcache/p2pcache/node/pgmemo/sqlcache"
)

var _ = []any{time.Now, node.New, errors.Join, sql.Open, log.Print, slog.Default, http.Get, memo.TagsGroup, nodeadmin.Handler}
var _ = []any{context.Background, pgx.Connect, pgxpool.New, pgmemo.Follow, sqlcache.New, stdlib.OpenDB, driver.ErrSkip}
var _ = []any{testing.Testing, nodetest.Start, atomic.AddInt64}
`

// A comment behind a call of fmt.Println says what it prints. A test must pass, and any other
// function must only compile.
func TestTheProgramsInTheManualPrintWhatTheySay(t *testing.T) {
	pages, err := filepath.Glob("../*.md")
	if err != nil {
		t.Fatal(err)
	}
	programs := 0
	for _, page := range pages {
		for _, block := range goBlock.FindAllStringSubmatch(guide(t, strings.TrimPrefix(page, "../")), -1) {
			if strings.HasPrefix(block[1], "func Test") {
				runTest(t, "package service\n"+imports+block[1])
				continue
			}
			if !strings.HasPrefix(block[1], "package ") {
				command(t, ".", "go", "vet", writeSource(t, "package service\n"+imports+block[1]))
				continue
			}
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
	if programs == 0 {
		t.Error("found no program, want that of the guide to memo")
	}
}

// The README's ports are replaced by free ones.
func TestTheProcessesOfTheReadmeLoadTheKeyOnce(t *testing.T) {
	readme := guide(t, "../README.md")
	binary := filepath.Join(t.TempDir(), "program")
	command(t, ".", "go", "build", "-o", binary, writeSource(t, goBlock.FindStringSubmatch(readme)[1]))
	for i, port := range ports(t, 3) {
		readme = strings.ReplaceAll(readme, fmt.Sprint(":", 8001+i), ":"+port)
	}
	var lines []string
	for _, run := range regexp.MustCompile(`(?m)^(.*) go run \.$`).FindAllStringSubmatch(readme, -1) {
		lines = append(lines, firstLine(t, binary, strings.Fields(run[1])))
	}
	if len(lines) != 3 || !strings.HasPrefix(lines[0], "Tom: 630") || lines[1] != lines[0] || lines[2] != lines[0] {
		t.Errorf("the processes print %q, want the same score three times", lines)
	}
}

// firstLine starts a program, and returns the first line that it prints. At the end of the test,
// the program must exit cleanly on Ctrl-C.
func firstLine(t *testing.T, binary string, env []string) string {
	t.Helper()
	cmd := exec.Command(binary)
	cmd.Env = env
	cmd.Stderr = t.Output()
	out, err := cmd.StdoutPipe()
	if err == nil {
		err = cmd.Start()
	}
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := errors.Join(cmd.Process.Signal(os.Interrupt), cmd.Wait()); err != nil {
			t.Error(err)
		}
	})
	line, err := bufio.NewReader(out).ReadString('\n')
	if err != nil {
		t.Fatal(err)
	}
	return line
}

// runProgram builds a program with the dependencies of this module, and runs it in an empty folder.
// It returns the standard output, without the log.
func runProgram(t *testing.T, program string) string {
	t.Helper()
	dir := t.TempDir()
	binary := filepath.Join(dir, "program")
	command(t, ".", "go", "build", "-o", binary, writeSource(t, program))
	cmd := exec.CommandContext(t.Context(), binary)
	cmd.Dir, cmd.Stderr = dir, t.Output()
	out, err := cmd.Output()
	if err != nil {
		t.Fatal(err)
	}
	return string(out)
}

func runTest(t *testing.T, code string) {
	t.Helper()
	path := filepath.Join(t.TempDir(), "service_test.go")
	if err := os.WriteFile(path, []byte(code), 0o600); err != nil {
		t.Fatal(err)
	}
	if out := command(t, ".", "go", "test", "-v", path); !strings.Contains(out, "--- PASS") {
		t.Errorf("no test has run:\n%s", out)
	}
}

func writeSource(t *testing.T, code string) (path string) {
	t.Helper()
	path = filepath.Join(t.TempDir(), "main.go")
	if err := os.WriteFile(path, []byte(code), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}
