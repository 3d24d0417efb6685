// Command member is a member with a cache of queries, which tests build with any release from 5 on.
// It joins its cluster, prints its gossip address, and then answers each command with one line:
//
//	install SQL  runs its own pgmemo.Schema, and then the SQL
//	follow       calls Follow, and creates the cache
//	sync         calls Sync
//	get KEY...   the values of the keys
//	loads        the keys that it has loaded since the last such command
//	ring         the number of members, the hash of the ring, and why it is incomplete, if it is
//	close        closes the DB
//	leave        leaves the cluster
//
// The answer to a command that fails begins with "error: ". The key "posts/7" is the sum of the
// column n over the rows of posts that have the id 7, and "posts/all" is that over all rows.
package main

import (
	"bufio"
	"context"
	"flag"
	"fmt"
	"log"
	"os"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/memo"
	"github.com/p2pcache/p2pcache/node/pgmemo"
)

var (
	database  = flag.String("database", "", "the connection string")
	seed      = flag.String("join", "", "the gossip address of another member")
	snapshots = flag.String("snapshots", "", "the snapshot directory")
	poll      = flag.Duration("poll", 0, "the pause between polls")
)

func must[T any](v T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return v
}

type member struct {
	node *node.Node
	pool *pgxpool.Pool
	tags *memo.Tags
	db   *pgmemo.DB
	sums *memo.Cache[string, int]

	mu     sync.Mutex // guards loaded
	loaded []string
}

func main() {
	flag.Parse()
	ctx := context.Background()
	m := &member{pool: must(pgxpool.New(ctx, *database))}
	m.node = must(node.New(node.Config{
		Listen: "127.0.0.1:0", Gossip: "127.0.0.1:0", SnapshotDir: *snapshots,
	}))
	defer m.node.Close()
	if *seed != "" {
		must(0, m.node.Join(ctx, *seed))
	}
	m.tags = must(memo.NewTags(m.node, node.GroupConfig{Replicas: 2}))
	fmt.Println(m.node.Self().GossipAddr)

	for lines := bufio.NewScanner(os.Stdin); lines.Scan(); {
		command, argument, _ := strings.Cut(lines.Text(), " ")
		answer, err := m.run(ctx, command, argument)
		if err != nil {
			answer = "error: " + strings.ReplaceAll(err.Error(), "\n", "; ")
		}
		fmt.Println(answer)
	}
}

func (m *member) run(ctx context.Context, command, argument string) (string, error) {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	switch command {
	case "install":
		_, err := m.pool.Exec(ctx, pgmemo.Schema+argument)
		return "", err
	case "follow":
		return "", m.follow(ctx)
	case "sync":
		return "", m.db.Sync(ctx)
	case "get":
		return m.get(ctx, strings.Fields(argument))
	case "loads":
		return m.takeLoaded(), nil
	case "ring":
		s := m.node.Stats()
		return fmt.Sprint(s.Members, " ", s.RingHash, " ", s.Incomplete), nil
	case "close":
		return "", m.db.Close()
	case "leave":
		return "", m.node.Leave(ctx)
	}
	return "", fmt.Errorf("unknown command %q", command)
}

func (m *member) follow(ctx context.Context) (err error) {
	m.db, err = pgmemo.Follow(ctx, m.node, m.tags, m.pool, pgmemo.Config{Poll: *poll, MaxLag: 3 * time.Hour})
	if err != nil {
		return err
	}
	m.sums, err = memo.New(m.tags, "sums", memo.Config[string, int]{Load: m.load})
	return err
}

func (m *member) get(ctx context.Context, keys []string) (string, error) {
	var sums []string
	for _, key := range keys {
		sum, err := m.sums.Get(ctx, key)
		if err != nil {
			return "", fmt.Errorf("%s: %w", key, err)
		}
		sums = append(sums, strconv.Itoa(sum))
	}
	return strings.Join(sums, " "), nil
}

func (m *member) load(ctx context.Context, key string) (sum int, err error) {
	m.mu.Lock()
	m.loaded = append(m.loaded, key)
	m.mu.Unlock()

	relation, id, _ := strings.Cut(key, "/")
	query := "SELECT sum(n) FROM " + relation
	if id == "all" {
		err = m.db.QueryRow(ctx, query).Scan(&sum)
	} else {
		err = m.db.QueryRow(ctx, query+" WHERE id = $1", must(strconv.Atoi(id))).Scan(&sum)
	}
	return sum, err
}

func (m *member) takeLoaded() string {
	m.mu.Lock()
	defer m.mu.Unlock()
	keys := strings.Join(m.loaded, " ")
	m.loaded = nil
	return keys
}
