// Package pgmemo invalidates [memo] caches automatically when a PostgreSQL database changes.
//
// It records which rows each cached query reads. Triggers capture every commit to those rows,
// whether it comes from your service, a migration or psql, so your program needs no invalidation
// code. It requires pgx v5 and PostgreSQL 15 or newer, but no extension and no superuser.
//
// Run [Schema] once, and watch each table that cached queries read:
//
//	_, err := pool.Exec(ctx, pgmemo.Schema+"SELECT p2pcache.watch('users')")
//
// Every member then calls [Follow], after [node.Start]. Its loaders run their queries through
// the returned [DB], and pass on their context:
//
//	db, err := pgmemo.Follow(ctx, n, tags, pool, pgmemo.Config{})
//	…
//	names, err := memo.New(tags, "names", memo.Config[int, string]{
//		Load: func(ctx context.Context, id int) (name string, err error) {
//			err = db.QueryRow(ctx, "SELECT name FROM users WHERE id = $1", id).Scan(&name)
//			if errors.Is(err, pgx.ErrNoRows) {
//				err = node.ErrNotFound
//			}
//			return name, err
//		},
//	})
//
// A query that runs directly on the pool, in a transaction, or with an unrelated context is not
// tracked: changes to its rows invalidate nothing.
//
// # Consistency
//
// A write through the [DB], or the commit of a transaction from [DB.Begin], is seen by every later
// Get on any member. Other commits usually invalidate the affected values within milliseconds.
// [DB.Sync] waits for those: once it has returned nil, every value that any member serves reflects
// all commits from before the call.
//
// Without Sync, their staleness is bounded by [Config.MaxLag]. On a member that lags further behind
// the database, Gets of tracked values fail with [ErrBehind] instead of returning stale data. The
// exceptions are those of [node.Group.Remove], and a few more in the [consistency guarantees].
//
// DDL, and the TRUNCATE of a single partition, take effect at the next Sync, or else within about
// 250 ms. If queries use thousands of tables and partitions, that takes up to 4 s.
//
// # Dependencies
//
// A query depends on individual rows of a table if it compares a watched column with parameters or
// literals, using =, IN or = ANY, or joins it to such rows. That also holds in subqueries and
// views. Otherwise the query depends on the whole table. In both cases, an update invalidates it
// only if it changes a column that the query uses.
//
// [DB.Queries] and [DB.Explain] show the dependencies, and suggest columns to watch. In a
// LoadMany, pass the keys as [Each], so that each value depends only on the rows of its own key.
//
// A query whose result can change without a write to a watched table, such as one that calls now(),
// fails with [ErrUntracked]. If a watched table loses its triggers, its queries run uncached until
// the next watch: see [Stats.Uncached].
//
// [node.Node.Stats], and so the metrics and the admin dashboard, show the lag, the queries that
// reload most, and problems such as a database that is down or a table without its triggers.
//
// The [PostgreSQL guide] covers refused queries, outages and overhead. The [PostgreSQL reference]
// covers migrations, permissions, backups and poolers.
//
// [consistency guarantees]: https://github.com/p2pcache/p2pcache/blob/HEAD/docs/postgres-reference.md
// [PostgreSQL guide]: https://github.com/p2pcache/p2pcache/blob/HEAD/docs/postgres.md
// [PostgreSQL reference]: https://github.com/p2pcache/p2pcache/blob/HEAD/docs/postgres-reference.md
package pgmemo
