//go:build unix

package differential_test

import (
	"fmt"
	"math/rand/v2"
	"regexp"
	"slices"
	"strings"
)

// randomSchema has the tables of the differential test. All tables and views have the same five
// columns, so that any of them fits anywhere in a random statement. The order and the types of the
// columns differ, and so do the watches.
//
// No view uses events.parent or lines.score, because the test alters their types. None uses orders,
// because the test drops that.
const randomSchema = `
CREATE TABLE users (id int PRIMARY KEY, parent int, name text, ref uuid, score int);
CREATE TABLE items (
	ref uuid, name varchar(20), id bigint PRIMARY KEY, score int,
	parent int REFERENCES users ON DELETE CASCADE ON UPDATE CASCADE);
CREATE TABLE lines (
	dropped int, name text, id smallint, ref uuid, score int, PRIMARY KEY (name, id),
	parent bigint REFERENCES items ON DELETE SET NULL ON UPDATE CASCADE);
ALTER TABLE lines DROP dropped;
CREATE TABLE events (id int, parent int, name text, ref uuid, score int, PRIMARY KEY (id, ref))
	PARTITION BY RANGE (id);
CREATE TABLE events_low PARTITION OF events FOR VALUES FROM (1) TO (5);
CREATE TABLE events_high (score int, ref uuid NOT NULL, name text, parent int, id int NOT NULL);
ALTER TABLE events ATTACH PARTITION events_high DEFAULT;
` + createOrders + createLineCounts + `
CREATE VIEW user_items AS
	SELECT u.id, i.id AS parent, i.name, u.ref, i.score
	FROM users u LEFT JOIN items i ON i.parent = u.id;
CREATE VIEW first_items AS SELECT * FROM items ORDER BY score, id LIMIT 3;
CREATE VIEW some_users AS SELECT * FROM users WHERE score <> 1;
CREATE VIEW nested AS SELECT v.* FROM user_items v JOIN some_users u USING (id);
CREATE FUNCTION score_of(wanted bigint) RETURNS int
	RETURN (SELECT score FROM users WHERE id = wanted);

-- Only the migrations use this schema, to hide a view in the search path.
CREATE SCHEMA app;
`

// createOrders makes two levels of partitions, with a generated column that is watched.
const createOrders = `
CREATE TABLE orders (
	id int, parent int GENERATED ALWAYS AS ((id + score) % 8 + 1) STORED, name text, ref uuid,
	score int, PRIMARY KEY (id, name))
	PARTITION BY LIST (name);
CREATE TABLE orders_a PARTITION OF orders FOR VALUES IN ('a', 'A');
CREATE TABLE orders_rest PARTITION OF orders DEFAULT PARTITION BY HASH (id);
CREATE TABLE orders_first PARTITION OF orders_rest FOR VALUES WITH (MODULUS 2, REMAINDER 0);
CREATE TABLE orders_second (
	score int, ref uuid, name text NOT NULL, id int NOT NULL,
	parent int GENERATED ALWAYS AS ((id + score) % 8 + 1) STORED);
ALTER TABLE orders_rest ATTACH PARTITION orders_second FOR VALUES WITH (MODULUS 2, REMAINDER 1);
`

const createLineCounts = `
CREATE VIEW line_counts AS
	SELECT min(id) AS id, parent, name, ref, count(*) AS score FROM lines GROUP BY parent, name, ref;
`

type randomTable struct {
	name       string
	key        []string
	watched    []string // besides the key
	generated  string   // a column, or empty
	cascades   []string // the tables that its writes may change too
	partitions []string
	moves      []string // assignments that mostly move the row t to another partition
}

var (
	usersTable = randomTable{
		name: "users", key: []string{"id"}, watched: []string{"name", "ref"},
		cascades: []string{"items", "lines"},
	}
	itemsTable = randomTable{
		name: "items", key: []string{"id"}, watched: []string{"parent", "name", "ref"},
		cascades: []string{"lines"},
	}
	linesTable  = randomTable{name: "lines", key: []string{"name", "id"}, watched: []string{"parent"}}
	eventsTable = randomTable{
		name: "events", key: []string{"id", "ref"}, watched: []string{"parent", "name"},
		partitions: []string{"events_low", "events_high"},
		moves:      []string{"id = (t.id + 3) % 8 + 1"},
	}
	ordersTable = randomTable{
		name: "orders", key: []string{"id", "name"}, watched: []string{"parent"}, generated: "parent",
		partitions: []string{"orders_a", "orders_rest", "orders_first", "orders_second"},
		moves:      []string{"id = t.id % 8 + 1", "name = CASE WHEN t.name IN ('a', 'A') THEN '' ELSE 'a' END"},
	}

	// randomTables has each table before those that refer to it.
	randomTables = []randomTable{usersTable, itemsTable, linesTable, eventsTable, ordersTable}

	randomPartitions = slices.Concat(eventsTable.partitions, ordersTable.partitions)
	randomViews      = []string{"user_items", "first_items", "line_counts", "some_users", "nested"}
	randomColumns    = []string{"id", "parent", "name", "ref", "score"}
)

// watch returns the statement that watches a table.
func (t randomTable) watch() string {
	return fmt.Sprintf("SELECT p2pcache.watch('%s', '%s');", t.name, strings.Join(t.watched, "', '"))
}

func watchRandomTables() (sql string) {
	for _, table := range randomTables {
		sql += table.watch()
	}
	return sql
}

// writable returns the columns that a statement may set.
func (t randomTable) writable() []string {
	return slices.DeleteFunc(slices.Clone(randomColumns), func(c string) bool { return c == t.generated })
}

// anyPart returns the name of a table, or of one of its partitions.
func (t randomTable) anyPart(r *rand.Rand) string {
	if len(t.partitions) > 0 && oneIn(r, 3) {
		return pickFrom(r, t.partitions...)
	}
	return t.name
}

// tablesBehind has the tables that the views and the functions read.
var tablesBehind = map[string][]string{
	"user_items":  {"users", "items"},
	"first_items": {"items"},
	"line_counts": {"lines"},
	"some_users":  {"users"},
	"nested":      {"users", "items"},
	"score_of":    {"users"},
}

// tableSet has names of randomTables. A partition counts as its whole table.
type tableSet map[string]bool

var sqlWord = regexp.MustCompile(`\w+`)

// tablesIn returns the tables that a query reads. It does not ask pgmemo, which is under test.
func tablesIn(sql string) tableSet {
	found := tableSet{}
	for _, word := range sqlWord.FindAllString(sql, -1) {
		found.add(tablesBehind[word]...)
		for _, table := range randomTables {
			if word == table.name || slices.Contains(table.partitions, word) {
				found.add(table.name)
			}
		}
	}
	return found
}

func (s tableSet) add(names ...string) {
	for _, name := range names {
		s[name] = true
	}
}

func (s tableSet) overlaps(other tableSet) bool {
	for name := range s {
		if other[name] {
			return true
		}
	}
	return false
}

// valueDomain has the values of some columns. They are few, so that writes often hit what queries
// have read.
type valueDomain struct {
	sqlType string
	values  []any
}

const maxRandomID = 8

var (
	integerDomain = &valueDomain{"bigint", []any{1, 2, 3, 4, 5, 6, 7, maxRandomID}}
	textDomain    = &valueDomain{"text", []any{"a", "A", "", "é", "it's", "a,id=1"}}
	uuidDomain    = &valueDomain{"uuid", []any{
		"00000000-0000-0000-0000-000000000000",
		"a0000000-0000-0000-0000-000000000001",
		"B0000000-0000-0000-0000-00000000000F",
		"c0000000000000000000000000000003",
		"ffffffff-ffff-ffff-ffff-ffffffffffff",
	}}

	columnDomains = map[string]*valueDomain{
		"id": integerDomain, "parent": integerDomain, "score": integerDomain,
		"name": textDomain, "ref": uuidDomain,
	}
)

func (d *valueDomain) value(r *rand.Rand) any { return pickFrom(r, d.values...) }

func (d *valueDomain) valueOrNull(r *rand.Rand) any {
	if oneIn(r, 12) {
		return nil
	}
	return d.value(r)
}

func sqlLiteral(value any) string {
	switch value := value.(type) {
	case nil:
		return "NULL"
	case string:
		return "'" + strings.ReplaceAll(value, "'", "''") + "'"
	}
	return fmt.Sprint(value)
}

func commaList(parts []string) string { return strings.Join(parts, ", ") }

func seededRand(seed uint64) *rand.Rand { return rand.New(rand.NewPCG(seed, 0)) }

func pickFrom[T any](r *rand.Rand, choices ...T) T { return choices[r.IntN(len(choices))] }

func oneIn(r *rand.Rand, n int) bool { return r.IntN(n) == 0 }
