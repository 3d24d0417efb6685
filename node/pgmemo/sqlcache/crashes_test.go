//go:build unix

package sqlcache_test

import (
	"bufio"
	"context"
	"database/sql"
	"fmt"
	"io"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/internal/pgtest"
	"github.com/p2pcache/p2pcache/internal/testenv"
	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/pgmemo/sqlcache"
)

// victimVariable makes the test binary an instance. Its arguments are a seed and a dsn.
const victimVariable = "SQLCACHE_TEST_VICTIM"

// survivors is the number of instances that are not killed. Each counts up the row of its number.
const survivors = 3

func TestMain(m *testing.M) {
	if os.Getenv(victimVariable) == "" {
		os.Exit(m.Run())
	}
	go func() { // a victim must not outlive the test
		_, _ = io.Copy(io.Discard, os.Stdin)
		os.Exit(1)
	}()
	fmt.Println(serveAsVictim(os.Args[1], os.Args[2]))
}

// serveAsVictim writes a row of its own, and shares its results for those of the survivors.
func serveAsVictim(seed, dsn string) error {
	ctx := context.Background()
	n, err := node.New(node.Config{Listen: "127.0.0.1:0", Gossip: "127.0.0.1:0"})
	if err != nil {
		return err
	}
	if err := n.Join(ctx, seed); err != nil {
		return err
	}
	cache, err := sqlcache.New(ctx, n, dsn, sqlcache.Config{})
	if err != nil {
		return err
	}
	db := cache.Open()
	fmt.Println("ready")
	for count := 0; ; count++ {
		_, err := db.ExecContext(ctx, "UPDATE users SET name = $1 WHERE id = 9", strconv.Itoa(count))
		for row := 0; row < survivors && err == nil; row++ {
			_, err = readCount(ctx, db, row)
		}
		if err != nil {
			return err
		}
		time.Sleep(10 * time.Millisecond)
	}
}

func readCount(ctx context.Context, db *sql.DB, row int) (count int64, err error) {
	err = db.QueryRowContext(ctx, nameOf, row+1).Scan(&count)
	return count, err
}

// startVictim returns once the process serves.
func startVictim(t *testing.T, seed *node.Node, dsn string) (kill func()) {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), os.Args[0], seed.Self().GossipAddr, dsn)
	cmd.Env = append(os.Environ(), victimVariable+"=1")
	must(cmd.StdinPipe())(t)
	output := bufio.NewReader(must(cmd.StdoutPipe())(t))
	check(t, cmd.Start())
	kill = sync.OnceFunc(func() {
		_ = cmd.Process.Kill() // it fails if the process has ended, which its output explains
		if rest, _ := io.ReadAll(output); len(rest) > 0 {
			t.Errorf("the victim has failed: %s", rest)
		}
		_ = cmd.Wait() // it reports the signal
	})
	t.Cleanup(kill)
	if line, _ := output.ReadString('\n'); line != "ready\n" {
		t.Fatalf("the victim did not start: %s", line)
	}
	return kill
}

func TestNoReadAfterAWriteIsStaleWhileInstancesAreKilled(t *testing.T) {
	server := startServer(t)
	run := func(t *testing.T, d sqlDriver, port int, options string) {
		dsn := server.Address(port, "app", newDatabase(t, server, users+"; UPDATE users SET name = '0'")) + options
		defaultLookups := func(cfg *sqlcache.Config) { cfg.LookupTimeout = 0 }
		c := &counters{t: t, instances: startInstances(t, survivors, d, dsn, defaultLookups)}
		c.countWhile(func() {
			for range testenv.Size(1, 2) {
				kill := startVictim(t, c.instances[0].node, dsn)
				c.awaitMembers(survivors + 1)
				kill()
				c.awaitMembers(survivors)
			}
		})
	}
	for _, d := range testenv.First(1, drivers) {
		t.Run(d.name, func(t *testing.T) { run(t, d, pgtest.Port, "") })
	}
	t.Run("PgBouncer", func(t *testing.T) {
		testenv.Long(t)
		server.StartBouncer(t, "app")
		run(t, withPgx, pgtest.BouncerPort, " default_query_exec_mode=exec")
	})
}

// counters has one writer for each row. A read must return at least what had been confirmed before
// it began.
type counters struct {
	t         *testing.T
	instances []*instance
	confirmed [survivors]atomic.Int64

	reads, excused atomic.Int64
}

// countWhile has each instance write and read until a function returns.
func (c *counters) countWhile(disturb func()) {
	var work sync.WaitGroup
	defer work.Wait()
	ctx, stop := context.WithCancel(c.t.Context())
	defer stop()
	repeat := func(pause time.Duration, f func() error) {
		for ; ctx.Err() == nil; time.Sleep(pause) {
			if err := f(); err != nil {
				c.t.Error(err)
				return
			}
		}
	}
	for row, i := range c.instances {
		i.warm(c.t, nameOf, 1)
		work.Go(func() { repeat(20*time.Millisecond, func() error { return c.write(i, row) }) })
		work.Go(func() { repeat(3*time.Millisecond, func() error { return c.readAll(i) }) })
	}
	disturb()
	sum := totals(c.instances...)
	c.t.Logf("%d reads, %d hits, %d stale reads excused", c.reads.Load(), sum.Hits, c.excused.Load())
	if sum.Hits < uint64(c.reads.Load())/10 {
		c.t.Error("want a tenth of the reads to be hits")
	}
}

func (c *counters) write(i *instance, row int) error {
	next := c.confirmed[row].Load() + 1
	_, err := i.ExecContext(c.t.Context(), "UPDATE users SET name = $2 WHERE id = $1", row+1, strconv.FormatInt(next, 10))
	c.confirmed[row].Store(next)
	return err
}

// readAll has the exception of docs/trust.md for a member that cannot reach an owner. An
// invalidation goes past a dead owner only on a member that has taken it off its ring, so the
// exception ends once the reader has done so too.
func (c *counters) readAll(i *instance) error {
	for row := range c.confirmed {
		before, least := len(i.node.Members()), c.confirmed[row].Load()
		got, err := readCount(c.t.Context(), i.DB, row)
		c.reads.Add(1)
		switch {
		case err != nil:
			return err
		case got >= least:
		case before > survivors && c.has(func(members int) bool { return members == survivors }):
			c.excused.Add(1)
		default:
			return fmt.Errorf("row %d has %d after %d was confirmed", row+1, got, least)
		}
	}
	return nil
}

// has reports whether the number of members that some instance knows meets a condition.
func (c *counters) has(condition func(members int) bool) bool {
	return slices.ContainsFunc(c.instances, func(i *instance) bool { return condition(len(i.node.Members())) })
}

// awaitMembers waits until all instances know so many members, and then for some more writes.
func (c *counters) awaitMembers(count int) {
	eventually(c.t, "the instances agree", func() bool {
		return !c.has(func(members int) bool { return members != count })
	})
	goal := c.confirmed[0].Load() + 10
	eventually(c.t, "the writes continue", func() bool { return c.t.Failed() || c.confirmed[0].Load() >= goal })
}
