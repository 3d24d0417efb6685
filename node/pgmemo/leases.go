package pgmemo

import (
	"context"
	"encoding/json"
	"fmt"
	"strings"
	"sync/atomic"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/p2pcache/p2pcache/internal/hook"
	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/pgmemo/internal/analysis"
	"github.com/p2pcache/p2pcache/node/pgmemo/internal/leases"
)

// startLeases connects a leases.List to the database and to the cluster.
func startLeases(n *node.Node, pool *pgxpool.Pool, failures *atomic.Uint64) *leases.List {
	return leases.Start(leases.Config{
		Member: n.Self().Name, Address: n.Self().GossipAddr,
		Database: instanceTable{pool, failures}, Log: n.Logger(), Send: senderFor(n),
	})
}

func senderFor(n *node.Node) func(context.Context, leases.Instance, []byte) error {
	return func(ctx context.Context, to leases.Instance, message []byte) error {
		return hook.Of(n).SendMessage(ctx, to.Member, to.ID, message)
	}
}

// instanceTable implements leases.Database on the table p2pcache.instances.
type instanceTable struct {
	pool     *pgxpool.Pool
	failures *atomic.Uint64 // see poller.failures
}

func (t instanceTable) Renew(ctx context.Context, r leases.Renewal) (all []leases.Instance, _ error) {
	list, err := selectValue(ctx, t.pool, fmt.Sprintf("p2pcache.renew_instance(%s, %s, %t, %s::text[], %s::uuid[], %s)",
		analysis.Literal(r.ID), analysis.Literal(r.Member), r.WantsLease, arrayOf(r.Unreachable), arrayOf(r.WaitedOut), analysis.Literal(r.Address)))
	if err != nil {
		t.failures.Add(1)
		return nil, err
	}
	err = json.Unmarshal(list, &all)
	return all, err
}

func (t instanceTable) Remove(ctx context.Context, id string) error {
	_, err := selectValue(ctx, t.pool, fmt.Sprintf("p2pcache.remove_instance(%s)", analysis.Literal(id)))
	return err
}

func arrayOf(texts []string) string {
	literals := make([]string, len(texts))
	for i, text := range texts {
		literals[i] = analysis.Literal(text)
	}
	return "ARRAY[" + strings.Join(literals, ", ") + "]"
}

// selectValue evaluates one SQL expression on a connection from pool, and returns it as text.
func selectValue(ctx context.Context, pool *pgxpool.Pool, expression string) (value []byte, _ error) {
	err := pool.AcquireFunc(ctx, func(conn *pgxpool.Conn) error {
		row, err := selectRow(ctx, conn.Conn(), expression)
		if err == nil {
			value = row[0]
		}
		return err
	})
	return value, err
}
