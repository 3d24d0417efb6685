//go:build unix

package pgmemo_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/p2pcache/p2pcache/internal/hook"
	"github.com/p2pcache/p2pcache/internal/testenv"
	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/pgmemo"
)

func TestConcurrentSyncsInvalidateACommitOnce(t *testing.T) {
	t.Parallel()
	c := startCluster(t, startDatabase(t, helpDesk), 3, pgmemo.Config{})
	q := c.query("SELECT name FROM teams WHERE id = 1")
	q.is(t, "1")
	invalidations := func() (sum uint64) {
		for _, m := range c.members {
			sum += m.db.Stats().Invalidations
		}
		return sum
	}

	// A member polls by itself if the leader takes a second, as it may on a busy machine.
	const tagsOfACommit = 2 // of the row, and of the table
	round := 0
	eventually(t, "five commits in a row are invalidated once", func() bool {
		before := invalidations()
		for range 5 {
			round++
			c.exec(t, fmt.Sprintf("UPDATE teams SET name = 'v%d' WHERE id = 1", round))
			errs := make(chan error)
			for _, m := range c.members {
				go func() { errs <- m.db.Sync(within(t)) }()
			}
			for range c.members {
				check(t, <-errs)
			}
			q.is(t, fmt.Sprint("v", round))
		}
		return invalidations()-before == 5*tagsOfACommit
	})
	for _, m := range c.members {
		wantPollsHidden(t, m.node)
	}
}

// wantPollsHidden checks that the Gets and keys of pgmemo's own groups are in no statistics.
func wantPollsHidden(t *testing.T, n *node.Node) {
	t.Helper()
	isOwn := func(group string) bool { return strings.HasPrefix(group, "pgmemo") }
	hot, _ := hook.Of(n).MostRequested(1000)
	if slices.ContainsFunc(hot, func(k hook.KeyGets) bool { return isOwn(k.Group) }) {
		t.Errorf("the hot keys are %v", hot)
	}
	if largest := hook.Of(n).Largest(1000); slices.ContainsFunc(largest, func(k hook.KeySize) bool { return isOwn(k.Group) }) {
		t.Errorf("the largest keys are %v", largest)
	}
	for _, g := range n.Stats().Groups {
		for source, gets := range g.Gets {
			if isOwn(g.Name) && gets > 0 {
				t.Errorf("the group %s has %d Gets from %s", g.Name, gets, source)
			}
		}
	}
}

func TestSyncWorksIfThePollsOfTheLeaderFail(t *testing.T) {
	t.Parallel()
	count := 0
	c := startCluster(t, startDatabase(t, helpDesk), 2, syncOnly, func(cfg *pgxpool.Config) {
		cfg.ConnConfig.RuntimeParams["application_name"] = fmt.Sprint("member", count)
		count++
	})
	q := c.query("SELECT name FROM teams WHERE id = 1")
	q.is(t, "1")
	name := c.members[0].node.Owners("pgmemo", "cursor", 1)[0].Name
	leader := slices.IndexFunc(c.members, func(m *member) bool { return m.node.Self().Name == name })
	other := c.members[1-leader]
	check(t, other.db.Sync(within(t)))

	c.exec(t, "UPDATE teams SET name = 'new' WHERE id = 1")
	c.execAs(t, "postgres", fmt.Sprintf(`ALTER ROLE app NOLOGIN;
		SELECT pg_terminate_backend(pid, 60000) FROM pg_stat_activity WHERE application_name = 'member%d'`, leader))
	before := other.db.Stats().Invalidations
	check(t, other.db.Sync(within(t)))
	if other.db.Stats().Invalidations == before {
		t.Error("the member has not polled by itself")
	}
	c.execAs(t, "postgres", "ALTER ROLE app LOGIN")
	c.members[leader].pool.Reset()
	q.is(t, "new")
}

func TestOnlyOneMemberPollsOften(t *testing.T) {
	t.Parallel()
	c := startCluster(t, startDatabase(t, shop), 4, pgmemo.Config{})
	var before []uint64
	for _, m := range c.members {
		before = append(before, m.db.Stats().Polls)
	}
	began := time.Now()
	leader := c.members[0].node.Owners("pgmemo", "cursor", 1)[0].Name
	for i, m := range c.members {
		if m.node.Self().Name == leader {
			eventually(t, "the leader polls", func() bool { return m.db.Stats().Polls > before[i]+testenv.Size[uint64](30, 100) })
		}
	}
	for i, m := range c.members {
		polls := m.db.Stats().Polls - before[i]
		if most := 2 + uint64(time.Since(began)/(2*time.Second)); m.node.Self().Name != leader && polls > most {
			t.Errorf("member %d has polled %d times, want at most %d", i, polls, most)
		}
	}
}

// The member that owns the cursor can open no connection any more, as after a new password.
func TestDisconnectedLeaderFailsNoOtherMembersGets(t *testing.T) {
	d := startDatabase(t, `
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
