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
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/jackc/pgx/v5/stdlib"

	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/memo"
	"github.com/p2pcache/p2pcache/node/nodeadmin"
	"github.com/p2pcache/p2pcache/node/pgmemo"
	"github.com/p2pcache/p2pcache/node/pgmemo/sqlcache"
)

var _ = []any{time.Now, node.New, errors.Join, sql.Open, log.Print, slog.Default, http.Get, memo.TagsGroup, nodeadmin.Handler}
var _ = []any{context.Background, pgx.Connect, pgxpool.New, pgmemo.Follow, sqlcache.New, stdlib.OpenDB, driver.ErrSkip}
`

// A comment behind a call of fmt.Println says what it prints. A function must only compile.
func TestTheProgramsInTheManualPrintWhatTheySay(t *testing.T) {
	pages, err := filepath.Glob("../*.md")
	if err != nil {
		t.Fatal(err)
	}
	programs := 0
	for _, page := range append(pages, "../../README.md") {
		for _, block := range goBlock.FindAllStringSubmatch(guide(t, strings.TrimPrefix(page, "../")), -1) {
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
	if programs < 2 {
		t.Errorf("found %d programs, want those of the README and of the guide to embedding", programs)
	}
}

// runProgram builds a program with the dependencies of this module, and runs it in an empty folder.
func runProgram(t *testing.T, program string) string {
	t.Helper()
	dir := t.TempDir()
	binary := filepath.Join(dir, "program")
	command(t, ".", "go", "build", "-o", binary, writeSource(t, program))
	return command(t, dir, binary)
}

func writeSource(t *testing.T, code string) (path string) {
	t.Helper()
	path = filepath.Join(t.TempDir(), "main.go")
	if err := os.WriteFile(path, []byte(code), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}
