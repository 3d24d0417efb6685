//go:build unix

package pgmemo_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/pgmemo"
)

func TestConcurrentSyncsInvalidateACommitOnce(t *testing.T) {
	t.Parallel()
	c := startCluster(t, newDatabase(t, startServer(t), helpDesk), 3, pgmemo.Config{})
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
	hot, _ := n.MostRequested(1000)
	if slices.ContainsFunc(hot, func(k node.KeyGets) bool { return isOwn(k.Group) }) {
		t.Errorf("the hot keys are %v", hot)
	}
	if largest := n.Largest(1000); slices.ContainsFunc(largest, func(k node.KeySize) bool { return isOwn(k.Group) }) {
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
	c := startCluster(t, newDatabase(t, startServer(t), helpDesk), 2, syncOnly, func(cfg *pgxpool.Config) {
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
