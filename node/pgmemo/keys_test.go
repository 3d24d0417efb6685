//go:build unix

package pgmemo_test

import (
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/p2pcache/p2pcache/internal/testenv"
)

type plan string

func TestKeysOfTheUsualTypesHaveOneFormInAllSettings(t *testing.T) {
	mostlySQL(t)
	server := startServer(t)
	day := time.Date(1999, time.February, 3, 0, 0, 0, 0, time.UTC)
	for _, mode := range testenv.First(1, []pgx.QueryExecMode{pgx.QueryExecModeCacheStatement, pgx.QueryExecModeExec}) {
		d := newDatabase(t, server, `
			CREATE EXTENSION citext;
			CREATE TYPE plan AS ENUM ('free', 'paid');
			CREATE TABLE accounts (id int, plan plan, is_on bool, day date, token bytea, login citext, mail text, n int);
			CREATE TABLE notes (id int PRIMARY KEY, n int);
			INSERT INTO accounts VALUES (1, 'free', true, '1999-02-03', '\x005c', 'Kim', 'A@b', 0),
				(2, 'paid', false, 'infinity', '', 'Éva', 'É@b', 0);
			INSERT INTO notes VALUES (1, 0), (2, 0);
			SELECT p2pcache.watch('notes');
			SELECT p2pcache.watch('accounts', c) FROM unnest('{plan,is_on,day,token,login,mail,lower(mail)}'::text[]) c`)
		qs := newNamedQueries(startCluster(t, d, 1, syncOnly, func(cfg *pgxpool.Config) { cfg.ConnConfig.DefaultQueryExecMode = mode }))
		add := func(name, condition string, args ...any) {
			qs.add(t, name, "SELECT a.n, notes.n FROM accounts a JOIN notes USING (id) WHERE "+condition, args...)
		}
		add("bool", "is_on = $1", true)
		add("bytes", "token = $1", []byte{0, '\\'})
		add("bytes-array", "token = ANY ($1)", [][]byte{{0, '\\'}, {1}})
		add("citext", "login = $1", "KIM")
		add("date", "day = $1", day)
		add("enum", "plan = $1", plan("free"))
		add("enum-array", "plan = ANY ($1)", []string{"free"})
		add("literals", "is_on AND plan = 'free'")
		add("lower", "lower(mail) = $1", "a@b")
		add("lower-both", "lower(mail) = lower($1)", "A@B")
		const precise = "bool bytes bytes-array citext date enum enum-array literals lower lower-both"

		add("x-array", "token = ANY ($1)", `{\\x005c,\x61}`)
		add("x-cast", "mail::citext = $1", "a@B")
		add("x-date", "day = $1", "02/03/1999")
		add("x-unicode", "login = $1", "ÉVA")
		const uncertain = "x-array x-cast x-date x-unicode"

		const settings = "SET DateStyle = 'German, DMY'; SET bytea_output = escape; SET TimeZone = 'Pacific/Apia'; "
		qs.reloads(t, settings+"UPDATE accounts SET n = 1 WHERE id = 2", uncertain)
		qs.reloads(t, settings+"UPDATE notes SET n = 1 WHERE id = 2", uncertain)
		qs.reloads(t, settings+"UPDATE accounts SET n = 1 WHERE id = 1", precise+" "+uncertain)
		qs.reloads(t, settings+"UPDATE notes SET n = 1 WHERE id = 1", precise+" "+uncertain)

		// The triggers still record the key as it is, and not in lower case.
		qs = newNamedQueries(qs.cluster)
		qs.cluster.change(t, "ALTER TABLE accounts ALTER mail TYPE citext")
		qs.add(t, "changed", "SELECT n FROM accounts WHERE mail = $1::citext", "a@b")
		qs.reloads(t, "UPDATE accounts SET n = 2 WHERE id = 1", "changed")
	}
}

// The writer has recorded its key before the label was renamed, and commits after a load.
func TestTheKeyOfAnEnumSurvivesTheRenamingOfItsLabel(t *testing.T) {
	mostlySQL(t)
	qs := newNamedQueries(startCluster(t, startDatabase(t, `
		CREATE TYPE state AS ENUM ('new', 'done');
		CREATE TABLE jobs (id int, state state);
		CREATE TABLE limits (state state PRIMARY KEY, queue int);
		CREATE TABLE queues (id int PRIMARY KEY, name text);
		INSERT INTO jobs VALUES (1, 'new'); INSERT INTO limits VALUES ('new', 1); INSERT INTO queues VALUES (1), (2);
		SELECT p2pcache.watch_all(), p2pcache.watch('jobs', 'state'), p2pcache.watch('jobs', 'id')`), 1, syncOnly))
	writer := qs.cluster.connect(t, "app")
	must(writer.Exec(within(t), "BEGIN; INSERT INTO jobs VALUES (2, 'new')"))(t)
	qs.cluster.change(t, "ALTER TYPE state RENAME VALUE 'new' TO 'open'")
	qs.add(t, "count", "SELECT count(*) FROM jobs WHERE state = 'open'")
	qs.add(t, "chain", "SELECT name FROM jobs j JOIN limits USING (state) JOIN queues q ON q.id = queue WHERE j.id = $1", 1)
	must(writer.Exec(within(t), "COMMIT"))(t)
	qs.reloads(t, "UPDATE queues SET name = 'b' WHERE id = 2", "count")
	qs.reloads(t, "UPDATE queues SET name = 'a' WHERE id = 1", "chain")
}
