// Package pgmemo invalidates the caches of package [memo] when a PostgreSQL database changes,
// whoever changes it. A program needs no invalidation code.
//
// Run [Schema] once, and watch the tables that cached queries read. Each member then calls
// [Follow], and runs the queries of its Loads through the [DB], with the Load's context:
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
// A query that goes to the pool or to a transaction, or that has another context, is not tracked.
//
// # Consistency
//
// After [DB.Sync] has returned nil, no member serves a value that lacks a commit from before the
// call. Without Sync, that holds after [Config.MaxLag], and usually within milliseconds. A member
// that has not caught up for MaxLag fails Gets of such values with [ErrBehind]. The exceptions are
// those of [node.Group.Remove], and a few in docs/trust.md.
//
// # Dependencies
//
// A query depends on single rows of a table if it compares a watched column with parameters or
// literals, by =, IN or = ANY. That includes what follows through joins, subqueries and views.
// Otherwise it depends on the whole table. A query whose result could change without a write of a
// watched table fails with [ErrUntracked]. [DB.Queries] and [DB.Explain] show the dependencies, and
// which column to watch.
//
// The guide is docs/postgres.md.
package pgmemo
