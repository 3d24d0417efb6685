// Package sqlcache caches the results of a program's PostgreSQL queries by wrapping its
// [database/sql] driver. The program keeps its data layer, such as GORM, sqlx, ent or bun:
//
//	sql.Register("cached", sqlcache.Wrap(&pq.Driver{}, sqlcache.Config{}))
//	db, err := sql.Open("cached", dsn)
//
// [Wrap] the driver that the program already uses. Importing the package also registers the driver
// "p2pcache", which wraps pgx. [New] is for a program that has a node of its own.
//
// Many programs gain nothing: the cache pays if they repeat costly queries, and seldom write.
// Compare the database's CPU time with and without it.
//
// The database needs [github.com/p2pcache/p2pcache/node/pgmemo.Schema], and triggers on its tables.
// The driver installs both if P2PCACHE_SQL_WATCH is "all". Several instances should have one secret
// in P2PCACHE_SECRET_FILE, and then find each other through the database.
//
// # The promise
//
// An instance is a process, with all its pools that use the cache. No hit is older than anything
// that the database has shown to its instance, so locks, queues and unique keys work as they do
// without the cache. Once a write or a commit through the driver has returned, every instance sees
// it, even if the instances cannot reach each other. The writes of other programs are seen within
// 200 ms, so a read after a NOTIFY needs [Bypass] or [Config.Strict]. For the exceptions, see
// docs/postgres-reference.md.
//
// No statement is refused. Whatever cannot be cached safely goes to the database: writes, locks,
// volatile functions, unwatched tables, large results, and the queries of connections with another
// role or with temporary tables. In a READ COMMITTED transaction, queries use the cache until the
// first write, lock or error. Other isolation levels never do, nor do transactions behind a pooler.
// [Cache.Statements] says why a query is not cached, and what would help.
//
// Writes are slower: each one fires triggers, and then waits until the other instances have
// invalidated its results, or for 210 ms if one does not answer. That wait never fails the write:
// see [Config.WriteTimeout].
//
// Instances share results, but never arguments, and SQL only to show it on the admin dashboard. A
// result can thus be in the memory of any instance.
//
// # Other uncached statements
//
// These also go to the database:
//
//   - BEGIN, COMMIT, and queries without a table, which may be health checks.
//   - The queries of a connection whose search_path is not that of the cache's connection string.
//   - The queries of a [sql.Conn] that holds an advisory lock, so that they fail once it is lost.
//   - Queries with an argument that only pgx can encode, or with more than 64 KiB of text besides
//     the literals and lists that they compare.
//   - The statements of [sql.DB.Prepare] with bun's pgdriver, or with pgx in the mode exec or
//     simple_protocol. The other queries of these drivers are cached.
//   - All queries through PgBouncer in the mode statement.
//
// # Times and lists
//
// A query such as "token = $1 AND expires > $2" hits although the time differs in each call. On a
// miss, one more query finds the nearest values of expires below and above that time, and the
// result is valid between the two. If that query reads far more rows than the program's, the result
// is not cached this way, so add an index.
//
// The time may be an argument, now(), current_timestamp or current_date. Its only use must be a
// comparison with the columns of one table. Otherwise an argument is part of the key, and a query
// with now() is not cached. Either side may have an interval added, which may be an argument. Such
// a result, and one with current_date, lasts for at most 15 minutes. The server's clock decides
// about now(), and in a transaction its start does. The database answers if that time is within
// some milliseconds of a compared value, or if the transaction is older than 10 s.
//
// If a query only filters one table, and selects the column of its IN or = ANY, its rows are cached
// for each value. So a new list of known values hits too. The list may have up to 1,000 integers,
// texts or UUIDs, and the query must have no ORDER BY, LIMIT, DISTINCT or aggregate. For
// "user_id = $1 AND post_id IN (…)", the cache may keep all rows of the user, and filter them
// itself. That needs a query of plain columns, a watched user_id with which an index begins, and at
// most 200 rows for this user. By the table's statistics, no user may have over 1,000.
//
// The rows of such lists come by ascending value, with texts sorted by their bytes, and within one
// value in the database's order. While a query is not cached that way, all its rows have the
// database's order. So do not rely on either.
//
// # Connections
//
// A miss runs on the caller's connection, and even a hit takes one from the program's pool. For
// each driver and connection string, the cache opens two of its own for polls, and up to four for
// analyses and the lookups of joins. It needs three to start. While one for polls is replaced, the
// old and the new one overlap for a moment.
//
// If the server refuses a connection of the program with too_many_connections, the driver retries
// for up to 0.8 s. For the next minute, the caches of that process close their connections soon
// after each use, unless memo values need them. They make no room for other processes.
//
// DROP DATABASE and CREATE DATABASE with a TEMPLATE, as in test suites, need a database without
// connections. [sql.DB.Close] closes those of a driver's cache at once. After SetMaxIdleConns(0)
// they close within 3 s, for which PostgreSQL waits, unless memo values need them.
// pg_terminate_backend is not enough: the program's pool still counts its connections, so the cache
// reconnects within 10 s.
//
// # Monitoring
//
// The node's statistics, metrics and dashboard have the hits, the time saved and the unconfirmed
// writes. They count the queries that were not cached by these reasons:
//
//   - not-analyzed: the text is new, or DDL has outdated its analysis.
//   - refused: the result could change unnoticed, as with random() or an unwatched table.
//   - transaction, connection, argument: its state, or its type or value, rules out the cache.
//   - bypass: see [Bypass].
//   - too-large, failed: the query has no result that can be cached.
//   - unprofitable: the statement's hits save less time than its misses cost.
//   - wrong-result: see [Config.Verify].
//   - unconfirmed-write: see [Config.WriteTimeout].
//   - unavailable: a poll or an analysis has failed or timed out, or polls are slow.
package sqlcache

// Files:
//
//	driver.go      the driver "p2pcache", Wrap and Of
//	supervisor.go  when a cache is started, and when it closes its connections
//	startup.go     what a start needs of the database
//	process.go     what all caches of a process share
//	member.go      the node of all drivers, and how it finds the others
//	watch.go       P2PCACHE_SQL_WATCH
//	cache.go       Cache, its Config, and the connector
//	conn.go        a connection: the state of its transaction, and what it must confirm
//	stmt.go        prepared statements
//	query.go       the path of a query
//	flights.go     how concurrent misses of a key wait for the first one
//	layout.go      the ways to cache a result
//	clock.go       the layout for comparisons with a time
//	lists.go       the layouts for lists
//	session.go     what a connection's results depend on
//	drivers.go     how the wrapped drivers differ, and the connections of a pgxpool
//	effects.go     what a statement that is not cached may have changed
//	key.go         the key of a result
//	statements.go  what is known of each query: whether caching it pays, or why it is not cached
//	analyzer.go    analyses in the background
//	confirm.go     how a write waits for its invalidation
//	group.go       purges, and the node's group
//	verify.go      how hits are compared with the database
//	hints.go       what would make the cache save more
//	report.go      the totals and the problems that the node's statistics get
//	rows.go        results as the program reads them
//	scan.go        the destinations that only pgx can scan into
//	result.go      results as they are cached and shared
