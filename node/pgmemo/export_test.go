package pgmemo

import (
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/p2pcache/p2pcache/node"
)

// LagProblem returns what a member with a pool reports at some lag. err is that of its last poll.
func LagProblem(n *node.Node, pool *pgxpool.Pool, cfg Config, lag time.Duration, err error) (_ node.Problem, ok bool) {
	f := &follower{cfg: cfg.withDefaults(), node: n}
	if err == nil {
		return f.lagProblem("shop", Stats{Lag: lag}, "")
	}
	conn := &pollConnection{program: pool}
	return f.lagProblem("shop", Stats{Lag: lag, LastError: conn.describeError(err)}, remedyFor(err))
}

// ClusterError returns an error of a poll that other members have caused.
func ClusterError(err error) error { return clusterError{err} }
