//go:build unix

package pgmemo_test

import (
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/p2pcache/p2pcache/internal/hook"
	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/nodetest"
	"github.com/p2pcache/p2pcache/node/pgmemo"
)

func (m *member) problems(kind node.ProblemKind) []node.Problem {
	return slices.DeleteFunc(m.node.Stats().Problems, func(p node.Problem) bool { return p.Kind != kind })
}

// awaitLag waits until all members report a critical lag, whose message and remedy have some texts.
func (c *cluster) awaitLag(t *testing.T, message, remedy string) {
	t.Helper()
	for _, m := range c.members {
		eventually(t, "a member reports that "+message, func() bool {
			return slices.ContainsFunc(m.problems(node.ProblemDatabaseLag), func(p node.Problem) bool {
				return p.Critical && p.Subject == c.name && strings.Contains(p.Message, message) && strings.Contains(p.Remedy, remedy)
			})
		})
		if d := hook.Of(m.node.Stats()).Databases[0]; d.Lag < d.MaxLag {
			t.Errorf("got %+v with a critical problem", d)
		}
	}
}

func (c *cluster) awaitNoLag(t *testing.T) {
	t.Helper()
	for _, m := range c.members {
		eventually(t, "a member has caught up", func() bool { return len(m.problems(node.ProblemDatabaseLag)) == 0 })
	}
}

func TestLagWarnsWhenAbnormalAndIsCriticalAtMaxLag(t *testing.T) {
	t.Parallel()
	n := nodetest.Start(t, 1)[0]
	for _, test := range []struct {
		cfg  pgmemo.Config
		lag  time.Duration
		want string
	}{
		{pgmemo.Config{}, 9 * time.Second, "none"},
		{pgmemo.Config{}, 11 * time.Second, "warning"},
		{pgmemo.Config{}, 15 * time.Second, "critical"},
		{pgmemo.Config{MaxLag: time.Hour}, 11 * time.Second, "warning"},
		{pgmemo.Config{MaxLag: time.Hour, Poll: time.Minute}, 65 * time.Second, "none"},
		{pgmemo.Config{MaxLag: 3 * time.Second}, 2 * time.Second, "none"},
		{pgmemo.Config{MaxLag: 3 * time.Second, Poll: 2 * time.Second}, 3 * time.Second, "critical"},
	} {
		got := "none"
		switch p, ok := pgmemo.LagProblem(n, nil, test.cfg, test.lag, nil); {
		case p.Critical:
			got = "critical"
		case ok:
			got = "warning"
		}
		if got != test.want {
			t.Errorf("a lag of %v with %+v: got %s, want %s", test.lag, test.cfg, got, test.want)
		}
	}
}

func TestLagHasTheCauseWithItsRemedyAndNoSecret(t *testing.T) {
	t.Parallel()
	const dsn = "host=127.0.0.1 user=app password=hunter2 dbname=shop"
	n, pool := nodetest.Start(t, 1)[0], openPool(t, dsn)
	connect := func(cause error) error {
		config := pool.Config().ConnConfig
		config.DialFunc = func(context.Context, string, string) (net.Conn, error) { return nil, cause }
		_, err := pgx.ConnectConfig(t.Context(), config)
		return err
	}
	_, unparsed := pgx.ParseConfig("user=app port=none hunter2")
	for _, test := range []struct {
		err             error
		message, remedy string
	}{
		{connect(&net.OpError{Op: "dial", Err: errors.New("connection refused")}), "connection refused", "PostgreSQL is running"},
		{connect(&pgconn.PgError{Code: "28P01", Message: "password authentication failed"}), "authentication failed", "pg_hba.conf"},
		{&pgconn.PgError{Code: "3F000", Message: "schema does not exist"}, "does not exist", "pgmemo.Schema"},
		{pgmemo.ClusterError(context.DeadlineExceeded), "deadline exceeded", "all members"},
		{fmt.Errorf("the hook rejects %s and hunter2", dsn), "the hook rejects", ""},
		{unparsed, "invalid connection string", ""},
	} {
		p, _ := pgmemo.LagProblem(n, pool, pgmemo.Config{}, time.Minute, test.err)
		if !strings.Contains(p.Message, test.message) || !strings.Contains(p.Remedy, test.remedy) {
			t.Errorf("got %+v, want %q and %q", p, test.message, test.remedy)
		}
		for _, unwanted := range []string{"hunter2", "user=", "\n"} {
			if strings.Contains(p.Message, unwanted) {
				t.Errorf("the message has %q: %s", unwanted, p.Message)
			}
		}
	}
}
