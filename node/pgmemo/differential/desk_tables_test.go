//go:build unix

package differential_test

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
)

// The help desk is the second schema of the differential test. The rows of a tenant refer only to
// each other, and share no value of a key with another tenant. So the test knows which writes must
// keep a value cached, without asking pgmemo.
//
// In each table, tenant 1 has the IDs 1 to 3, and tenant 2 has 4 to 6. Tenant 3 has 7 and 8, which
// only the races write.
const (
	rowsPerTenant = 3
	racingID      = 7
)

func tenantOf(id int) int    { return (id-1)/rowsPerTenant + 1 }
func firstID(tenant int) int { return (tenant-1)*rowsPerTenant + 1 }

// deskSchema must come before all other tables, which watch_all would watch too.
func deskSchema() string {
	return strings.NewReplacer(
		"{common}", "id int NOT NULL, tenant int, title text, score int, rank int, seen int",
		"{lookalikes}", `amount numeric, ratio float8, wait interval, raw json, doc jsonb,
			slots int[], body text`,
		"{numbered}", numberedColumns(),
	).Replace(deskTemplate)
}

const deskTemplate = `
CREATE EXTENSION citext;
CREATE TYPE plan AS ENUM ('free', 'Free', 'it''s paid', 'a,id=1');
CREATE TABLE tenants (id int PRIMARY KEY);
CREATE TABLE teams ({common}, PRIMARY KEY (id));
CREATE TABLE agents (dropped int, {common}, team bigint, PRIMARY KEY (id) DEFERRABLE);
ALTER TABLE agents DROP dropped;
CREATE TABLE tickets ({common}, agent int, label int, {lookalikes}, PRIMARY KEY (id));
CREATE TABLE labels (
	{common}, number int GENERATED ALWAYS AS ((id - 1) % 3 + 1) STORED, PRIMARY KEY (tenant, number));
CREATE TABLE followers ({common}, ticket int, agent smallint);
CREATE TABLE comments ({common}, ticket int, agent int, {lookalikes}, PRIMARY KEY (id))
	PARTITION BY HASH (id);
CREATE TABLE comments_first PARTITION OF comments FOR VALUES WITH (MODULUS 2, REMAINDER 0);
CREATE TABLE comments_second ({lookalikes}, agent int, ticket int, {common});
ALTER TABLE comments ATTACH PARTITION comments_second FOR VALUES WITH (MODULUS 2, REMAINDER 1);
CREATE TABLE accounts (
	{common}, plan plan, is_active bool, day date, token bytea, handle citext, email text,
	PRIMARY KEY (id));
CREATE TABLE visits ({common}, agent int, batch int, PRIMARY KEY (id));
CREATE TABLE surveys (id int PRIMARY KEY, tenant int, {numbered});
CREATE VIEW assignments AS ` + assignmentsView + `;

INSERT INTO tenants VALUES (1), (2), (3);
INSERT INTO teams SELECT id, (id - 1) / 3 + 1, id, id, id, id FROM generate_series(1, 8) id;
INSERT INTO agents SELECT *, id FROM teams;
INSERT INTO tickets SELECT *, id, (id - 1) % 3 + 1 FROM teams;
INSERT INTO labels TABLE teams;
INSERT INTO followers SELECT *, id, id FROM teams;
INSERT INTO comments SELECT *, id, id FROM teams;
INSERT INTO accounts TABLE teams;
INSERT INTO visits SELECT *, id FROM teams;
INSERT INTO surveys SELECT id, tenant FROM teams;

-- A join has too many keys for batch 1, and too many rows for batch 2. Only their last rows match.
INSERT INTO visits
	SELECT 100 + n, 1, '', 0, 0, 0,
		CASE WHEN n = 250 THEN 1 WHEN n = 1500 THEN 2 WHEN n < 250 THEN -n ELSE 0 END,
		CASE WHEN n <= 250 THEN 1 WHEN n <= 1500 THEN 2 END
	FROM generate_series(1, 10100) n;

ALTER TABLE visits ADD FOREIGN KEY (tenant) REFERENCES tenants;
CREATE INDEX ON agents (team);
CREATE INDEX ON tickets (agent);
CREATE INDEX ON tickets (tenant);
CREATE INDEX ON followers (ticket);
CREATE INDEX ON followers (agent);
CREATE INDEX ON comments (ticket);
CREATE INDEX ON visits (batch);
CREATE INDEX ON accounts (plan);
CREATE INDEX ON accounts (day);
SELECT p2pcache.watch_all();
SELECT p2pcache.watch('accounts', c) FROM unnest('{is_active,token,handle,lower(email)}'::text[]) c;
`

const assignmentsView = `SELECT t.id, a.title, t.seen
	FROM tickets t LEFT JOIN agents a ON a.id = t.agent`

// lastNumbered is the position of the last column of surveys.
const lastNumbered = 70

// numberedColumns defines columns that are named after their positions.
func numberedColumns() string {
	var all []string
	for position := 3; position <= lastNumbered; position++ {
		all = append(all, fmt.Sprintf("c%d int DEFAULT 0", position))
	}
	return commaList(all)
}

type deskTable struct {
	name    string
	columns []string // that writes set

	// alwaysChanged has the columns that any update of their row may count as changed.
	alwaysChanged []string
}

var (
	commonColumns = []string{"title", "score", "rank", "seen"}

	// The values of these columns are equal or print alike, and still differ.
	lookalikeColumns = []string{"amount", "ratio", "wait", "raw", "doc", "slots", "body"}

	// These are next to the limits of an int32, of a mask and of an int64.
	surveyColumns = []string{"c3", "c32", "c33", "c61", "c62", "c64", "c65", "c70"}

	deskTables = []deskTable{
		{name: "teams", columns: commonAnd()},
		{name: "agents", columns: commonAnd("team")},
		{name: "labels", columns: commonAnd()},
		{name: "followers", columns: commonAnd("ticket", "agent")},
		{name: "visits", columns: commonAnd("agent")},
		{name: "accounts", columns: commonAnd("plan", "is_active", "day", "token", "handle", "email")},
		{name: "surveys", columns: surveyColumns, alwaysChanged: []string{"c62", "c64", "c65", "c70"}},
		{
			name:          "tickets",
			columns:       append(commonAnd("agent", "label"), lookalikeColumns...),
			alwaysChanged: []string{"body"},
		},
		{
			name:          "comments",
			columns:       append(commonAnd("ticket", "agent"), lookalikeColumns...),
			alwaysChanged: []string{"body"},
		},
	}
)

func commonAnd(more ...string) []string { return slices.Concat(commonColumns, more) }

// largeText is stored in 64 kB, because it does not compress.
const largeText = "(SELECT string_agg(md5(n::text), '') FROM generate_series(1, 2000) n)"

// sharedValues has SQL expressions for the columns that are no keys. The default is small integers.
var sharedValues = map[string][]string{
	"title":  {"''", "'a'", "'A'", "'a '", "'b'"},
	"amount": {"1.0", "1.00"},
	"ratio":  {"'0'::float8", "'-0'::float8", "0.3::float8", "0.1::float8 + 0.2::float8"},
	"wait":   {"interval '1 day'", "interval '24 hours'"},
	"raw":    {`'{"a":1}'::json`, `'{"a": 1}'::json`},
	"doc":    {"'null'::jsonb", "'1.0'::jsonb", "'1.00'::jsonb"},
	"slots":  {"'{1}'::int[]", "'[0:0]={1}'::int[]"},
	"body":   {"'small'", largeText + " || 'a'", largeText + " || 'b'"},
}

// keyValues has SQL expressions for tenant 1 and for tenant 2. None is empty, because the triggers
// record that like NULL, which both tenants have.
var keyValues = map[string][2][]string{
	"team":      {{"1", "2", "3"}, {"4", "5", "6"}},
	"agent":     {{"1", "2", "3"}, {"4", "5", "6"}},
	"ticket":    {{"1", "2", "3"}, {"4", "5", "6"}},
	"plan":      {{"'free'::plan", "'Free'::plan"}, {"'it''s paid'::plan", "'a,id=1'::plan"}},
	"is_active": {{"true"}, {"false"}},
	"day": {
		{"date '2024-01-02'", "date '2024-02-01'"},
		{"date '0044-03-15'", "date '0044-03-15 BC'", "date 'infinity'"},
	},
	"token":  {{`'\x00ff5c'::bytea`, `'\x00'::bytea`}, {"'abc'::bytea", "'ABC'::bytea"}},
	"handle": {{"'Ann'::citext", "'aNN'::citext", "'Bo'::citext"}, {"'Éva'::citext", "'ÉVA'::citext"}},
	"email":  {{"'Ann@x'", "'ann@X'", "'bo@x'"}, {"'Éva@y'", "'éva@Y'", "'Cy@y'"}},
}

// deskValues returns the SQL expressions that a column may be set to, besides NULL.
func deskValues(column string, tenant int) []string {
	if values, isKey := keyValues[column]; isKey {
		return values[tenant-1]
	}
	if values, ok := sharedValues[column]; ok {
		return values
	}
	return []string{"1", "2", "3"}
}

func deskValue(r *rand.Rand, column string, tenant int) string {
	if oneIn(r, 6) {
		return "NULL"
	}
	return pickFrom(r, deskValues(column, tenant)...)
}

// deskRows returns SQL that fills the columns which deskTemplate leaves null.
func deskRows() (sql string) {
	for id := 1; id < racingID; id++ {
		for table, columns := range map[string][]string{
			"tickets":  lookalikeColumns,
			"comments": lookalikeColumns,
			"accounts": {"plan", "is_active", "day", "token", "handle", "email"},
		} {
			var assignments []string
			for _, column := range columns {
				values := deskValues(column, tenantOf(id))
				assignments = append(assignments, column+" = "+values[(id-1)%rowsPerTenant%len(values)])
			}
			sql += fmt.Sprintf("UPDATE %s SET %s WHERE id = %d;", table, commaList(assignments), id)
		}
	}
	return sql
}

// printSettings change how the server prints the values of keys.
var printSettings = map[string][]string{
	"DateStyle":    {"ISO,MDY", "SQL,DMY", "German", "Postgres,YMD"},
	"TimeZone":     {"UTC", "Pacific/Kiritimati", "America/Adak"},
	"bytea_output": {"hex", "escape"},
}

// readerSettings returns a part of a connection string. No compared result depends on it.
func readerSettings(r *rand.Rand) (settings string) {
	for _, name := range slices.Sorted(maps.Keys(printSettings)) {
		settings += fmt.Sprintf(" %s=%s", name, pickFrom(r, printSettings[name]...))
	}
	return settings
}

// writerSettings returns statements for the beginning of a transaction.
func writerSettings(r *rand.Rand) (sql string) {
	for _, name := range slices.Sorted(maps.Keys(printSettings)) {
		sql += fmt.Sprintf("SET LOCAL %s = '%s'; ", name, pickFrom(r, printSettings[name]...))
	}
	return sql + fmt.Sprintf("SET LOCAL extra_float_digits = %d; ", pickFrom(r, 1, -3))
}
