//go:build unix

package pgmemo_test

import (
	"context"
	"net"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/p2pcache/p2pcache/internal/pgtest"
	"github.com/p2pcache/p2pcache/node/pgmemo"
)

// hostName leads new connections to a server, like a name in DNS.
type hostName struct{ server atomic.Pointer[pgtest.Server] }

func (h *hostName) use(cfg *pgxpool.Config) {
	cfg.ConnConfig.DialFunc = func(ctx context.Context, network, address string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, network, filepath.Join(h.server.Load().Dir, filepath.Base(address)))
	}
}

// startSwitchover returns a cluster whose members each have a name for the server, and a promoted
// standby to which none leads yet. The former primary keeps running.
func startSwitchover(t *testing.T, size int) (*cluster, []*hostName, database) {
	d := startDatabase(t, shop)
	var names []*hostName
	c := startCluster(t, d, size, syncOnly, func(cfg *pgxpool.Config) {
		name := new(hostName)
		name.server.Store(d.server)
		name.use(cfg)
		names = append(names, name)
	})
	next := database{d.server.Standby(t), d.name}
	next.execAs(t, "postgres", "SELECT pg_promote(wait_seconds => 120)")
	return c, names, next
}

func TestSyncFollowsThePoolToANewPrimary(t *testing.T) {
	t.Parallel()
	c, names, next := startSwitchover(t, 1)
	m := c.members[0]
	q := c.query(stockOfTea)
	q.is(t, "5")
	c.sync(t)

	names[0].server.Store(next.server)
	m.pool.Reset()
	next.exec(t, "UPDATE products SET stock = 6")
	c.sync(t)
	q.is(t, "6")
	q.stays(t, "6")
}

func TestALoadOnAServerThatIsNotPolledIsNotCached(t *testing.T) {
	t.Parallel()
	c, names, next := startSwitchover(t, 1)
	m := c.members[0]
	q := c.query(stockOfTea)

	// Only the polls reconnect.
	names[0].server.Store(next.server)
	c.execAs(t, "postgres", "SELECT pg_terminate_backend(pid, 60000) FROM pg_stat_activity WHERE query LIKE 'SET TRANSACTION%'")
	c.sync(t)
	q.isUncached(t, "5")
	if got := m.db.Stats().Uncached; got != 2 {
		t.Errorf("got %d uncached queries, want 2", got)
	}

	next.exec(t, "UPDATE products SET stock = 6")
	c.sync(t)
	m.pool.Reset()
	q.is(t, "6")
	q.stays(t, "6")
}

func TestFailoverInvalidatesValuesOfFormerPrimary(t *testing.T) {
	t.Parallel()
	c, names, next := startSwitchover(t, 2)
	early, late := c.members[0], c.members[1]
	next.exec(t, "UPDATE products SET stock = 6")
	names[0].server.Store(next.server)
	early.pool.Reset()
	c.sync(t)

	// The reset has been done, and now the other member loads.
	q := c.function(func(ctx context.Context, _ *member) (string, error) { return format(late.db.Query(ctx, stockOfTea)) })
	q.is(t, "5")
	names[1].server.Store(next.server)
	late.pool.Reset()
	check(t, late.db.Sync(within(t)))
	q.is(t, "6")
	if reason := late.db.Stats().LastReset; !strings.Contains(reason, "previous PostgreSQL server") {
		t.Errorf("the last reset was because %s", reason)
	}
}

func TestPollsDoNotWaitForAFormerPrimaryThatDropsPackets(t *testing.T) {
	t.Parallel()
	var dropsPackets atomic.Bool
	var attempts atomic.Int64
	c := startCluster(t, startDatabase(t, shop), 1, pgmemo.Config{}, func(cfg *pgxpool.Config) {
		cfg.ConnConfig.DialFunc = func(ctx context.Context, network, address string) (net.Conn, error) {
			if dropsPackets.Load() {
				attempts.Add(1)
				if deadline, _ := ctx.Deadline(); time.Until(deadline) > 10*time.Second {
					t.Errorf("an attempt to connect may last for %v", time.Until(deadline))
				}
				return nil, os.ErrDeadlineExceeded
			}
			return new(net.Dialer).DialContext(ctx, network, address)
		}
	})
	c.sync(t)
	c.server.Stop()
	dropsPackets.Store(true)
	eventually(t, "polls try to connect", func() bool { return attempts.Load() >= 2 })
	dropsPackets.Store(false)
}

func TestPollsSurviveARotationOfRolesAndAFullServer(t *testing.T) {
	t.Parallel()
	d := startDatabase(t, shop+"DROP SCHEMA p2pcache CASCADE")
	d.execAs(t, "postgres", "CREATE ROLE first LOGIN IN ROLE app; CREATE ROLE second LOGIN IN ROLE app")
	const atEachStart = pgmemo.Schema + "SELECT p2pcache.watch('products')"
	d.execAs(t, "first", atEachStart)
	var role atomic.Value
	role.Store("first")
	c := startCluster(t, d, 1, syncOnly, func(cfg *pgxpool.Config) {
		cfg.BeforeConnect = func(_ context.Context, conn *pgx.ConnConfig) error {
			conn.User = role.Load().(string)
			return nil
		}
	})
	m := c.members[0]
	role.Store("second")
	m.pool.Reset()
	d.execAs(t, "postgres", "DROP ROLE first")
	d.execAs(t, "second", atEachStart)
	c.sync(t)

	// The pool's attempt to connect makes the polls try too, while the pool does not answer.
	q := c.query(stockOfTea)
	q.is(t, "5")
	d.execAs(t, "postgres", "ALTER ROLE second CONNECTION LIMIT 0")
	busy := m.pool.AcquireAllIdle(within(t))
	wantError(t, m.pool.Ping(within(t)), "too many connections")
	c.change(t, "UPDATE products SET stock = 6")
	for _, conn := range busy {
		conn.Release()
	}
	q.is(t, "6")
	q.stays(t, "6")
}
