// Command pgmembers runs a cluster whose members follow a database.
//
//	pgmembers ADDRESS    serves a Cluster by rpc, on standard input and output
package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/rpc"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"golang.org/x/sync/errgroup"

	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/memo"
	"github.com/p2pcache/p2pcache/node/pgmemo"
)

const (
	maxLag = 15 * time.Second // the default of pgmemo.Config.MaxLag

	settleTimeout = 15 * time.Second
	followTimeout = 30 * time.Second // for all new members together
	loadTimeout   = 3 * time.Minute
)

func main() {
	if err := run(os.Args[1:]); err != nil {
		fmt.Fprintln(os.Stderr, "pgmembers:", err)
		os.Exit(1)
	}
}

func run(args []string) error {
	if len(args) != 1 {
		return errors.New("want one argument: the address of a database")
	}
	if err := rpc.Register(&Cluster{database: args[0]}); err != nil {
		return err
	}
	rpc.ServeConn(struct {
		io.Reader
		io.WriteCloser
	}{os.Stdin, os.Stdout})
	return nil
}

// Cluster is the members of this process, which run until it ends. Call one method at a time.
type Cluster struct {
	database string
	nodes    []*node.Node

	mu      sync.Mutex // guards following
	members []member   // the nodes whose Follow has returned
	failure error      // of the nodes that could not start
}

// member is a node that follows the database.
type member struct {
	db     *pgmemo.DB
	counts *memo.Cache[string, int] // the key is a query
}

// Grow adds members up to a size, one after the other. If the database is overloaded, it stops
// waiting for their Follow after followTimeout, and they keep trying.
func (c *Cluster) Grow(size int, _ *struct{}) error {
	ctx, cancel := context.WithTimeout(context.Background(), followTimeout)
	defer cancel()
	for len(c.nodes) < size {
		n, err := c.addNode()
		if err != nil {
			return err
		}
		done := make(chan struct{})
		go func() {
			defer close(done)
			c.start(n)
		}()
		select {
		case <-done:
		case <-ctx.Done():
		}
	}
	c.awaitRing()
	_, err := c.started()
	return err
}

func (c *Cluster) addNode() (*node.Node, error) {
	n, err := node.New(node.Config{Listen: "127.0.0.1:0", Gossip: "127.0.0.1:0"})
	if err != nil {
		return nil, err
	}
	c.nodes = append(c.nodes, n)
	if len(c.nodes) == 1 {
		return n, nil
	}
	return n, n.Join(context.Background(), c.nodes[0].Self().GossipAddr)
}

// unsettled counts the nodes whose ring is incomplete or still changing.
func (c *Cluster) unsettled() (count int) {
	for _, n := range c.nodes {
		s := n.Stats()
		if s.Members != len(c.nodes) || !s.Settled {
			count++
		}
	}
	return count
}

// awaitRing gives up after settleTimeout, so that an overloaded cluster is measured too.
func (c *Cluster) awaitRing() {
	end := time.Now().Add(settleTimeout)
	for c.unsettled() > 0 && time.Now().Before(end) {
		time.Sleep(20 * time.Millisecond)
	}
}

func (c *Cluster) start(n *node.Node) {
	m, err := follow(n, c.database)
	c.mu.Lock()
	defer c.mu.Unlock()
	if err != nil {
		c.failure = errors.Join(c.failure, err)
		return
	}
	c.members = append(c.members, m)
}

func (c *Cluster) started() ([]member, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	return slices.Clone(c.members), c.failure
}

func follow(n *node.Node, database string) (member, error) {
	ctx := context.Background()
	pool, err := pgxpool.New(ctx, database)
	if err != nil {
		return member{}, err
	}
	tags, err := memo.NewTags(n, node.GroupConfig{Replicas: 2})
	if err != nil {
		return member{}, err
	}
	db, err := pgmemo.Follow(ctx, n, tags, pool, pgmemo.Config{})
	if err != nil {
		return member{}, err
	}
	counts, err := memo.New(tags, "counts", memo.Config[string, int]{
		GroupConfig: node.GroupConfig{TTL: time.Hour},
		Load: func(ctx context.Context, query string) (count int, err error) {
			err = db.QueryRow(ctx, query).Scan(&count)
			return count, err
		},
	})
	return member{db: db, counts: counts}, err
}

// Load caches the results of some queries, each of which returns a number. It counts the Gets that
// fail, as they do if the database is overloaded, and returns an error if all fail.
func (c *Cluster) Load(queries []string, failed *int) error {
	members, err := c.started()
	if err != nil {
		return err
	}
	if len(members) == 0 {
		return errors.New("no member follows the database")
	}
	ctx, cancel := context.WithTimeout(context.Background(), loadTimeout)
	defer cancel()
	var failures atomic.Int64
	var gets errgroup.Group
	gets.SetLimit(4)
	for i, query := range queries {
		gets.Go(func() error {
			_, err := members[i%len(members)].counts.Get(ctx, query)
			if err != nil {
				failures.Add(1)
			}
			return err
		})
	}
	err = gets.Wait()
	*failed = int(failures.Load())
	if *failed == len(queries) {
		return err
	}
	return nil
}

// Health says whether the members keep up with the database.
type Health struct {
	Behind              int    // members whose lag exceeds MaxLag, or whose Follow has not returned
	Unsettled           int    // members whose ring has not settled
	FailedPolls, Resets uint64 // so far, of the members whose Follow has returned
}

// Health sums the statistics of all members.
func (c *Cluster) Health(_ struct{}, h *Health) error {
	members, err := c.started()
	h.Unsettled = c.unsettled()
	h.Behind = len(c.nodes) - len(members)
	for _, m := range members {
		s := m.db.Stats()
		h.FailedPolls += s.FailedPolls
		h.Resets += s.Resets
		if s.Lag >= maxLag {
			h.Behind++
		}
	}
	return err
}

// Sync calls [pgmemo.DB.Sync] on one member after the other, and returns the latencies. It stops
// after 30 calls or at the timeout, so there are none if the first call takes longer than that.
func (c *Cluster) Sync(timeout time.Duration, latencies *[]time.Duration) error {
	members, err := c.started()
	if err != nil || len(members) == 0 {
		return err
	}
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	for i := range 30 {
		began := time.Now()
		err := members[i%len(members)].db.Sync(ctx)
		if ctx.Err() != nil {
			return nil
		}
		if err != nil {
			return err
		}
		*latencies = append(*latencies, time.Since(began))
	}
	return nil
}
