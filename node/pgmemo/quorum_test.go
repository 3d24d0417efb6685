//go:build unix

package pgmemo_test

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/rs/zerolog"

	"github.com/p2pcache/p2pcache/internal/hook"
	"github.com/p2pcache/p2pcache/membership/simnet"
	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/internal/machine"
	"github.com/p2pcache/p2pcache/node/memo"
	"github.com/p2pcache/p2pcache/node/nodetest"
	"github.com/p2pcache/p2pcache/node/pgmemo"
)

// quorate has members with a quorum of two, on a network that can be cut.
type quorate struct {
	*cluster
	net      *simnet.Network
	warnings atomic.Int64 // of failed polls and abandoned invalidations
}

// shortLag is the MaxLag that a member without a quorum exceeds in these tests.
const shortLag = 3 * time.Second

func newQuorate(t *testing.T) *quorate {
	return &quorate{cluster: &cluster{database: startDatabase(t, helpDesk)}, net: simnet.New(simnet.Config{})}
}

func (q *quorate) Write(line []byte) (int, error) {
	if text := string(line); strings.Contains(text, "failed to poll") || strings.Contains(text, "invalidation failed") {
		q.warnings.Add(1)
	}
	return len(line), nil
}

func addressOf(i int) netip.Addr { return netip.AddrFrom4([4]byte{127, 0, 0, byte(1 + i)}) }

// start starts a member that follows the database alone.
func (q *quorate) start(t *testing.T) *member {
	t.Helper()
	ip := addressOf(len(q.members))
	host := q.net.Host(ip)
	_, listener, err := host.Listen(netip.AddrPortFrom(ip, 9999))
	check(t, err)
	cfg := node.Config{
		Listener: listener, Gossip: ip.String() + ":7946", GossipProfile: node.GossipLocal(), MinMembers: 2, Logger: zerolog.New(q),
	}
	machine.Use(&cfg, machine.Machine{Gossip: host, Dial: func(ctx context.Context, _, address string) (net.Conn, error) {
		return host.Dial(ctx, netip.MustParseAddrPort(address))
	}})
	n := must(node.New(cfg))(t)
	t.Cleanup(func() { n.Close() })
	m := q.newMember(t, n)
	m.follow(t, pgmemo.Config{MaxLag: shortLag})
	q.members = append(q.members, m)
	return m
}

// join joins all members, and waits for the quorum.
func (q *quorate) join(t *testing.T) {
	t.Helper()
	var nodes []*node.Node
	for _, m := range q.members {
		nodes = append(nodes, m.node)
	}
	for _, n := range nodes[1:] {
		check(t, n.Join(within(t), nodes[0].Self().GossipAddr))
	}
	nodetest.WaitAgreed(t, nodes...)
}

// rename changes the name of a team, and returns the new one.
func (q *quorate) rename(t *testing.T, version int) string {
	t.Helper()
	name := fmt.Sprint("v", version)
	q.exec(t, fmt.Sprintf("UPDATE teams SET name = '%s' WHERE id = 1", name))
	return name
}

// awaitCaching waits until no member loads a value any more. Each Get on the way must return it.
func (f *cached) awaitCaching(t *testing.T, want string) {
	t.Helper()
	eventually(t, "the value is cached", func() bool {
		before := f.loads.Load()
		isServed := true
		for _, m := range f.cluster.members {
			isServed = f.isUnlessBehind(t, m, want) && isServed
		}
		return isServed && f.loads.Load() == before
	})
}

// isUnlessBehind checks the value on a member. It returns false if the member has exceeded
// shortLag, as it may on a busy machine.
func (f *cached) isUnlessBehind(t *testing.T, m *member, want string) bool {
	t.Helper()
	got, err := m.cache.Get(within(t), f.number)
	if errors.Is(err, memo.ErrBehind) {
		return false
	}
	if got != want || err != nil {
		t.Fatalf("got %q, %v; want %q", got, err, want)
	}
	return true
}

// wantNoCaching checks that a member without a quorum runs one query for a Get, and nothing else.
func (f *cached) wantNoCaching(t *testing.T, m *member, want string) {
	t.Helper()
	before, loads := m.db.Stats(), f.loads.Load()
	if got, err := m.cache.Get(within(t), f.number); got != want || err != nil {
		t.Fatalf("got %q, %v without a quorum; want %q", got, err, want)
	}
	if err := m.db.Sync(within(t)); !errors.Is(err, node.ErrNoQuorum) {
		t.Errorf("Sync: got %v, want ErrNoQuorum", err)
	}
	after := m.db.Stats()
	if f.loads.Load() != loads+1 || after.Analyses != before.Analyses || after.Uncached != before.Uncached+1 {
		t.Errorf("%d loads; the statistics were %+v, and are %+v", f.loads.Load()-loads, before, after)
	}
}

func TestQuorumIsNotNeededToFollowAndToLoad(t *testing.T) {
	t.Parallel()
	q := newQuorate(t)
	first, second := q.start(t), q.start(t)
	team := q.query("SELECT name FROM teams WHERE id = ANY($1)", pgmemo.Each([]int{1}))
	team.wantNoCaching(t, first, q.rename(t, 1))
	team.wantNoCaching(t, second, q.rename(t, 2))
	if s := first.db.Stats(); s.Polls > 0 || !strings.Contains(s.LastError, "quorum") {
		t.Errorf("got %+v, want no poll, and the reason", s)
	}
	if lag := hook.Of(first.node.Stats()).Databases[0].Lag; lag > time.Hour {
		t.Errorf("a member that has never caught up has a lag of %v", lag)
	}

	q.join(t)
	team.awaitCaching(t, "v2")
	name := q.rename(t, 3)
	q.sync(t)
	team.awaitCaching(t, name)
}

func TestQuorumKeepsFollowingWhileTheLeaderIsCutOff(t *testing.T) {
	t.Parallel()
	q := newQuorate(t)
	for range 3 {
		q.start(t)
	}
	q.join(t)
	team := q.query("SELECT name FROM teams WHERE id = 1")
	team.awaitCaching(t, "1")
	owner := q.members[0].node.Owners("pgmemo", "cursor", 1)[0].Name
	i := slices.IndexFunc(q.members, func(m *member) bool { return m.node.Self().Name == owner })
	leader, other := q.members[i], q.members[(i+1)%3]

	q.net.Cut(func(from, to netip.Addr) bool { return (from == addressOf(i)) != (to == addressOf(i)) })
	name := q.rename(t, 1)
	check(t, other.db.Sync(within(t)))
	eventually(t, "the leader has no quorum and lags", func() bool {
		return leader.node.Stats().NoQuorum && leader.db.Stats().Lag > shortLag
	})
	if got := leader.problems(node.ProblemDatabaseLag); len(got) > 0 {
		t.Errorf("a member without a quorum blames the database: %+v", got)
	}
	team.wantNoCaching(t, leader, name)
	polls, warnings := leader.db.Stats().Polls, q.warnings.Load()

	name = q.rename(t, 2)
	team.wantNoCaching(t, leader, name)
	eventually(t, "the majority has invalidated the commit without Sync", func() bool {
		got, _ := other.cache.Get(within(t), team.number)
		return got == name
	})
	if leader.db.Stats().Polls != polls || q.warnings.Load() != warnings {
		t.Errorf("%d polls and %d warnings without a quorum", leader.db.Stats().Polls-polls, q.warnings.Load()-warnings)
	}

	q.net.Cut(nil)
	eventually(t, "the leader has caught up", func() bool {
		return team.isUnlessBehind(t, leader, name) && !leader.node.Stats().NoQuorum && leader.db.Stats().Lag < shortLag
	})
	team.awaitCaching(t, name)
	name = q.rename(t, 3)
	check(t, leader.db.Sync(within(t)))
	team.awaitCaching(t, name)
}
