package memo_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/rs/zerolog"

	"github.com/p2pcache/p2pcache/internal/testenv"
	"github.com/p2pcache/p2pcache/membership/simnet"
	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/internal/machine"
	"github.com/p2pcache/p2pcache/node/memo"
	"github.com/p2pcache/p2pcache/node/nodetest"
)

// cluster is three nodes with tags, on a simulated network and with a simulated clock.
type cluster struct {
	t     *testing.T
	net   *simnet.Network
	nodes []*node.Node
	tags  []*memo.Tags
	log   logBuffer
	db    database
	held  atomic.Value // a link
}

func inCluster(t *testing.T, tags node.GroupConfig, test func(t *testing.T, c *cluster)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		t.Cleanup(func() { time.Sleep(10 * time.Second) }) // gossip's goroutines end after Close
		c := &cluster{t: t, net: simnet.New(simnet.Config{})}
		c.nodes = nodetest.Start(t, 3, c.configure)
		for _, n := range c.nodes {
			c.tags = append(c.tags, must(memo.NewTags(n, tags))(t))
		}
		test(t, c)
	})
}

// longUnderRace is for a test with much simulated time, which the race detector makes slow.
func longUnderRace(t *testing.T) {
	t.Helper()
	if testenv.Race {
		testenv.Long(t)
	}
}

func addressOf(i int) netip.Addr { return netip.AddrFrom4([4]byte{127, 0, 0, byte(1 + i)}) }

func (c *cluster) configure(i int, cfg *node.Config) {
	host := c.net.Host(addressOf(i))
	_, listener, err := host.Listen(netip.AddrPortFrom(addressOf(i), 9999))
	c.check(err)
	cfg.Listener, cfg.Listen, cfg.Gossip, cfg.Logger = listener, "", addressOf(i).String()+":7946", zerolog.New(&c.log)
	machine.Use(cfg, machine.Machine{Gossip: host, Dial: func(ctx context.Context, _, address string) (net.Conn, error) {
		to := netip.MustParseAddrPort(address)
		conn, err := host.Dial(ctx, to)
		if err != nil {
			return nil, err
		}
		return heldConn{conn, link{addressOf(i), to.Addr()}, &c.held}, nil
	}})
}

type link struct{ from, to netip.Addr }

// heldConn sends no requests while its link is held.
type heldConn struct {
	net.Conn
	link link
	held *atomic.Value
}

func (c heldConn) Write(p []byte) (int, error) {
	for c.held.Load() == c.link {
		time.Sleep(time.Millisecond)
	}
	return c.Conn.Write(p)
}

func must[T any](v T, err error) func(testing.TB) T {
	return func(t testing.TB) T {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
		return v
	}
}

func (c *cluster) check(err error) {
	c.t.Helper()
	if err != nil {
		c.t.Fatal(err)
	}
}

// caches makes a cache on each node, and waits until the nodes know that.
func caches[K comparable, V any](c *cluster, name string, config func(i int) memo.Config[K, V]) (all []*memo.Cache[K, V]) {
	for i, tags := range c.tags {
		all = append(all, must(memo.New(tags, name, config(i)))(c.t))
	}
	time.Sleep(5 * time.Second)
	return all
}

type logBuffer struct {
	mu  sync.Mutex // guards buf
	buf bytes.Buffer
}

func (b *logBuffer) Write(p []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.buf.Write(p)
}

func (b *logBuffer) has(text string) bool { return b.count(text) > 0 }

func (b *logBuffer) count(text string) int {
	synctest.Wait()
	b.mu.Lock()
	defer b.mu.Unlock()
	return strings.Count(b.buf.String(), text)
}

func sequence(first, count int) []int {
	ids := make([]int, count)
	for i := range ids {
		ids[i] = first + i
	}
	return ids
}

func textOf(id int) string { return strconv.Itoa(id) }

// database has a number for each row. Rows from missingFrom on do not exist until they are set.
type database struct {
	rows    sync.Map
	delay   atomic.Int64 // between the read of a row and the answer, in ns
	isDown  atomic.Bool
	queries atomic.Int64
}

const missingFrom = 1000

var errDown = errors.New("the database is down")

func (db *database) row(_ context.Context, id int) (int, error) {
	db.queries.Add(1)
	found, ok := db.rows.Load(id)
	time.Sleep(time.Duration(db.delay.Load()))
	switch {
	case db.isDown.Load():
		return 0, errDown
	case ok:
		return found.(int), nil
	case id >= missingFrom:
		return 0, node.ErrNotFound
	}
	return 1, nil
}

// span names the rows from From up to To.
type span struct{ From, To int }

// shop has rows, the sums of spans of rows, and pages that show a sum. Each node has one cache of
// each.
type shop struct {
	*cluster
	rows  []*memo.Cache[int, int]
	sums  []*memo.Cache[span, int]
	pages []*memo.Cache[span, string]

	sumLoads, pageLoads atomic.Int64
}

func (c *cluster) shop(rows, others node.GroupConfig) *shop {
	s := &shop{cluster: c}
	s.rows = caches(c, "rows", func(int) memo.Config[int, int] { return memo.Config[int, int]{GroupConfig: rows, Load: c.db.row} })
	s.sums = caches(c, "sums", func(i int) memo.Config[span, int] {
		return memo.Config[span, int]{
			GroupConfig: others, Tags: func(span) []string { return []string{"sums"} },
			Load: func(ctx context.Context, key span) (sum int, err error) {
				s.sumLoads.Add(1)
				var ids []int
				for id := key.From; id < key.To; id++ {
					ids = append(ids, id)
				}
				found, err := s.rows[i].GetMany(ctx, ids)
				for _, n := range found {
					sum += n
				}
				return sum, err
			},
		}
	})
	s.pages = caches(c, "pages", func(i int) memo.Config[span, string] {
		return memo.Config[span, string]{GroupConfig: others, Load: func(ctx context.Context, key span) (string, error) {
			s.pageLoads.Add(1)
			sum, err := s.sums[i].Get(ctx, key)
			return fmt.Sprint(sum), err
		}}
	})
	return s
}

func (s *shop) update(id, value int) {
	s.t.Helper()
	s.db.rows.Store(id, value)
	s.check(s.rows[id%len(s.rows)].Remove(s.t.Context(), id))
}

// wantPage has ten callers on each node get a page at once.
func (s *shop) wantPage(key span, want string) {
	s.t.Helper()
	var callers sync.WaitGroup
	for i := range 10 * len(s.pages) {
		callers.Go(func() {
			if got, err := s.pages[i%len(s.pages)].Get(s.t.Context(), key); got != want || err != nil {
				s.t.Errorf("the page of %v is %q, %v, want %q", key, got, err, want)
			}
		})
	}
	callers.Wait()
}

// wantLoads checks the loads since the last check.
func (s *shop) wantLoads(rows, sums, pages int64) {
	s.t.Helper()
	got := [...]int64{s.db.queries.Swap(0), s.sumLoads.Swap(0), s.pageLoads.Swap(0)}
	if want := [...]int64{rows, sums, pages}; got != want {
		s.t.Errorf("rows, sums and pages were loaded %v times, want %v", got, want)
	}
}

var defaults node.GroupConfig

func TestMain(m *testing.M) {
	testenv.CollectLessOften()
	os.Exit(m.Run())
}
