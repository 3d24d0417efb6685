//go:build unix

package pgmemo_test

import (
	"context"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
)

// The member that owns the cursor can open no connection any more, as after a new password.
func TestALeaderThatCannotConnectFailsNoOtherMembersGets(t *testing.T) {
	d := newDatabase(t, startServer(t), `
		CREATE TABLE counters (id int PRIMARY KEY, n int);
		INSERT INTO counters SELECT generate_series(0, 99), 0;
		SELECT p2pcache.watch('counters')`)
	var refused atomic.Int64
	refused.Store(-1)
	var pools int64
	c := startCluster(t, d, 3, syncOnly, func(cfg *pgxpool.Config) {
		own := pools
		pools++
		cfg.ConnConfig.RuntimeParams["application_name"] = fmt.Sprint("member", own)
		cfg.BeforeConnect = func(_ context.Context, conn *pgx.ConnConfig) error {
			if refused.Load() == own {
				conn.User = "nobody"
			}
			return nil
		}
	})
	name := c.members[0].node.Owners("pgmemo", "cursor", 1)[0].Name
	leader := slices.IndexFunc(c.members, func(m *member) bool { return m.node.Self().Name == name })
	broken, other := c.members[leader], c.members[(leader+1)%len(c.members)]
	refused.Store(int64(leader))
	d.exec(t, fmt.Sprintf("SELECT pg_terminate_backend(pid, 60000) FROM pg_stat_activity WHERE application_name = 'member%d'", leader))

	const sql = "SELECT n FROM counters WHERE id = $1"
	group, _ := broken.node.Group("results")
	eventually(t, "the leader finds out that its loads fail", func() bool {
		_, _ = other.cache.Get(within(t), c.query(sql, 0).number)
		return group.Stats().OriginBroken
	})
	var rows []*cached
	for id := range 30 {
		rows = append(rows, c.query(sql, id))
	}
	for n := range 2 {
		for _, row := range rows {
			if got, err := other.cache.Get(within(t), row.number); got != fmt.Sprint(n) || err != nil {
				t.Fatalf("got %q, %v; want %d", got, err, n)
			}
		}
		d.exec(t, "UPDATE counters SET n = n + 1")
		check(t, other.db.Sync(within(t)))
	}
}
