//go:build unix

package differential_test

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgtype"
)

// deskQuery is a query of the help desk. Its result depends only on the rows of one tenant.
type deskQuery struct {
	key string // selects its deskArguments; eachKey makes it a batchLookup
	sql string

	isCoarse bool // it may depend on the rows of other tenants
}

const eachKey = "each"

const (
	agentOfTicket = "SELECT t.score, a.title FROM tickets t JOIN agents a ON a.id = t.agent WHERE t.id = $1"
	teamOfTicket  = `SELECT m.title FROM tickets t
		LEFT JOIN agents a ON a.id = t.agent LEFT JOIN teams m ON m.id = a.team WHERE t.id = $1`
	followersOfTicket = `SELECT a.title FROM tickets t
		JOIN followers f ON f.ticket = t.id JOIN agents a ON a.id = f.agent WHERE t.id = $1`
	labelOfTicket = `SELECT l.title FROM tickets t
		JOIN labels l ON (l.tenant, l.number) = (t.tenant, t.label) WHERE t.id = $1`
	authorOfComment = "SELECT (SELECT a.title FROM agents a WHERE a.id = c.agent) FROM comments c WHERE c.id = $1"
	assignmentByID  = "SELECT title FROM assignments WHERE id = $1"
	agentsOfTickets = `SELECT t.id, a.title FROM tickets t
		LEFT JOIN agents a ON a.id = t.agent WHERE t.id = ANY ($1)`
)

var joinQueries = []deskQuery{
	{key: "id", sql: agentOfTicket},
	{key: "id", sql: teamOfTicket},
	{key: "id", sql: followersOfTicket},
	{key: "id", sql: labelOfTicket},
	{key: "id", sql: authorOfComment},
	{key: "id", sql: assignmentByID},
	{key: "id", sql: "SELECT a.rank FROM agents a RIGHT JOIN tickets t ON a.id = t.agent AND a.score > 1 WHERE t.id = $1"},
	{key: "id", sql: "SELECT t.id FROM tickets t JOIN agents a ON a.id = t.agent AND a.score = t.rank WHERE t.id = $1"},
	{key: "id", sql: "SELECT t.id FROM tickets t WHERE t.id = $1 AND EXISTS (SELECT FROM agents a WHERE a.id = t.agent AND a.rank > 1)"},
	{key: "id", sql: "SELECT t.id FROM tickets t WHERE t.id = $1 AND NOT EXISTS (SELECT FROM followers f WHERE f.agent = t.agent AND f.score > 1)"},
	{key: "id", sql: "SELECT title FROM agents WHERE id IN (SELECT agent FROM followers WHERE ticket = $1)"},
	{key: "id", sql: "SELECT a.score FROM (SELECT agent FROM comments WHERE ticket = $1) c JOIN agents a ON a.id = c.agent"},
	{key: "id", sql: "SELECT other.title FROM agents a JOIN agents other USING (team) WHERE a.id = $1"},
	{key: "id", sql: "SELECT c.title FROM tickets t JOIN comments c ON c.ticket = t.id WHERE t.agent = $1"},
	{key: "tenant", sql: "SELECT t.id, a.rank FROM tickets t JOIN agents a ON a.id = t.agent WHERE t.tenant = $1"},
	{key: eachKey, sql: agentsOfTickets},
	{key: eachKey, sql: "SELECT f.ticket, a.score FROM followers f JOIN agents a ON a.id = f.agent WHERE f.ticket = ANY ($1)"},

	// The joined rows do not bound these results, or are too many.
	{key: "id", isCoarse: true, sql: "SELECT title FROM agents WHERE id NOT IN (SELECT agent FROM followers WHERE ticket = $1)"},
	{key: "id", isCoarse: true, sql: "SELECT a.title FROM agents a LEFT JOIN tickets t ON a.id = t.agent AND t.id = $1"},
	{key: "id", isCoarse: true, sql: "SELECT a.title FROM tickets t JOIN agents a ON a.id = t.agent OR a.rank = 1 WHERE t.id = $1"},
	{key: "batch", isCoarse: true, sql: "SELECT a.title FROM visits v JOIN agents a ON a.id = v.agent WHERE v.batch = $1"},
}

func columnQueries() []deskQuery {
	all := []deskQuery{
		{key: "tenant", sql: "SELECT id FROM tickets WHERE tenant = $1 AND score > 1"},
		{key: "tenant", sql: "SELECT id FROM tickets WHERE tenant = $1 ORDER BY rank, id LIMIT 1"},
		{key: "id", sql: "SELECT count(*) FROM comments WHERE ticket = $1 GROUP BY score"},
		{key: "id", sql: "SELECT id, row_number() OVER (ORDER BY rank, id) FROM comments WHERE ticket = $1"},
		{key: "id", sql: "SELECT count(*) FROM agents WHERE team = $1"},
		{key: "id", sql: "SELECT score FROM comments_first WHERE ticket = $1"},
		{key: "id", sql: "SELECT score FROM comments_second WHERE ticket = $1"},
		{key: "id", sql: "SELECT m.* FROM teams m WHERE id = $1"},
		{key: "id", sql: "SELECT md5(row_to_json(c)::text) FROM comments c WHERE id = $1"},
		{key: "id", sql: "SELECT row_to_json(a)::text FROM tickets t JOIN agents a ON a.id = t.agent WHERE t.id = $1"},
	}
	for _, column := range lookalikeColumns {
		for _, table := range []string{"tickets", "comments"} {
			all = append(all, deskQuery{key: "id", sql: fmt.Sprintf("SELECT md5(%s::text) FROM %s WHERE id = $1", column, table)})
		}
	}
	for _, column := range surveyColumns {
		all = append(all, deskQuery{key: "id", sql: fmt.Sprintf("SELECT %s FROM surveys WHERE id = $1", column)})
	}
	return all
}

func keyQueries() []deskQuery {
	all := []deskQuery{
		{key: "email", sql: "SELECT id, score FROM accounts WHERE lower(email) = $1"},
		{key: "email", sql: "SELECT id, score FROM accounts WHERE lower(email) = lower($1)"},
		{key: "email", isCoarse: true, sql: "SELECT id, score FROM accounts WHERE email = $1"},
		{key: "handle", isCoarse: true, sql: "SELECT id, score FROM accounts WHERE handle::text = $1"},
		{key: "first", isCoarse: true, sql: "SELECT id, score FROM accounts WHERE day = '2024-01-02' AND id >= $1"},
		{key: "first", sql: "SELECT id, score FROM accounts WHERE plan = 'free' AND id >= $1"},
		{key: "first", isCoarse: true, sql: `SELECT id, score FROM accounts WHERE token = '\x00ff5c' AND id >= $1`},
		{key: "first", sql: "SELECT id, score FROM accounts WHERE handle = 'ANN' AND id >= $1"},
		{key: "first", isCoarse: true, sql: "SELECT id, score FROM accounts WHERE is_active AND id >= $1"},
	}
	for _, key := range []string{"plan", "is_active", "day", "token", "handle"} {
		byKey := fmt.Sprintf("SELECT id, score FROM accounts WHERE %s = $1", key)
		joined := fmt.Sprintf("SELECT b.id, b.score FROM accounts a JOIN accounts b USING (%s) WHERE a.id = $1", key)
		all = append(all, deskQuery{key: key, sql: byKey}, deskQuery{key: "id", sql: joined, isCoarse: key == "handle"})
	}
	return all
}

// bulkQueries read the table that has enough rows for bulk updates.
var bulkQueries = []deskQuery{
	{key: "tenant", sql: "SELECT sum(seen) FROM visits WHERE tenant = $1"},
	{key: "tenant", sql: "SELECT id, score FROM visits WHERE tenant = $1 AND id < 100"},
	{key: "id", sql: "SELECT score FROM visits WHERE id = $1"},
	{key: "id", sql: "SELECT title FROM visits WHERE id = $1"},
}

// deskArgument is a value for $1, which selects rows of one tenant.
type deskArgument struct {
	key    string
	tenant int
	value  any

	isUncertain bool // of its form, so a query may depend on the whole table
}

var deskArguments = []deskArgument{
	{"racing", 3, racingID, false}, // the zero value of querySeeds.Args
	{"first", 1, 1, false},
	{"id", 1, 1, false},
	{"id", 2, 4, false},
	{eachKey, 1, nil, false},
	{eachKey, 2, nil, false},
	{"tenant", 1, 1, false},
	{"tenant", 2, 2, false},
	{"batch", 1, 1, false},
	{"batch", 1, 2, false},
	{"plan", 1, "free", false},
	{"plan", 2, "it's paid", false},
	{"is_active", 1, true, false},
	{"is_active", 2, false, false},
	{"is_active", 1, " YES", true},
	{"day", 1, time.Date(2024, 1, 2, 23, 30, 0, 0, time.UTC), false},
	{"day", 1, "2024-02-01", false},
	{"day", 1, "January 2, 2024", true},
	{"day", 2, "0044-03-15 BC", true},
	{"day", 2, pgtype.Date{InfinityModifier: pgtype.Infinity, Valid: true}, true},
	{"token", 1, []byte{0, 0xff, '\\'}, false},
	{"token", 1, `\000\377\\`, true},
	{"token", 2, []byte("abc"), false},
	{"handle", 1, "ANN", false},
	{"handle", 1, "Ann", false},
	{"handle", 2, "Éva", true},
	{"email", 1, "ann@x", false},
	{"email", 1, "Ann@x", false},
	{"email", 2, "Éva@y", true},
}

// lookup returns the lookup of a query with one of deskArguments.
func (q deskQuery) lookup(argument int) Lookup {
	if q.key == eachKey {
		return Lookup{batchLookup, querySeeds{SQL: q.sql}}
	}
	return Lookup{queryLookup, querySeeds{SQL: q.sql, Args: uint64(argument)}}
}

// names reports whether a query or its view has the name of a table, a partition or a column.
func (q deskQuery) names(name string) bool {
	text := strings.ReplaceAll(q.sql, "assignments", assignmentsView)
	return slices.ContainsFunc(sqlWord.FindAllString(text, -1), func(word string) bool {
		return word == name || word == name+"_first" || word == name+"_second"
	})
}

// uses errs towards true, because it does not tell apart the columns of different tables.
func (q deskQuery) uses(column string) bool {
	hasWholeRow := strings.Contains(q.sql, ".*") || strings.Contains(q.sql, "row_to_json")
	return hasWholeRow || q.names(column)
}

func (q deskQuery) tables() []deskTable {
	return slices.DeleteFunc(slices.Clone(deskTables), func(t deskTable) bool { return !q.names(t.name) })
}
