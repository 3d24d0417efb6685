// Package sqlcache caches the results of a program's PostgreSQL queries by wrapping its
// [database/sql] driver. The program keeps its data layer, such as GORM, sqlx, ent or bun:
//
//	cache, err := sqlcache.New(ctx, n, dsn, sqlcache.Config{}) // after n.Join
//	…
//	defer cache.Close()
//	db := cache.Open() // or sql.OpenDB(cache.Connector(base)), with a connector of pgx or lib/pq
//
// The database needs [github.com/p2pcache/p2pcache/node/pgmemo.Schema], and triggers on its tables:
// run "SELECT p2pcache.watch_all()" after your migrations.
//
// # The promise
//
// Once a write or a commit through the driver has returned, and its rows are closed, every instance
// of the cluster sees it. The writes of other programs are seen after the next poll, as with
// package pgmemo.
//
// A commit is visible in the database before it is invalidated. So a program can get results that
// it would not get without the cache: a read under a lock, or after a duplicate key, can be stale.
// Use [Bypass] for those. docs/trust.md lists all known differences.
//
// No statement is refused. Whatever cannot be cached safely goes to the database: writes, locks,
// volatile functions, unwatched tables, large results, and the queries of connections with another
// role or with temporary tables. In a READ COMMITTED transaction, queries use the cache until the
// first statement that cannot. Other isolation levels never do. [Cache.Statements] says why a
// query is not cached.
//
// The cache lowers the load on the database if less than about 30 % of the requests write. It makes
// writes slower: each one fires triggers, and then waits until all members have invalidated its
// results. If that takes longer than [Config.WriteTimeout], the write still succeeds. This instance
// then bypasses the cache until the write is confirmed, but others may serve stale results
// meanwhile.
//
// Members share results, but never arguments, and SQL only to show it on the admin dashboard. A
// result can thus be in the memory and in the snapshots of any member.
//
// # Monitoring
//
// The node's statistics, metrics and dashboard have the hits, the time saved and the unconfirmed
// writes. They count the queries that were not cached by these reasons:
//
//   - not-analyzed: the text is new, or DDL has outdated its analysis.
//   - refused: the result could change unnoticed, as with now() or an unwatched table.
//   - transaction, connection, argument: its state, or its type or value, rules out the cache.
//   - bypass: see [Bypass].
//   - too-large, failed: the query has no result that can be cached.
//   - unprofitable: the statement's hits save less time than its misses cost.
//   - wrong-result: see [Config.Verify].
//   - unconfirmed-write: see [Config.WriteTimeout].
//   - unavailable: a lookup or an analysis has failed or timed out, or the polls are behind.
package sqlcache

// Files:
//
//	cache.go       Cache, its Config, and the connector
//	conn.go        a connection: the state of its transaction, and what it must confirm
//	stmt.go        prepared statements
//	query.go       the path of a query
//	session.go     what a connection's results depend on
//	drivers.go     how the wrapped drivers differ
//	effects.go     whether a query that is not cached may have written
//	key.go         the key of a result
//	statements.go  what is known of each query, and whether caching it pays
//	analyzer.go    analyses in the background
//	confirm.go     how a write waits for its invalidation
//	verify.go      how hits are compared with the database
//	reasons.go     why a query is not cached
//	report.go      the totals, and what the node's statistics get
//	rows.go        results as the program reads them
//	scan.go        the destinations that only pgx can scan into
//	result.go      results as they are cached and shared
