//go:build unix

package pgmemo_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/rs/zerolog"

	"github.com/p2pcache/p2pcache/internal/hook"
	"github.com/p2pcache/p2pcache/internal/testenv"
	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/pgmemo"
)

// isUncached checks that each Get on each member gives a value by exactly one load.
func (f *cached) isUncached(t testing.TB, want string) {
	t.Helper()
	before := f.loads.Load()
	f.is(t, want)
	f.is(t, want)
	if loads, gets := f.loads.Load()-before, int64(2*len(f.cluster.members)); loads != gets {
		t.Fatalf("%d Gets of %q have caused %d loads", gets, want, loads)
	}
}

// lineCounter counts the lines of a log that have some text.
type lineCounter struct {
	text  string
	count atomic.Int64
}

func (c *lineCounter) Write(line []byte) (int, error) {
	if strings.Contains(string(line), c.text) {
		c.count.Add(1)
	}
	return len(line), nil
}

const swapLines = `CREATE TABLE copy (LIKE lines INCLUDING ALL); INSERT INTO copy TABLE lines;
	DROP TABLE lines; ALTER TABLE copy RENAME TO lines;`

func TestTableWithoutTriggersIsUncachedUntilWatch(t *testing.T) {
	mostlySQL(t)
	c := startCluster(t, startDatabase(t, shop+events), testenv.Size(1, 3), syncOnly)
	for _, test := range []struct{ table, column, sql string }{
		{"events", "size", "ALTER TABLE events_2 DISABLE TRIGGER USER"},
		{"events", "size", "ALTER TABLE events DISABLE TRIGGER USER; ALTER TABLE events ENABLE TRIGGER USER"},
		{"products", "stock", "ALTER TABLE products DISABLE TRIGGER USER; ALTER TABLE products ENABLE TRIGGER USER"},
		{"products", "stock", "DROP TRIGGER p2pcache_update ON products"},
		{"products", "stock", "ALTER TRIGGER p2pcache_update ON products RENAME TO last"},
		{"lines", "amount", swapLines},
	} {
		sum := fmt.Sprintf("SELECT sum(%s) FROM %s", test.column, test.table)
		write := fmt.Sprintf("UPDATE %s SET %s = %[2]s + 1", test.table, test.column)
		q := c.query(sum)
		page := c.function(func(ctx context.Context, m *member) (string, error) { return m.cache.Get(ctx, q.number) })
		page.is(t, c.ask(t, sum))

		c.change(t, test.sql)
		page.is(t, c.ask(t, sum))
		c.exec(t, write)
		page.isUncached(t, c.ask(t, sum))
		remedy := "p2pcache.watch('public." + test.table + "')"
		if info := must(c.members[0].db.Explain(within(t), sum))(t); !strings.Contains(info.Uncached, remedy) {
			t.Errorf("after %s, Explain gives %+v", test.sql, info)
		}

		c.change(t, "CALL p2pcache.repair()")
		page.is(t, c.ask(t, sum))
		c.change(t, "SELECT")
		page.stays(t, c.ask(t, sum))
		c.change(t, write)
		page.is(t, c.ask(t, sum))
	}

	c.change(t, "ALTER TABLE lines RENAME TO items")
	renamed := c.query("SELECT count(*) FROM items")
	renamed.is(t, "3")
	c.change(t, strings.ReplaceAll(swapLines, "lines", "items"))
	renamed.isUncached(t, "3")

	c.change(t, "ALTER TABLE items RENAME TO lines; SELECT p2pcache.unwatch('lines')")
	c.query("SELECT FROM lines").fails(t, pgmemo.ErrUntracked, "lines is not watched")
}

func TestAnUncachedTableCausesOneWarningAndIsCounted(t *testing.T) {
	t.Parallel()
	c := &cluster{database: startDatabase(t, shop)}
	// The node also logs the problem triggers-lost, but only if a scan comes before the repair.
	warnings := &lineCounter{text: "cannot track writes"}
	n := must(node.New(node.Config{Logger: zerolog.New(warnings)}))(t)
	m := c.newMember(t, n)
	c.members = append(c.members, m)
	m.follow(t, syncOnly)

	// The watch is remembered even if a crash has emptied the schema's tables.
	c.exec(t, "SELECT p2pcache.watch('lines', 'amount');"+swapLines)
	c.server.Crash()
	c.server.Resume(t)
	c.resetPools()
	c.sync(t)
	const byAmount = "SELECT count(*) FROM lines WHERE amount = 10"
	c.query(byAmount).isUncached(t, "1")
	c.query("SELECT count(*) FROM lines, categories").isUncached(t, "6")
	if got := m.db.Stats().Uncached; got != 4 {
		t.Errorf("got %d uncached queries, want 4", got)
	}

	c.change(t, "SELECT p2pcache.watch('lines')")
	if got := describe(must(m.db.Explain(within(t), byAmount))(t)); got != "lines(amount)" {
		t.Errorf("after another watch, the query depends on %s", got)
	}
	check(t, n.Close()) // it flushes the log
	if got := warnings.count.Load(); got != 1 {
		t.Errorf("got %d warnings, want 1", got)
	}
}

func TestAGetAfterSyncSharesNoEarlierLoadOfAnUncachedTable(t *testing.T) {
	t.Parallel()
	c := startCluster(t, startDatabase(t, shop+"DROP TRIGGER p2pcache_update ON products"), 1, syncOnly)
	m := c.members[0]
	hasRead, mayReturn := make(chan struct{}), make(chan struct{})
	var first sync.Once
	slow := c.function(func(ctx context.Context, m *member) (string, error) {
		stock, err := format(m.db.Query(ctx, stockOfTea))
		first.Do(func() {
			close(hasRead)
			<-mayReturn
		})
		return stock, err
	})
	var gets sync.WaitGroup
	gets.Go(func() { _, _ = slow.get(m) })
	<-hasRead
	c.change(t, "UPDATE products SET stock = 6")

	// Nothing shows that a Get has joined a load, so this one waits in vain for a moment first.
	gets.Go(func() {
		if got, err := slow.get(m); got != "6" || err != nil {
			t.Errorf("got %q, %v after Sync", got, err)
		}
	})
	ctx, cancel := context.WithTimeout(t.Context(), briefly)
	defer cancel()
	_, _ = m.cache.Get(ctx, slow.number)
	close(mayReturn)
	gets.Wait()
}

func TestTableWrittenWithoutTriggersIsUncached(t *testing.T) {
	t.Parallel()
	server := startServer(t, "wal_level=logical")
	publisher := newDatabase(t, server, "CREATE TABLE t (id int PRIMARY KEY); CREATE PUBLICATION p FOR TABLE t")
	c := startCluster(t, newDatabase(t, server, shop+`CREATE TABLE t (id int PRIMARY KEY);
		CREATE TABLE events (kind int, size int) PARTITION BY LIST (kind);
		SELECT p2pcache.watch('t'), p2pcache.watch('events', 'kind')`), 1, syncOnly)
	for table, sql := range map[string]string{
		"t":     "CREATE SUBSCRIPTION s CONNECTION $$" + publisher.address("postgres") + "$$ PUBLICATION p WITH (create_slot = false, enabled = false)",
		"lines": "SET ROLE app; CREATE TABLE more_lines () INHERITS (lines)",
		"events": `CREATE EXTENSION postgres_fdw;
			CREATE SERVER cold FOREIGN DATA WRAPPER postgres_fdw OPTIONS (host '` + server.Dir + `', dbname '` + c.name + `');
			CREATE USER MAPPING FOR app SERVER cold OPTIONS (user 'app', password_required 'false');
			GRANT USAGE ON FOREIGN SERVER cold TO app; SET ROLE app; CREATE TABLE archive (LIKE events);
			CREATE FOREIGN TABLE old_events PARTITION OF events FOR VALUES IN (0) SERVER cold OPTIONS (table_name 'archive')`,
	} {
		q := c.query("SELECT count(*) < 10 FROM " + table)
		q.is(t, "true")
		c.execAs(t, "postgres", sql)
		c.change(t, pgmemo.Schema+"SELECT p2pcache.watch('"+table+"')") // as at a start
		q.isUncached(t, "true")
	}
	c.exec(t, "INSERT INTO events VALUES (0, 1); UPDATE events SET size = 2; DELETE FROM events")
}

func TestRoleCachesTableWhileExemptFromRowSecurity(t *testing.T) {
	t.Parallel()
	d := startDatabase(t, `CREATE TABLE drafts AS SELECT 1 AS id;
		ALTER TABLE drafts ENABLE ROW LEVEL SECURITY; GRANT SELECT ON drafts TO PUBLIC;
		SELECT p2pcache.watch('drafts'); GRANT USAGE ON SCHEMA p2pcache TO PUBLIC`)
	d.execAs(t, "postgres", `CREATE ROLE service LOGIN BYPASSRLS; CREATE ROLE browser;
		CREATE VIEW of_owner AS TABLE drafts; ALTER VIEW of_owner OWNER TO app;
		CREATE VIEW of_browser AS TABLE drafts; ALTER VIEW of_browser OWNER TO browser;
		CREATE VIEW of_reader WITH (security_invoker) AS TABLE drafts; ALTER VIEW of_reader OWNER TO browser;
		CREATE FUNCTION as_browser() RETURNS int SECURITY DEFINER RETURN (SELECT count(*) FROM drafts);
		ALTER FUNCTION as_browser OWNER TO browser; GRANT SELECT ON of_owner, of_browser, of_reader TO service`)
	c := startCluster(t, d, 1, syncOnly, func(cfg *pgxpool.Config) {
		cfg.ConnConfig.User, cfg.MaxConns = "service", 1
	})
	m := c.members[0]
	c.query("TABLE of_browser").fails(t, pgmemo.ErrUntracked, "row security, which applies to the role browser")
	c.query("SELECT as_browser()").fails(t, pgmemo.ErrUntracked, "the role browser")
	c.query("TABLE of_reader").is(t, "1")

	for _, test := range []struct{ query, loss, gain string }{
		{"SELECT count(*) FROM drafts", "ALTER ROLE service NOBYPASSRLS", "ALTER ROLE service BYPASSRLS"},
		{"SELECT count(*) FROM of_owner", "ALTER TABLE drafts FORCE ROW LEVEL SECURITY", "ALTER TABLE drafts NO FORCE ROW LEVEL SECURITY"},
	} {
		q := c.query(test.query)
		q.is(t, "1")
		c.sync(t)
		q.stays(t, "1")

		// No poll notices an exemption that is lost and regained between two of them.
		c.execAs(t, "postgres", test.loss)
		got, err := c.query(test.query).get(m)
		if got == "0" && err == nil {
			t.Errorf("after %s, a load has got the filtered result", test.loss)
		}
		c.sync(t)
		q.fails(t, pgmemo.ErrUntracked, "row security")
		c.execAs(t, "postgres", test.gain)
		q.is(t, "1")
	}
	if got := must(format(m.pool.Query(within(t), "SHOW row_security")))(t); got != "on" {
		t.Errorf("a load has left row_security %s", got)
	}
}

// awaitLost waits until all members list exactly some tables, and returns the last one's problems.
func (c *cluster) awaitLost(t *testing.T, want ...string) (problems []node.Problem) {
	t.Helper()
	for _, m := range c.members {
		eventually(t, fmt.Sprint("the lost tables are ", want), func() bool {
			problems = m.problems(node.ProblemTriggersLost)
			return slices.EqualFunc(problems, want, func(p node.Problem, table string) bool { return p.Subject == table })
		})
	}
	return problems
}

func TestLostTriggersAreAProblemOnAllMembersWithoutTraffic(t *testing.T) {
	t.Parallel()
	const odd = `public."odd ""name"" %s's"`
	d := startDatabase(t, shop+events+`CREATE TABLE early (id int); CREATE TABLE parent (id int);
		SELECT p2pcache.watch('early'), p2pcache.watch('parent'); DROP TRIGGER p2pcache_insert ON early`)
	c := startCluster(t, d, 3, pgmemo.Config{MaxLag: 3 * time.Second})
	c.awaitLost(t, "public.early")
	c.exec(t, "DROP TABLE early")
	c.awaitLost(t)

	// A healthy cluster scans every 30 s with this MaxLag. The DDL on products makes it do so now.
	q := c.query(stockOfTea)
	q.becomes(t, q.get, "5")
	began := time.Now()
	c.exec(t, swapLines+`DROP TRIGGER p2pcache_update ON products; ALTER TABLE `+odd+` DISABLE TRIGGER USER;
		ALTER TABLE events_2 DISABLE TRIGGER USER; CREATE TABLE child () INHERITS (parent)`)
	problems := c.awaitLost(t, odd, "public.events", "public.lines", "public.parent", "public.products")
	if took := time.Since(began); took > 25*time.Second {
		t.Errorf("the problems have appeared after %v", took)
	}
	for _, p := range problems {
		if p.Critical || !strings.Contains(p.Message, p.Subject) || !strings.Contains(p.Message, "uncached") {
			t.Errorf("got %+v", p)
		}
		c.exec(t, p.Remedy[strings.Index(p.Remedy, "SELECT"):])
	}
	c.awaitLost(t)

	// Only the analysis of a query notices these tables, because no earlier one has used them.
	c.exec(t, `DO $$ BEGIN FOR i IN 10..34 LOOP
		EXECUTE format('CREATE TABLE t%s (); SELECT p2pcache.watch(''t%1$s''); ALTER TABLE t%1$s DISABLE TRIGGER USER', i);
		END LOOP; END $$`)
	q = c.query("SELECT count(*) FROM t10")
	q.becomes(t, q.get, "0")
	var want []string
	for i := range 15 {
		want = append(want, fmt.Sprint("public.t", 10+i))
	}
	problems = c.awaitLost(t, append(want, c.name)...)
	if rest := problems[15]; !strings.Contains(rest.Remedy, "CALL p2pcache.repair()") {
		t.Errorf("the problem of the other tables is %+v", rest)
	}

	m := c.members[0]
	check(t, m.db.Close())
	if s := m.node.Stats(); len(hook.Of(s).Databases) > 0 || len(m.problems(node.ProblemTriggersLost)) > 0 {
		t.Errorf("a closed DB still reports %+v and %+v", hook.Of(s).Databases, s.Problems)
	}
}
