//go:build unix

package sqlcache_test

import (
	"bufio"
	"database/sql"
	"fmt"
	"io"
	"os/exec"
	"strings"
	"testing"

	"github.com/p2pcache/p2pcache/internal/pgtest"
	"github.com/p2pcache/p2pcache/internal/testenv"
	"github.com/p2pcache/p2pcache/node/pgmemo/internal/dbtest"
)

const firstWithSQLCache testenv.Release = 6

// deployed is a running testdata/instance.
type deployed struct {
	t       *testing.T
	cmd     *exec.Cmd
	address string
	input   io.WriteCloser
	output  *bufio.Reader
}

func deploy(t *testing.T, program string, args ...string) *deployed {
	d := &deployed{t: t, cmd: exec.CommandContext(t.Context(), program, args...)}
	d.cmd.Stderr = t.Output()
	d.input, d.output = must(d.cmd.StdinPipe())(t), bufio.NewReader(must(d.cmd.StdoutPipe())(t))
	check(t, d.cmd.Start())
	t.Cleanup(func() { _ = d.cmd.Wait() }) // the end of the context has killed it
	d.address = strings.TrimSpace(must(d.output.ReadString('\n'))(t))
	return d
}

func (d *deployed) ask(command string) string {
	d.t.Helper()
	must(fmt.Fprintln(d.input, command))(d.t)
	return strings.TrimSpace(must(d.output.ReadString('\n'))(d.t))
}

func (d *deployed) stop() {
	check(d.t, d.input.Close())
	check(d.t, d.cmd.Wait())
}

// wantFreshAndCached has each instance write while all have the result.
func wantFreshAndCached(t *testing.T, all []*deployed) {
	t.Helper()
	for range 3 {
		for w, writer := range all {
			for _, reader := range all {
				eventually(t, "an instance hits", func() bool {
					hits := reader.ask("hits")
					reader.ask("read")
					return reader.ask("hits") != hits
				})
			}
			want := writer.ask("write")
			for r, reader := range all {
				if got := reader.ask("read"); got != want {
					t.Fatalf("instance %d has read %s after instance %d wrote %s", r, got, w, want)
				}
			}
		}
	}
}

func TestAnUpgradeAndARollbackHaveNoStaleRead(t *testing.T) {
	releases := testenv.Releases(t, firstWithSQLCache)
	t.Parallel()
	const main = "testdata/instance/main.go"
	current := dbtest.Build(t, main, "../../..")
	for _, release := range releases {
		t.Run(release.String(), func(t *testing.T) {
			t.Parallel()
			upgradeAndRollBack(t, dbtest.Build(t, main, release.Source(t)), current)
		})
	}
}

func upgradeAndRollBack(t *testing.T, old, current string) {
	server := startServer(t)
	execAt(t, server.Address(pgtest.Port, "postgres", "postgres"), "CREATE DATABASE shop OWNER app")
	dsn := server.Address(pgtest.Port, "app", "shop")
	execAt(t, dsn, "CREATE TABLE counters (id int PRIMARY KEY, n int); INSERT INTO counters VALUES (1, 0)")
	plain := sql.OpenDB(withPgx.connector(t, dsn))
	defer plain.Close()

	all := []*deployed{deploy(t, old, dsn)}
	add := func(program string) {
		all = append(all, deploy(t, program, dsn, all[0].address))
		for _, d := range all { // release 6 promises nothing to a member that it does not know yet
			eventually(t, "the instances know each other", func() bool { return d.ask("members") == fmt.Sprint(len(all)) })
		}
		wantFreshAndCached(t, all)
	}
	replaceAll := func(program string) {
		for range len(all) {
			add(program)
			all[0].stop()
			all = all[1:]
			wantFreshAndCached(t, all)
		}
	}
	add(old)
	replaceAll(current)
	eventually(t, "the tags of the release are retired", func() bool {
		return ask(t.Context(), t, plain, "SELECT count(*) FROM p2pcache.tagged WHERE rel <> 0") == "0"
	})
	wantFreshAndCached(t, all) // now with leases
	replaceAll(old)
}
