package examples_test

import (
	"bufio"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"testing"

	"github.com/p2pcache/p2pcache/internal/testenv"
)

// printChanges goes with the function of the guide. It prints each name that user 1 has.
const printChanges = `
func main() {
	ctx := context.Background()
	n, err := node.New(node.Config{})
	check(err)
	pool, err := pgxpool.New(ctx, "")
	check(err)
	names, _, err := setUp(ctx, n, pool)
	check(err)
	last := ""
	for range time.Tick(10 * time.Millisecond) {
		name, err := names.Get(ctx, 1)
		check(err)
		if name != last {
			fmt.Println(name)
			last = name
		}
	}
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
`

const importsOfPrintChanges = `package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/memo"
	"github.com/p2pcache/p2pcache/node/pgmemo"
)
`

func TestGuideProgramSeesChangeFromPsql(t *testing.T) {
	testenv.Long(t)
	steps := regexp.MustCompile("(?s)```sh\n(.*?)```.*?```go\n(.*?)```").FindStringSubmatch(guide(t, "postgres.md"))
	if steps == nil {
		t.Fatal("the guide has no command and no function")
	}
	db := startDatabase(t)
	db.execute("CREATE TABLE users (id int PRIMARY KEY, name text); INSERT INTO users VALUES (1, 'Tom')")

	dir := t.TempDir()
	if err := os.WriteFile(filepath.Join(dir, "main.go"), []byte(importsOfPrintChanges+steps[2]+printChanges), 0o600); err != nil {
		t.Fatal(err)
	}
	clone, err := filepath.Abs("../..")
	if err != nil {
		t.Fatal(err)
	}
	getFrom(t, clone)
	command(t, dir, "sh", "-ec", "go mod init program\n"+steps[1]+"go mod tidy\ngo build")

	program := exec.CommandContext(t.Context(), filepath.Join(dir, "program"))
	program.Env, program.Stderr = append(os.Environ(), db.env...), os.Stderr
	out, err := program.StdoutPipe()
	if err != nil {
		t.Fatal(err)
	}
	if err := program.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { program.Wait() })
	lines := bufio.NewScanner(out)
	for _, want := range []string{"Tom", "Sam"} {
		if !lines.Scan() || lines.Text() != want {
			t.Fatalf("the program has printed %q, want %q", lines.Text(), want)
		}
		db.execute("UPDATE users SET name = 'Sam'")
	}
}
