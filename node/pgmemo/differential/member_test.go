//go:build unix

package differential_test

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/rpc"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/memo"
	"github.com/p2pcache/p2pcache/node/pgmemo"
	"github.com/p2pcache/p2pcache/node/pgmemo/internal/dbtest"
)

// memberVariable makes the test binary a member. Its value is a memberSettings in JSON.
const memberVariable = "PGMEMO_TEST_MEMBER"

type memberSettings struct {
	Cluster  string
	Seeds    []string
	Database string // a connection string
	Server   string // the directory of the sockets that its connections lead to

	FollowsAlone   bool // it calls Follow before Join
	HasSessionHook bool // its pool has a PrepareConn, with which loads take another path
}

func TestMain(m *testing.M) {
	settings, isMember := os.LookupEnv(memberVariable)
	if !isMember {
		os.Exit(m.Run())
	}
	if err := serveAsMember(settings); err != nil {
		fmt.Fprintln(os.Stderr, "member:", err)
		os.Exit(1)
	}
}

func asJSON(v any) string {
	text, _ := json.Marshal(v)
	return string(text)
}

// pipePair is the connection between the test and a member.
type pipePair struct {
	io.Reader
	io.WriteCloser
}

// serveAsMember answers calls until its input ends, so a member does not outlive the test.
func serveAsMember(settingsJSON string) error {
	var settings memberSettings
	if err := json.Unmarshal([]byte(settingsJSON), &settings); err != nil {
		return err
	}
	service := new(memberService)
	if err := service.start(settings); err != nil {
		return err
	}
	server := rpc.NewServer()
	if err := server.RegisterName("Member", service); err != nil {
		return err
	}
	server.ServeConn(pipePair{os.Stdin, os.Stdout})
	return nil
}

// memberService is what runs in the process of a member.
type memberService struct {
	node   *node.Node
	dialer memberDialer
	pool   *pgxpool.Pool
	db     *pgmemo.DB
	caches lookupSource
}

func (s *memberService) start(settings memberSettings) (err error) {
	ctx, cancel := context.WithTimeout(context.Background(), dbtest.Patience)
	defer cancel()
	s.node, err = node.New(node.Config{Listen: "127.0.0.1:0", Gossip: "127.0.0.1:0", Cluster: settings.Cluster})
	if err != nil {
		return err
	}
	tags, err := memo.NewTags(s.node, node.GroupConfig{Replicas: 2})
	if err != nil {
		return err
	}
	if s.pool, err = s.dialer.openPool(ctx, settings); err != nil {
		return err
	}
	if len(settings.Seeds) > 0 && !settings.FollowsAlone {
		if err := s.node.Join(ctx, settings.Seeds...); err != nil {
			return err
		}
	}
	if s.db, err = pgmemo.Follow(ctx, s.node, tags, s.pool, pgmemo.Config{}); err != nil {
		return err
	}
	if err := s.makeCaches(tags); err != nil {
		return err
	}
	if len(settings.Seeds) > 0 && settings.FollowsAlone {
		return s.node.Join(ctx, settings.Seeds...)
	}
	return nil
}

func (s *memberService) makeCaches(tags *memo.Tags) error {
	source := sqlSource(s.querySlowly)
	queries, queriesErr := memo.New(tags, "queries", memo.Config[querySeeds, Answer]{Load: source.query})
	pages, pagesErr := memo.New(tags, "pages", memo.Config[querySeeds, Answer]{Load: s.caches.composePage})
	items, itemsErr := memo.New(tags, "items", memo.Config[int, Answer]{
		GroupConfig: node.GroupConfig{NegativeTTL: time.Hour},
		LoadMany:    source.items,
	})
	batches, batchesErr := memo.New(tags, "batches", memo.Config[batchKey, BatchValue]{LoadMany: source.batches})
	s.caches = lookupSource{query: queries.Get, items: items.GetMany, page: pages.Get, batches: batches.GetMany}
	return errors.Join(queriesErr, pagesErr, itemsErr, batchesErr)
}

// querySlowly delays some results, so that a commit and its invalidation overtake their loads.
func (s *memberService) querySlowly(ctx context.Context, sql string, args ...any) (pgx.Rows, error) {
	rows, err := s.db.Query(markAsLoad(ctx), sql, args...)
	if rand.N(10) == 0 {
		time.Sleep(rand.N(30 * time.Millisecond))
	}
	return rows, err
}

func (s *memberService) Get(l Lookup, answer *Answer) (err error) {
	ctx, cancel := context.WithTimeout(context.Background(), dbtest.Patience)
	defer cancel()
	*answer, err = s.caches.answer(ctx, l)
	return err
}

func (s *memberService) Sync(struct{}, *struct{}) error {
	ctx, cancel := context.WithTimeout(context.Background(), dbtest.Patience)
	defer cancel()
	return s.db.Sync(ctx)
}

// Repoint leads new connections to another server.
func (s *memberService) Repoint(server string, _ *struct{}) error {
	s.dialer.server.Store(&server)
	return nil
}

// ReplaceConnection replaces one connection of the pool, as the end of its lifetime does.
func (s *memberService) ReplaceConnection(struct{}, *struct{}) error {
	ctx, cancel := context.WithTimeout(context.Background(), dbtest.Patience)
	defer cancel()
	for i, conn := range s.pool.AcquireAllIdle(ctx) {
		if i == 0 {
			_ = conn.Hijack().Close(ctx)
			continue
		}
		defer conn.Release()
	}
	return s.pool.Ping(ctx)
}

// ResetPool also uses the pool, as a program does that commits before it calls Sync.
func (s *memberService) ResetPool(struct{}, *struct{}) error {
	ctx, cancel := context.WithTimeout(context.Background(), dbtest.Patience)
	defer cancel()
	s.pool.Reset()
	return s.pool.Ping(ctx)
}

// Hold delays a message between a load and the server, until Release.
func (s *memberService) Hold(hold Hold, _ *struct{}) error {
	s.dialer.hold(hold)
	return nil
}

func (s *memberService) Release(struct{}, *struct{}) error {
	s.dialer.release()
	return nil
}

// MemberStatus is how a member sees the cluster and the database.
type MemberStatus struct {
	GossipAddr string
	Members    int
	RingHash   uint64
	IsSettled  bool
	Timeouts   uint64 // failed polls, and the requests and leases that other members left unanswered
	IsHolding  bool   // a message of a load: see memberService.Hold
	Following  pgmemo.Stats
}

func (s *memberService) Status(_ struct{}, status *MemberStatus) error {
	stats := s.node.Stats()
	*status = MemberStatus{
		GossipAddr: s.node.Self().GossipAddr,
		Members:    stats.Members,
		RingHash:   stats.RingHash,
		IsSettled:  stats.Settled && stats.Incomplete == "",
		IsHolding:  s.dialer.isHolding(),
		Following:  s.db.Stats(),
	}
	status.Timeouts = status.Following.FailedPolls + countTimeouts(stats)
	return nil
}

func countTimeouts(stats node.Stats) (count uint64) {
	for _, group := range stats.Groups {
		count += group.LeaseWaits + group.WriteErrors
		for _, requests := range group.PeerRequests {
			if requests.Code == "no-reply" {
				count += requests.Count
			}
		}
	}
	return count
}

// memberProcess is the test's handle of a member. Its calls are safe for concurrent use.
type memberProcess struct {
	cmd    *exec.Cmd
	client *rpc.Client
}

// startMemberProcess returns once the member has joined and follows the database.
func startMemberProcess(t testing.TB, settings memberSettings) *memberProcess {
	t.Helper()
	cmd := exec.Command(dbtest.Must(os.Executable())(t))
	cmd.Env = append(os.Environ(), memberVariable+"="+asJSON(settings), "GORACE=halt_on_error=1")
	cmd.Stderr = os.Stderr
	pipes := pipePair{dbtest.Must(cmd.StdoutPipe())(t), dbtest.Must(cmd.StdinPipe())(t)}
	dbtest.Check(t, cmd.Start())
	p := &memberProcess{cmd: cmd, client: rpc.NewClient(pipes)}
	t.Cleanup(p.kill)
	p.status(t)
	return p
}

// kill is idempotent.
func (p *memberProcess) kill() {
	_ = p.cmd.Process.Kill()
	_ = p.cmd.Wait()
}

func (p *memberProcess) get(l Lookup) (answer Answer, _ error) {
	err := p.client.Call("Member.Get", l, &answer)
	return answer, err
}

func (p *memberProcess) sync() error { return p.client.Call("Member.Sync", struct{}{}, nil) }

// call calls a method that has no result.
func (p *memberProcess) call(t testing.TB, method string, argument any) {
	t.Helper()
	dbtest.Check(t, p.client.Call("Member."+method, argument, nil))
}

func (p *memberProcess) status(t testing.TB) (status MemberStatus) {
	t.Helper()
	dbtest.Check(t, p.client.Call("Member.Status", struct{}{}, &status))
	return status
}

// memberDialer makes a member's connections to the database. It stands for a name in DNS, and for
// a network that delays a message. It is safe for concurrent use.
type memberDialer struct {
	server atomic.Pointer[string] // the directory of the sockets

	mu       sync.Mutex    // guards following
	next     Hold          // its Number counts down; 0: no message is to be held
	released chan struct{} // nil unless a message is held
}

// Hold selects a message of the loads of a member. net/rpc needs it to be exported.
type Hold struct {
	Number  int  // the next message is number 1
	IsReply bool // it counts what the server sends, and not what it receives
}

func (d *memberDialer) openPool(ctx context.Context, settings memberSettings) (*pgxpool.Pool, error) {
	d.server.Store(&settings.Server)
	config, err := pgxpool.ParseConfig(settings.Database)
	if err != nil {
		return nil, err
	}
	config.ConnConfig.DialFunc = d.dial
	config.ConnConfig.Tracer = loadTracer{}
	config.AfterConnect = func(_ context.Context, conn *pgx.Conn) error {
		conn.TypeMap().RegisterDefaultPgType([]batchKey{}, "_int8") // for the mode exec
		return nil
	}
	if settings.HasSessionHook {
		config.PrepareConn = func(context.Context, *pgx.Conn) (bool, error) { return true, nil }
	}
	return pgxpool.NewWithConfig(ctx, config)
}

func (d *memberDialer) dial(ctx context.Context, network, address string) (net.Conn, error) {
	socket := filepath.Join(*d.server.Load(), filepath.Base(address))
	conn, err := new(net.Dialer).DialContext(ctx, network, socket)
	if err != nil {
		return nil, err
	}
	return &dialedConn{Conn: conn, dialer: d}, nil
}

func (d *memberDialer) hold(next Hold) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.next = next
}

func (d *memberDialer) isHolding() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.released != nil
}

func (d *memberDialer) release() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.next = Hold{}
	if d.released != nil {
		close(d.released)
		d.released = nil
	}
}

// countMessage returns a channel to wait for if a message is to be held, and otherwise nil.
func (d *memberDialer) countMessage(isReply bool) <-chan struct{} {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.next.Number == 0 || d.next.IsReply != isReply {
		return nil
	}
	d.next.Number--
	if d.next.Number > 0 {
		return nil
	}
	d.released = make(chan struct{})
	return d.released
}

type loadKey struct{}

// markAsLoad tells the connections of loads from that of the polls, which has the same dialer.
func markAsLoad(ctx context.Context) context.Context { return context.WithValue(ctx, loadKey{}, true) }

// loadTracer marks the connections that loads acquire. A hook of the pool could do that too, but
// would change the path that they take. pgx wants each tracer to have the methods for queries.
type loadTracer struct{}

func (loadTracer) TraceAcquireStart(ctx context.Context, _ *pgxpool.Pool, _ pgxpool.TraceAcquireStartData) context.Context {
	return ctx
}

func (loadTracer) TraceAcquireEnd(ctx context.Context, _ *pgxpool.Pool, data pgxpool.TraceAcquireEndData) {
	if data.Conn != nil {
		data.Conn.PgConn().Conn().(*dialedConn).isForLoad.Store(ctx.Value(loadKey{}) != nil)
	}
}

func (loadTracer) TraceQueryStart(ctx context.Context, _ *pgx.Conn, _ pgx.TraceQueryStartData) context.Context {
	return ctx
}

func (loadTracer) TraceQueryEnd(context.Context, *pgx.Conn, pgx.TraceQueryEndData) {}

type dialedConn struct {
	net.Conn
	dialer    *memberDialer
	isForLoad atomic.Bool
}

func (c *dialedConn) Write(message []byte) (int, error) {
	if c.isForLoad.Load() {
		c.awaitRelease(false)
	}
	return c.Conn.Write(message)
}

// Read also delays some replies at random, so that commits come between the queries of a load.
func (c *dialedConn) Read(buffer []byte) (int, error) {
	n, err := c.Conn.Read(buffer)
	if n > 0 && c.isForLoad.Load() {
		c.awaitRelease(true)
		if rand.N(20) == 0 {
			time.Sleep(rand.N(15 * time.Millisecond))
		}
	}
	return n, err
}

func (c *dialedConn) awaitRelease(isReply bool) {
	if released := c.dialer.countMessage(isReply); released != nil {
		<-released
	}
}
