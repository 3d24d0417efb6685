//go:build unix

package pgmemo_test

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/p2pcache/p2pcache/internal/testenv"
)

const helpDesk = `
CREATE TABLE teams (id int PRIMARY KEY, name text);
CREATE TABLE users (tenant int, id int, team int REFERENCES teams, name text, PRIMARY KEY (tenant, id));
CREATE TABLE tickets (id int PRIMARY KEY, tenant int, requester int, assignee int, is_open bool);
CREATE TABLE labels (id int PRIMARY KEY, name text);
CREATE TABLE labeled (ticket int, label int, PRIMARY KEY (ticket, label));
CREATE VIEW open_tickets AS SELECT * FROM tickets WHERE is_open;
INSERT INTO teams SELECT i, i FROM generate_series(1, 3) i;
INSERT INTO labels SELECT i, i FROM generate_series(1, 3) i;
INSERT INTO users SELECT 1, i, i, i FROM generate_series(1, 3) i;
INSERT INTO tickets VALUES (1, 1, 1, NULL, true), (2, 1, 2, 3, false);
INSERT INTO labeled VALUES (1, 1), (2, 2);
SELECT p2pcache.watch_all(), p2pcache.watch('tickets', 'tenant');
`

func TestAJoinDependsOnlyOnTheJoinedRows(t *testing.T) {
	mostlySQL(t)
	server := startServer(t)
	for _, hasHook := range testenv.First(1, []bool{false, true}) {
		qs := newNamedQueries(startCluster(t, newDatabase(t, server, helpDesk), 1, syncOnly, func(cfg *pgxpool.Config) {
			cfg.MaxConns = 1
			if hasHook {
				cfg.PrepareConn = func(context.Context, *pgx.Conn) (bool, error) { return true, nil }
			}
		}))
		const requester = " users u ON u.tenant = t.tenant AND u.id = t.requester"
		for name, sql := range map[string]string{
			"assignee": `SELECT m.name FROM tickets t LEFT JOIN users u ON (u.tenant, u.id) = (t.tenant, t.assignee)
				LEFT JOIN teams m ON m.id = u.team WHERE t.id = $1`,
			"chain":  "SELECT m.name FROM tickets t JOIN" + requester + " JOIN teams m ON m.id = u.team WHERE t.id = $1",
			"cte":    "WITH t AS (SELECT * FROM tickets WHERE id = $1) SELECT u.name FROM t JOIN" + requester,
			"exists": "SELECT name FROM labels l WHERE EXISTS (SELECT FROM labeled WHERE ticket = $1 AND label = l.id) ORDER BY 1",
			"in":     "SELECT name FROM labels WHERE id IN (SELECT label FROM labeled WHERE ticket = $1) ORDER BY 1",
			"list":   "SELECT u.name FROM (SELECT * FROM open_tickets WHERE tenant = $1 ORDER BY id LIMIT 5) t JOIN" + requester,
			"scalar": "SELECT name FROM users WHERE id = (SELECT requester FROM tickets WHERE id = $1)",
			"select": "SELECT (SELECT name FROM users WHERE id = t.requester) FROM tickets t WHERE id = $1",
		} {
			qs.add(t, name, sql, 1)
		}

		qs.reloads(t, "UPDATE users SET name = 'a' WHERE id > 1; UPDATE teams SET name = 'a' WHERE id > 1", "")
		qs.reloads(t, "UPDATE labels SET name = 'a' WHERE id > 1; INSERT INTO labeled VALUES (2, 1)", "")
		qs.reloads(t, "UPDATE users SET name = 'b' WHERE id = 1", "cte list scalar select")
		qs.reloads(t, "UPDATE teams SET name = 'b' WHERE id = 1", "chain")
		qs.reloads(t, "UPDATE labels SET name = 'b' WHERE id = 1", "exists in")

		qs.reloads(t, "UPDATE tickets SET requester = 2, assignee = 4 WHERE id = 1", "assignee chain cte list scalar select")
		qs.reloads(t, "UPDATE users SET name = 'c' WHERE id = 1", "")
		qs.reloads(t, "UPDATE users SET name = 'c' WHERE id = 2", "cte list scalar select")
		qs.reloads(t, "INSERT INTO users VALUES (1, 4, 3, 'new')", "assignee")
		qs.reloads(t, "UPDATE teams SET name = 'c' WHERE id = 3", "assignee")
		qs.reloads(t, "UPDATE users SET team = 3 WHERE id = 2", "chain")
		qs.reloads(t, "UPDATE teams SET name = 'd' WHERE id = 3", "assignee chain")
		qs.reloads(t, "INSERT INTO labeled VALUES (1, 3)", "exists in")
		qs.reloads(t, "UPDATE labels SET name = 'c' WHERE id = 3", "exists in")
	}
}

func TestALookupRunsOnlyWhereItCanPay(t *testing.T) {
	mostlySQL(t)
	c := startCluster(t, startDatabase(t, helpDesk+`
		INSERT INTO labeled SELECT 3, generate_series(1, 201);
		INSERT INTO tickets SELECT i, 2, 1, 1, true FROM generate_series(10, 1010) i`), 1, syncOnly)
	db, qs := c.members[0].db, newNamedQueries(c)
	const labels = "SELECT min(name) FROM labeled JOIN labels ON id = label WHERE ticket = $1"
	const requesters = "SELECT min(u.name) FROM tickets t JOIN users u ON u.id = t.requester WHERE "
	for _, test := range []struct {
		name, sql     string
		arg           any
		first, second uint64 // the lookups of two loads
	}{
		{"few", labels, 1, 1, 1},
		{"null", labels, nil, 0, 0},
		{"keys", labels, 3, 1, 0},
		{"rows", requesters + "t.tenant = $1", 2, 1, 0},
		{"unkeyed", requesters + "t.id > $1", 0, 0, 0},
		{"unique", requesters + "t.id = $1 AND u.tenant = 1 AND u.id = 1", 1, 0, 0},
		{"whole", requesters + "t.id = $1 AND name > (SELECT min(name || id) FROM users)", 1, 0, 0},
		{"shared", `SELECT r.name, a.name FROM tickets t, users r, users a
			WHERE r.id = t.requester AND a.id = t.assignee AND t.id = $1`, 2, 1, 1},
	} {
		for _, want := range []uint64{test.first, test.second} {
			before := db.Stats().Lookups
			qs.add(t, test.name, test.sql, test.arg)
			if got := db.Stats().Lookups - before; got != want {
				t.Errorf("%s has run %d lookups, want %d", test.name, got, want)
			}
		}
	}
	qs.reloads(t, "UPDATE labels SET name = '0' WHERE id = 3", "keys")
	qs.reloads(t, "UPDATE users SET name = '0' WHERE id = 1", "rows unique unkeyed whole")

	want := "[{labeled [ticket] [] [ticket label] } {labels [id] [labeled.label] [id name] }]"
	if got := fmt.Sprint(must(db.Explain(within(t), labels))(t).Dependencies); got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}

func TestLookupDoesNotScanIndexedTable(t *testing.T) {
	mostlySQL(t)
	c := startCluster(t, startDatabase(t, helpDesk+`
		CREATE TABLE logins (name text, team int, deleted date, level int);
		INSERT INTO logins SELECT i, 1, NULL, 5 FROM generate_series(1, 80000) i;
		CREATE UNIQUE INDEX ON logins (name) WHERE deleted IS NULL;
		CREATE INDEX ON logins (name) WHERE level > 1;
		ANALYZE logins;
		SELECT p2pcache.watch_all()`), 1, syncOnly)
	qs := newNamedQueries(c)
	const joined = "SELECT t.name FROM logins l JOIN teams t ON t.id = l.team WHERE l.name = $1 AND "
	qs.add(t, "level", joined+"level > 1", "7")
	qs.add(t, "live", joined+"deleted IS NULL", "7")
	if lookups := c.members[0].db.Stats().Lookups; lookups != 1 {
		t.Errorf("got %d lookups, want 1", lookups)
	}
	qs.reloads(t, "UPDATE teams SET name = 'b' WHERE id = 2", "level")
	qs.reloads(t, "UPDATE logins SET deleted = '2020-01-01' WHERE name = '7' AND deleted IS NULL", "live")

	// The deleted login and its team keep the ticket from getting nulls.
	qs.add(t, "anti", `SELECT k.id FROM tickets k LEFT JOIN (logins l JOIN teams t ON t.id = l.team AND t.name = '1')
		ON l.name = $1 AND l.level > 1 WHERE k.id = 1 AND l.deleted IS NULL`, "7")
	qs.reloads(t, "UPDATE teams SET name = 'a' WHERE id = 1", "anti level")
}

func TestALoadWithManyJoinsFallsBackToTheTable(t *testing.T) {
	mostlySQL(t)
	c := startCluster(t, startDatabase(t, helpDesk+`
		INSERT INTO labeled SELECT 100 + i / 190, i FROM generate_series(190, 56 * 190) i`), 1, syncOnly)
	const sql = "SELECT max(name) FROM labeled JOIN labels ON id = label WHERE ticket = $1"
	page := c.function(func(ctx context.Context, m *member) (last string, err error) {
		for ticket := 101; ticket <= 155 && err == nil; ticket++ {
			last, err = format(m.db.Query(ctx, sql, ticket))
		}
		return last, err
	})
	page.is(t, "<nil>")
	c.change(t, "INSERT INTO labels VALUES (55 * 190, 'new')")
	page.is(t, "new")
	if info := c.members[0].db.Queries()[0]; info.CoarseRuns == 0 || info.CoarseRuns == info.Runs {
		t.Errorf("got %+v, want that some runs are coarse", info)
	}
}

// Most tenants have few users, so that an estimate would prefer the key of the tenant.
func TestAJoinWithinATenantDoesNotDependOnStatistics(t *testing.T) {
	mostlySQL(t)
	c := startCluster(t, startDatabase(t, helpDesk+`
		INSERT INTO users SELECT generate_series(2, 200), 1;
		INSERT INTO tickets SELECT generate_series(10, 100), 1, 1;
		ANALYZE users, tickets`), 1, syncOnly)
	const sql = "SELECT name FROM tickets t JOIN users u ON (u.tenant, u.id) = (t.tenant, t.requester) WHERE t.tenant = $1"
	if got := describe(must(c.members[0].db.Explain(within(t), sql))(t)); got != "tickets(tenant) users(tenant,id)" {
		t.Errorf("the query depends on %s", got)
	}
}

func TestLongChainsOfJoinsAreAnalyzedInBoundedTime(t *testing.T) {
	mostlySQL(t)
	c := startCluster(t, startDatabase(t, helpDesk), 1, syncOnly)
	sql := "SELECT FROM users t0"
	longest := testenv.Size(12, 24)
	for i := 1; i <= longest; i++ {
		sql += fmt.Sprintf(" LEFT JOIN users t%d ON (t%[1]d.tenant, t%[1]d.id) = (t%[2]d.team, t%[2]d.team)", i, i-1)
		if i != 4 && i != longest {
			continue
		}
		got := describe(must(c.members[0].db.Explain(within(t), sql+" WHERE t0.id = $1"))(t))
		if i == 4 && got != "users(id) users(tenant,id)" {
			t.Errorf("a chain of 4 joins depends on %s", got)
		}
		must(c.members[0].db.Explain(within(t), strings.ReplaceAll(sql, "LEFT", "")+" WHERE t0.id = $1"))(t)
	}
}

func TestAJoinInAViewNeedsNoPrivilegeOnItsTables(t *testing.T) {
	mostlySQL(t)
	d := startDatabase(t, helpDesk+`
		CREATE VIEW ticket_labels AS SELECT ticket, name FROM labeled JOIN labels ON id = label`)
	d.execAs(t, "postgres", `CREATE ROLE reader LOGIN;
		GRANT USAGE ON SCHEMA p2pcache TO reader; GRANT SELECT ON ticket_labels TO reader`)
	c := startCluster(t, d, 1, syncOnly, func(cfg *pgxpool.Config) { cfg.ConnConfig.User = "reader" })
	qs := newNamedQueries(c)
	qs.add(t, "labels", "SELECT name FROM ticket_labels WHERE ticket = $1", 1)
	qs.reloads(t, "UPDATE labels SET name = 'a' WHERE id = 1", "labels")
	if lookups := c.members[0].db.Stats().Lookups; lookups != 0 {
		t.Errorf("got %d lookups, want none", lookups)
	}
}
