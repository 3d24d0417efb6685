package bench

import (
	"context"
	"slices"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/p2pcache/p2pcache/node/pgmemo"
)

// A write is a measured statement. Its parameter counts its runs, from 0.
type write struct {
	name, sql     string
	turns, inTurn int // inTurn is the number of runs in a turn
}

// Writers prune 20,000 changes at a time, once they have made twice as many. So the warm-up lasts
// until they prune, and each one-row write is measured for one such cycle.
var (
	warmUpWrite = write{"warm-up", "UPDATE products SET cents = cents + 1 WHERE id = $1 % 10000", 1, 45_000}

	measuredWrites = []write{
		{"UPDATE", warmUpWrite.sql, 40, 500},
		{"INSERT", "INSERT INTO products VALUES (10000 + $1, 0, $1 % 200, 999, 'a new product')", 40, 500},
		{"DELETE", "DELETE FROM products WHERE id = 10000 + $1", 40, 500},
		{"bulk-UPDATE", "UPDATE products SET cents = $1", 20, 1},
	}
)

// wideWrites are for wideTables. They show what it costs a trigger to compare columns.
var wideWrites = []write{
	{"UPDATE-10-columns", updateAccounts + "id = $1 % 10000", 40, 500},
	{"UPDATE-20-rows", updateAccounts + "id BETWEEN $1 * 20 % 10000 AND $1 * 20 % 10000 + 19", 10, 100},
	{"UPDATE-beside-20kB", "UPDATE files SET views = views + 1 WHERE id = $1 % 10", 10, 200},
	{"UPDATE-beside-1MB", "UPDATE files SET views = views + 1 WHERE id = 10 + $1 % 10", 10, 50},
}

const updateAccounts = "UPDATE accounts SET balance = balance + 1, updated = now() WHERE "

// wideTables has ten columns of ordinary types, and files of 20 kB and 1 MB. The files consist of
// hashes, which PostgreSQL cannot compress.
const wideTables = `
CREATE TABLE accounts (
	id int PRIMARY KEY, tenant int NOT NULL, token uuid NOT NULL, email text NOT NULL, name text NOT NULL,
	logins bigint NOT NULL, active boolean NOT NULL, balance numeric(12, 2) NOT NULL,
	created timestamptz NOT NULL, updated timestamptz NOT NULL
) WITH (fillfactor = 70);
INSERT INTO accounts
	SELECT id, id % 200, md5(id::text)::uuid, id || '@example.com', md5(id::text), 0, true, 9.99, now(), now()
	FROM generate_series(0, 9999) id;
CREATE INDEX ON accounts (tenant);
CREATE TABLE files (id int PRIMARY KEY, views int NOT NULL, content bytea NOT NULL);
INSERT INTO files
	SELECT id, 0, substr(hashes, 1, CASE WHEN id < 10 THEN 20000 ELSE 1000000 END)
	FROM generate_series(0, 19) id,
		(SELECT string_agg(sha256(int4send(i)), '') AS hashes FROM generate_series(1, 1000000 / 32) i) h;
ANALYZE accounts, files`

const wideWatches = "SELECT p2pcache.watch('accounts', 'tenant'), p2pcache.watch('files')"

// partitionProducts replaces the shop's products by a table with the same rows in 8 partitions.
const partitionProducts = `
ALTER TABLE products RENAME TO plain;
CREATE TABLE products (LIKE plain INCLUDING INDEXES) PARTITION BY HASH (id);
DO $$ BEGIN
  FOR i IN 0..7 LOOP
    EXECUTE format('CREATE TABLE products%s PARTITION OF products
      FOR VALUES WITH (MODULUS 8, REMAINDER %s) WITH (fillfactor = 70)', i, i);
  END LOOP;
END $$;
INSERT INTO products SELECT * FROM plain;
DROP TABLE plain;
ANALYZE products`

// BenchmarkWatchedWrite measures the CPU time that PostgreSQL takes for writes of a watched table,
// and of an equal one that is not watched. No member runs, so the writers do all the pruning.
func BenchmarkWatchedWrite(b *testing.B) {
	writers := newWriters(b, wideTables, shopWatches+";"+wideWatches)
	compareTriggers(b, writers, slices.Concat(measuredWrites, wideWrites))
}

// BenchmarkPartitionedWrite is BenchmarkWatchedWrite for a partitioned table.
func BenchmarkPartitionedWrite(b *testing.B) {
	compareTriggers(b, newWriters(b, partitionProducts, shopWatches), measuredWrites)
}

// compareTriggers reports the CPU time of each write and writer.
func compareTriggers(b *testing.B, writers []writer, writes []write) {
	for _, w := range writes {
		turns := w.turns
		if testing.Short() {
			turns = 1
		}
		cpu := make([]time.Duration, len(writers))
		for turn := range turns {
			for i, writer := range writers {
				cpu[i] += writer.turn(b, w, turn)
			}
		}
		runs := float64(turns * w.inTurn)
		b.Run("statement="+w.name, func(b *testing.B) {
			for i, writer := range writers {
				reportFor(b, writer.system, map[string]float64{"cpu-ns/op": float64(cpu[i]) / runs})
			}
		})
	}
}

// writer is a connection to the tables of a shop.
type writer struct {
	system string
	conn   *pgx.Conn
}

// newWriters returns a warmed-up writer with triggers, and one without.
// The migration changes the tables before they are watched.
func newWriters(b *testing.B, migration, watches string) []writer {
	server := startPostgres(b, "")
	var writers []writer
	add := func(system, schema, triggers string) {
		must(b, server.execute(schema, shopTablesIn(schema, shopCategories), migration, triggers))
		conn, err := pgx.Connect(b.Context(), server.address(schema))
		must(b, err)
		b.Cleanup(func() { conn.Close(context.Background()) })
		writers = append(writers, writer{system, conn})
	}
	server.createDatabase(b, pgmemoPolling)
	add(p2pcache, pgmemoPolling, pgmemo.Schema+watches)
	add("unwatched", "unwatched", "")
	if !testing.Short() {
		for _, w := range writers {
			w.turn(b, warmUpWrite, 0)
		}
	}
	return writers
}

// turn runs a turn of a write, and returns the CPU time of the connection's backend. Package pgx
// prepares the statement, and each run is a transaction.
func (w writer) turn(b *testing.B, of write, number int) time.Duration {
	backend := []int{int(w.conn.PgConn().PID())}
	before := exactCPUTime(b, backend)
	for i := range of.inTurn {
		tag, err := w.conn.Exec(b.Context(), of.sql, number*of.inTurn+i)
		must(b, err)
		if tag.RowsAffected() == 0 { // the trigger would have less to do
			b.Fatalf("%s has changed no row", of.name)
		}
	}
	return exactCPUTime(b, backend) - before
}
