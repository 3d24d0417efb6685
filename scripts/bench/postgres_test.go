package bench

import (
	"math/rand/v2"
	"net/rpc"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
)

// BenchmarkPgmemoShop compares the shop that calls Remove with those that follow the database.
func BenchmarkPgmemoShop(b *testing.B) {
	runShops(b, nil, []string{p2pcache, pgmemoPolling, pgmemoByRows, pgmemoSyncing})
}

// BenchmarkInvalidation changes prices on a plain connection. It measures the time until all
// replicas of an otherwise idle shop serve the new page, and that of a Sync after the commit.
func BenchmarkInvalidation(b *testing.B) {
	defer stopSystems()
	s, db := deployIdleShop(b)
	commits := 500
	if testing.Short() {
		commits = 20
	}

	var untilServed, ofSync Tally
	for range commits {
		// A page arrives just after a poll. The pause puts the next commit anywhere between two.
		time.Sleep(rand.N(20 * time.Millisecond))
		began := time.Now()
		s.awaitPage(b, s.reprice(b, db))
		untilServed.Latencies = append(untilServed.Latencies, time.Since(began))
	}
	for i := range commits {
		category := s.reprice(b, db)
		var took time.Duration
		must(b, s.apps[i%shopReplicas].Call("App.Sync", struct{}{}, &took))
		ofSync.Latencies = append(ofSync.Latencies, took)
		s.awaitPage(b, category) // so that each Sync has cached values to invalidate
	}

	report := func(name string, tally Tally) {
		figures := map[string]float64{}
		tally.addPercentiles(figures)
		b.Run("of="+name, func(b *testing.B) { reportFor(b, p2pcache, figures) })
	}
	report("commit", untilServed)
	report("Sync", ofSync)
}

// deployIdleShop returns a shop with pgmemo whose replicas have all pages, and its database.
func deployIdleShop(b *testing.B) (*shop, database) {
	site := newSite(b, nil)
	s := deployShop(b, pgmemoPolling, site, shopCategories)
	s.prepare(b, 0)
	db, err := openDatabase(site.socket.address(s.name), nil)
	must(b, err)
	b.Cleanup(db.pool.Close)
	return s, db
}

// reprice changes the price of any product, and returns its category. It tells no cache.
func (s *shop) reprice(b *testing.B, db database) (category int) {
	c, err := db.update(b.Context(), Update{Product: rand.IntN(s.categories * listLength)})
	must(b, err)
	s.ledger.finish(c)
	return c.to
}

func (s *shop) awaitPage(b *testing.B, category int) {
	s.each(b, func(_ int, app *rpc.Client) error { return app.Call("App.AwaitPage", category, nil) })
}

// BenchmarkIdlePolling measures the share of one core that the database needs for the polls of
// three members, while nothing changes.
func BenchmarkIdlePolling(b *testing.B) {
	defer stopSystems()
	_, db := deployIdleShop(b)
	const query = `SELECT array_agg(pid) FROM pg_stat_activity
		WHERE datname = current_database() AND backend_type = 'client backend'`
	var backends []int
	must(b, db.pool.QueryRow(b.Context(), query).Scan(&backends))
	length := 4 * time.Second // each member polls at least twice
	if testing.Short() {
		length = 100 * time.Millisecond
	}

	before, began := exactCPUTime(b, backends), time.Now()
	time.Sleep(length)
	share := float64(exactCPUTime(b, backends)-before) / float64(time.Since(began))
	b.Run("members=3", func(b *testing.B) { reportFor(b, p2pcache, map[string]float64{"cpu-%": 100 * share}) })
}

// A write is a statement for the shop's products. Its parameter counts its runs, from 0.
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

// BenchmarkWatchedWrite measures the CPU time that PostgreSQL takes for writes of a watched table,
// and of an equal one that is not watched. No member runs, so the writers do all the pruning.
func BenchmarkWatchedWrite(b *testing.B) {
	server := startPostgres(b, "")
	watched, unwatched := newWriter(b, server, pgmemoPolling), newWriter(b, server, "unwatched")
	if !testing.Short() {
		watched.turn(warmUpWrite, 0)
		unwatched.turn(warmUpWrite, 0)
	}
	for _, w := range measuredWrites {
		if testing.Short() {
			w.turns = 1
		}
		var watchedCPU, unwatchedCPU time.Duration
		for i := range w.turns {
			watchedCPU += watched.turn(w, i)
			unwatchedCPU += unwatched.turn(w, i)
		}
		runs := float64(w.turns * w.inTurn)
		b.Run("statement="+w.name, func(b *testing.B) {
			reportFor(b, p2pcache, map[string]float64{"cpu-ns/op": float64(watchedCPU) / runs})
			reportFor(b, "unwatched", map[string]float64{"cpu-ns/op": float64(unwatchedCPU) / runs})
		})
	}
}

// writer is a connection to the tables of a shop.
type writer struct {
	b    *testing.B
	conn *pgx.Conn
}

func newWriter(b *testing.B, server postgres, system string) writer {
	conn, err := pgx.Connect(b.Context(), server.createShop(b, system, shopCategories))
	must(b, err)
	b.Cleanup(func() { conn.Close(b.Context()) })
	return writer{b, conn}
}

// turn runs a turn of a write, and returns the CPU time of the connection's backend. Package pgx
// prepares the statement, and each run is a transaction.
func (w writer) turn(of write, number int) time.Duration {
	backend := []int{int(w.conn.PgConn().PID())}
	before := exactCPUTime(w.b, backend)
	for i := range of.inTurn {
		tag, err := w.conn.Exec(w.b.Context(), of.sql, number*of.inTurn+i)
		must(w.b, err)
		if tag.RowsAffected() == 0 { // the trigger would have less to do
			w.b.Fatalf("%s has changed no row", of.name)
		}
	}
	return exactCPUTime(w.b, backend) - before
}
