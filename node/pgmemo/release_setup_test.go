//go:build unix

package pgmemo_test

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/p2pcache/p2pcache/internal/pgtest"
	"github.com/p2pcache/p2pcache/internal/testenv"
)

// memberProgram is testdata/member, built with the source of a release or of this tree.
type memberProgram struct {
	name         string
	path         string
	hasRevision2 bool // of the schema
}

const (
	firstWithPgmemo    testenv.Release = 5
	firstWithRevision2 testenv.Release = 6
)

// deployedMember is a running memberProgram. It is not safe for concurrent use.
type deployedMember struct {
	program  memberProgram
	address  string
	commands io.Writer
	answers  *bufio.Reader
}

// ask runs a command, and returns the words of its answer.
func (m *deployedMember) ask(command string, arguments ...string) ([]string, error) {
	_, writeErr := fmt.Fprintln(m.commands, command, strings.Join(arguments, " "))
	answer, readErr := m.answers.ReadString('\n')
	if err := errors.Join(writeErr, readErr); err != nil {
		return nil, fmt.Errorf("%s on a member of %s: %w", command, m.program.name, err)
	}
	if reason, failed := strings.CutPrefix(answer, "error: "); failed {
		return nil, fmt.Errorf("%s on a member of %s: %s", command, m.program.name, strings.TrimSpace(reason))
	}
	return strings.Fields(answer), nil
}

// deployment is a database of its own, and a cluster of processes that follow it.
type deployment struct {
	database
	t    *testing.T
	ctx  context.Context // ends with the test, or if that hangs
	sums *growingSums

	role    string   // of the next member
	flags   []string // of the next member
	watches string   // that a member runs after its Schema

	members   []*deployedMember // the oldest first
	installer memberProgram     // whose Schema and watch have run last
}

// newDeployment has no members yet, and its database lacks the schema p2pcache. A poll of zero is
// the default.
func newDeployment(t *testing.T, server *pgtest.Server, poll time.Duration) *deployment {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), 5*patience)
	t.Cleanup(cancel)
	d := &deployment{
		database: newPlainDatabase(t, server, growingTables),
		t:        t,
		ctx:      ctx,
		role:     "app",
		flags:    []string{"-poll", poll.String()},
		watches:  "SELECT p2pcache.watch('plain'), p2pcache.watch('parts', 'id')",
	}
	d.sums = &growingSums{pool: openPool(t, d.address("app")), ctx: d.ctx}
	return d
}

func (d *deployment) tell(m *deployedMember, command string, arguments ...string) []string {
	d.t.Helper()
	return must(m.ask(command, arguments...))(d.t)
}

// launch starts a member that joins the cluster, but does not use the database yet.
func (d *deployment) launch(program memberProgram) *deployedMember {
	t := d.t
	t.Helper()
	args := append([]string{"-database", d.address(d.role)}, d.flags...)
	if len(d.members) > 0 {
		args = append(args, "-join", d.members[0].address)
	}
	cmd := exec.CommandContext(d.ctx, program.path, args...)
	cmd.Stderr = t.Output()
	m := &deployedMember{program: program}
	m.commands = must(cmd.StdinPipe())(t)
	m.answers = bufio.NewReader(must(cmd.StdoutPipe())(t))
	check(t, cmd.Start())
	t.Cleanup(func() { _ = cmd.Wait() }) // the end of the context has killed it
	m.address = strings.TrimSpace(must(m.answers.ReadString('\n'))(t))
	d.members = append(d.members, m)
	return m
}

// install lets a member run its own Schema and watch.
func (d *deployment) install(m *deployedMember) {
	d.t.Helper()
	d.tell(m, "install", d.watches)
	d.installer = m.program
}

// start adds members, each of which runs its own Schema and watch. All of them join before the
// first one follows, because in release 5 a member that follows alone causes resets later.
func (d *deployment) start(programs ...memberProgram) {
	d.t.Helper()
	var started []*deployedMember
	for _, program := range programs {
		started = append(started, d.launch(program))
	}
	for _, m := range started {
		d.install(m)
		d.tell(m, "follow")
	}
}

// stop ends a member in the documented order.
func (d *deployment) stop(m *deployedMember) {
	d.t.Helper()
	d.tell(m, "close")
	d.leave(m)
}

func (d *deployment) leave(m *deployedMember) {
	d.t.Helper()
	d.tell(m, "leave")
	d.members = slices.DeleteFunc(d.members, func(other *deployedMember) bool { return other == m })
}

// awaitHandoff waits until all members have the same ring, and have handed off their values.
func (d *deployment) awaitHandoff() {
	d.t.Helper()
	if len(d.members) == 1 { // it is never complete, because its tags lack a replica
		return
	}
	eventually(d.t, "the members agree, and are complete", func() bool {
		want := []string{fmt.Sprint(len(d.members)), d.tell(d.members[0], "ring")[1]}
		return !slices.ContainsFunc(d.members, func(m *deployedMember) bool {
			return !slices.Equal(d.tell(m, "ring"), want)
		})
	})
}

// takeLoads returns the keys that the members have loaded since the last call.
func (d *deployment) takeLoads() (keys []string) {
	d.t.Helper()
	for _, m := range d.members {
		keys = append(keys, d.tell(m, "loads")...)
	}
	return keys
}

// oneOfEachRelease returns the newest member of each release in the cluster.
func (d *deployment) oneOfEachRelease() []*deployedMember {
	newest := make(map[memberProgram]*deployedMember)
	for _, m := range d.members {
		newest[m.program] = m
	}
	return slices.Collect(maps.Values(newest))
}

// cachesPartitions is false while the partitioned table has the triggers of release 5, unless all
// members are of that release. Later members do not trust these triggers.
func (d *deployment) cachesPartitions() bool {
	isLater := func(m *deployedMember) bool { return m.program.hasRevision2 }
	return d.installer.hasRevision2 || !slices.ContainsFunc(d.members, isLater)
}

// growingTables has a table, a partitioned table and a view. Members cache the sum of n for each
// id. No change lowers a sum, so a value is stale if it is below one that the database had earlier.
const growingTables = `
	CREATE TABLE plain (id int PRIMARY KEY, n int);
	CREATE TABLE parts (id int, shard int, n int) PARTITION BY LIST (shard);
	CREATE TABLE parts_0 PARTITION OF parts FOR VALUES IN (0);
	CREATE TABLE parts_1 PARTITION OF parts FOR VALUES IN (1);
	CREATE VIEW shifted AS SELECT id, n + 0 AS n FROM plain;
	INSERT INTO plain SELECT id, 0 FROM generate_series(0, 15) id;
	INSERT INTO parts SELECT id, shard, 0 FROM generate_series(0, 15) id, generate_series(0, 1) shard`

// growingWrites raise the sum of an id. Each has an id of its own, so that no other write hides a
// lost invalidation.
var growingWrites = []string{
	"UPDATE plain SET n = n + 1 WHERE id = $1",
	"UPDATE parts SET n = n + 1 WHERE id = $1",
	"UPDATE parts SET n = n + 1, shard = 1 - shard WHERE id = $1",
	"UPDATE parts_0 SET n = n + 1 WHERE id = $1",
	"INSERT INTO parts VALUES ($1, 1, 1)",
}

// growingMerge is missed by the triggers of release 5, so it runs only while those are replaced.
const growingMerge = `MERGE INTO parts USING (SELECT $1::int AS id) given ON parts.id = given.id
	WHEN MATCHED THEN UPDATE SET n = n + 1, shard = 1 - shard`

// The ids are divided among the writers.
const (
	firstBackgroundID = 0
	firstForegroundID = 5
	mergedID          = 10
	firstUnwrittenID  = 11
)

var growingRelations = []string{"plain", "parts", "shifted"}

// growingSums changes and reads growingTables without the cache. It is safe for concurrent use.
type growingSums struct {
	pool *pgxpool.Pool
	ctx  context.Context

	mu    sync.Mutex // guards shift, and orders the replacements of the view
	shift int
}

// write commits each of growingWrites.
func (s *growingSums) write(firstID int) error {
	for i, sql := range growingWrites {
		if _, err := s.pool.Exec(s.ctx, sql, firstID+i); err != nil {
			return fmt.Errorf("%s: %w", sql, err)
		}
	}
	return nil
}

func (s *growingSums) merge() error {
	_, err := s.pool.Exec(s.ctx, growingMerge, mergedID)
	return err
}

// replaceView raises all sums of the view without a write.
func (s *growingSums) replaceView() error {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.shift += 10_000
	sql := fmt.Sprintf("CREATE OR REPLACE VIEW shifted AS SELECT id, n + %d AS n FROM plain", s.shift)
	_, err := s.pool.Exec(s.ctx, sql)
	return err
}

// read returns the sums of some relations, by the keys of testdata/member.
func (s *growingSums) read(relations []string) (map[string]int, error) {
	sums := make(map[string]int)
	for _, relation := range relations {
		rows, _ := s.pool.Query(s.ctx, "SELECT id, n FROM "+relation) // the rows have the error
		var id, n int
		_, err := pgx.ForEachRow(rows, []any{&id, &n}, func() error {
			sums[relation+"/"+strconv.Itoa(id)] += n
			sums[relation+"/all"] += n
			return nil
		})
		if err != nil {
			return nil, fmt.Errorf("read %s: %w", relation, err)
		}
	}
	return sums, nil
}

// syncAndCompare calls Sync on one member. It fails if a reader then has a sum of the relations
// that lacks a commit from before the call.
func (s *growingSums) syncAndCompare(syncer *deployedMember, readers []*deployedMember, relations ...string) error {
	committed, err := s.read(relations)
	if err != nil {
		return err
	}
	if _, err := syncer.ask("sync"); err != nil {
		return err
	}
	keys := slices.Collect(maps.Keys(committed))
	for _, reader := range readers {
		values, err := reader.ask("get", keys...)
		if err != nil {
			return err
		}
		for i, key := range keys {
			if got, err := strconv.Atoi(values[i]); err != nil || got < committed[key] {
				return fmt.Errorf("stale read: after Sync on a member of %s, one of %s has %s = %s, want at least %d",
					syncer.program.name, reader.program.name, key, values[i], committed[key])
			}
		}
	}
	return nil
}

// repeatInBackground runs a step again and again, until it fails, stop is called or the test ends.
func repeatInBackground(t *testing.T, pause time.Duration, step func() error) (stop func()) {
	ctx, cancel := context.WithCancel(t.Context())
	var running sync.WaitGroup
	running.Go(func() {
		for ctx.Err() == nil {
			if err := step(); err != nil && t.Context().Err() == nil {
				t.Error(err)
				return
			}
			select {
			case <-ctx.Done():
			case <-time.After(pause):
			}
		}
	})
	stop = func() {
		cancel()
		running.Wait()
	}
	t.Cleanup(stop)
	return stop
}
