package examples_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/internal/pgtest"
	"github.com/p2pcache/p2pcache/internal/testenv"
)

// database is a PostgreSQL server that listens on a socket in its own directory.
type database struct {
	t   *testing.T
	env []string // tells psql where it is
}

func startDatabase(t *testing.T) database {
	t.Helper()
	testenv.Program(t, "psql", "postgresql-client")
	server := pgtest.Start(t)
	return database{t, []string{"PGHOST=" + server.Dir, "PGPORT=" + strconv.Itoa(pgtest.Port), "PGUSER=postgres"}}
}

func (db database) psql(sql string) *exec.Cmd {
	cmd := exec.Command("psql", "-qAt", "-v", "ON_ERROR_STOP=1", "-c", sql)
	cmd.Env = append(append(os.Environ(), db.env...), "PGCLIENTENCODING=UTF8")
	return cmd
}

func (db database) execute(sql string) {
	db.t.Helper()
	if out, err := db.psql(sql).CombinedOutput(); err != nil {
		db.t.Fatalf("%s: %v\n%s", sql, err, out)
	}
}

// followRecipe follows the recipe of operations.md to the letter, with a node and a new database.
// It returns when the pipeline listens.
func followRecipe(t *testing.T) database {
	t.Helper()
	recipe := regexp.MustCompile("(?s)## Changes in the database.*?```sql\n(.*?)```.*?```sh\n(.*?)```").FindStringSubmatch(guide(t, "operations.md"))
	if recipe == nil {
		t.Fatal("the recipe is gone")
	}
	db := startDatabase(t)
	db.execute("CREATE TABLE users (id text PRIMARY KEY, name text)")
	db.execute(recipe[1])

	binary := build(t, "../..", "cmd/p2pcache")
	ready := start(t, binary, "serve", "--listen", "127.0.0.1:0", "--gossip", "off", "--group", "users=1MiB", "--origin", "none")
	t.Setenv("P2PCACHE_SERVER", field(ready, "listen"))
	t.Setenv("P2PCACHE_TIMEOUT", "1m")
	t.Setenv("PATH", filepath.Dir(binary)+":"+os.Getenv("PATH"))
	pipe := exec.Command("sh", "-c", "trap '' PIPE\n"+recipe[2]) // systemd ignores SIGPIPE too
	pipe.Env = slices.Concat(os.Environ(), db.env, foreignSettings(t))
	pipe.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	if err := pipe.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = syscall.Kill(-pipe.Process.Pid, syscall.SIGTERM) // it has processes of its own
		_ = pipe.Wait()
	})
	db.awaitPipeline()
	return db
}

// foreignSettings returns the environment of a user whose psql prints German in Latin-1, and to
// another file than standard output.
func foreignSettings(t *testing.T) []string {
	t.Helper()
	settings := filepath.Join(t.TempDir(), "psqlrc")
	if err := os.WriteFile(settings, []byte("\\o /dev/null\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	return []string{"LC_ALL=C.UTF-8", "LANGUAGE=de", "PGCLIENTENCODING=LATIN1", "PSQLRC=" + settings}
}

// awaitPipeline returns when the pipeline listens, and has finished all purges. The first key may
// be gone because of a purge. The second one comes after that purge has returned.
func (db database) awaitPipeline() {
	db.t.Helper()
	for _, key := range []string{"first", "second"} {
		cache(db.t, key)
		forgets(db.t, key, func() { db.execute("NOTIFY users, '" + key + "'") })
	}
}

// change runs a statement, and waits until the cache has lost these users.
func (db database) change(sql string, ids ...string) {
	db.t.Helper()
	cache(db.t, ids...)
	db.execute(sql)
	for _, id := range ids {
		forgets(db.t, id, func() {})
	}
}

func TestPostgreSQLTellsTheCacheWhichKeysHaveChanged(t *testing.T) {
	db := followRecipe(t)
	cache(t, "unchanged")
	ids := []string{"7", `O'Hara "&" co`, " a\tb ", `a\nb\`, "-n", "%s $HOME *", "Müller 東京", `a" with payload "b`}
	db.change("INSERT INTO users VALUES ($id$"+strings.Join(ids, "$id$), ($id$")+"$id$)", ids...)
	db.change("UPDATE users SET name = 'Sam'", ids...)
	db.change("UPDATE users SET id = '8' WHERE id = '7'", "7", "8")
	db.change("SET session_replication_role = replica; DELETE FROM users WHERE id = '8'", "8")
	db.change("DELETE FROM users", ids[1:]...)
	command(t, ".", "p2pcache", "get", "users", "unchanged")
}

func TestTheGroupIsPurgedIfPostgreSQLCannotNameTheKeys(t *testing.T) {
	db := followRecipe(t)
	for _, test := range []struct{ sql, id string }{
		{"TRUNCATE users", "7"},
		{`INSERT INTO users VALUES (E'a\nb')`, "a\nb"},
		{`INSERT INTO users VALUES (E'a\r')`, "a\r"},
		{`INSERT INTO users VALUES (E'\uFEFFa')`, "\ufeffa"},
		{"INSERT INTO users VALUES (' ')", " "},
		{"INSERT INTO users VALUES (repeat('a', 8000))", "7"},
	} {
		db.change(test.sql, test.id)
		db.awaitPipeline()
	}
}

func TestLostConnectionMissesNoChange(t *testing.T) {
	db := followRecipe(t)
	db.change(`SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE backend_type = 'client backend' AND pid <> pg_backend_pid();
		INSERT INTO users VALUES ('7')`, "7")
	db.change("INSERT INTO users VALUES ('8')", "8")
}

// cache gives the cache a value of each of these users.
func cache(t *testing.T, ids ...string) {
	t.Helper()
	for _, id := range ids {
		command(t, ".", "p2pcache", "set", "--", "users", id, "old")
	}
}

// forgets waits until the cache has no value of a user, and calls again until then.
func forgets(t *testing.T, id string, again func()) {
	t.Helper()
	for deadline := time.Now().Add(time.Minute); exec.Command("p2pcache", "get", "--", "users", id).Run() == nil; time.Sleep(100 * time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatalf("the cache still has user %q", id)
		}
		again()
	}
}
