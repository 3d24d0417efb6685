//go:build unix

package pgmemo_test

import (
	"fmt"
	"math/rand/v2"
	"strings"
)

// randomSchema has the tables of the differential test. All tables and views have the same five
// columns, so that any of them fits anywhere in a random statement. The order and the types of the
// columns differ, and so do the watches.
//
// No view uses events.parent or lines.score, because the test alters their types.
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

CREATE VIEW user_items AS
	SELECT u.id, i.id AS parent, i.name, u.ref, i.score
	FROM users u LEFT JOIN items i ON i.parent = u.id;
CREATE VIEW first_items AS SELECT * FROM items ORDER BY score, id LIMIT 3;
CREATE VIEW line_counts AS
	SELECT min(id) AS id, parent, name, ref, count(*) AS score FROM lines GROUP BY parent, name, ref;
CREATE VIEW some_users AS SELECT * FROM users WHERE score <> 1;
CREATE VIEW nested AS SELECT v.* FROM user_items v JOIN some_users u USING (id);
CREATE FUNCTION score_of(wanted bigint) RETURNS int
	RETURN (SELECT score FROM users WHERE id = wanted);

SELECT p2pcache.watch('users', 'name', 'ref'), p2pcache.watch('items', 'parent', 'name', 'ref'),
	p2pcache.watch('lines', 'parent'), p2pcache.watch('events', 'parent', 'name');
`

type randomTable struct {
	name string
	key  []string
}

// randomTables has each table before those that refer to it.
var randomTables = []randomTable{
	{"users", []string{"id"}},
	{"items", []string{"id"}},
	{"lines", []string{"name", "id"}},
	{"events", []string{"id", "ref"}},
}

var (
	randomPartitions = []string{"events_low", "events_high"}
	randomViews      = []string{"user_items", "first_items", "line_counts", "some_users", "nested"}
	randomColumns    = []string{"id", "parent", "name", "ref", "score"}
)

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
