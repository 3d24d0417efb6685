package memo_test

import (
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/p2pcache/p2pcache/internal/testenv"
	"github.com/p2pcache/p2pcache/membership/simnet"
	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/memo"
	"github.com/p2pcache/p2pcache/node/nodetest"
)

// sides has members that run apart, and meet later. Each has a cache of rows.
type sides struct {
	*cluster
	tagsConfig node.GroupConfig
	dirs       map[int]string // for snapshots, by member
	seeds      []string       // if set, members do not found clusters of their own
	members    map[int]*node.Node
	rows       map[int]*memo.Cache[int, int]
}

// sideRows is so many that each member owns some tags.
const sideRows = 40

func withSides(t *testing.T, name string, tags node.GroupConfig, test func(s *sides)) {
	t.Helper()
	t.Run(fmt.Sprintf("%s, %d replicas, lag %v", name, tags.Replicas, tags.OriginLag), func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			t.Cleanup(func() { time.Sleep(10 * time.Second) }) // gossip's goroutines end after Close
			test(&sides{
				cluster: &cluster{t: t, net: simnet.New(simnet.Config{})}, tagsConfig: tags,
				dirs: map[int]string{}, members: map[int]*node.Node{}, rows: map[int]*memo.Cache[int, int]{},
			})
		})
	})
}

var tagConfigs = []node.GroupConfig{{Replicas: 1}, {Replicas: 2}, {Replicas: 2, OriginLag: time.Second}}

// start starts members that run alone.
func (s *sides) start(members ...int) {
	for _, i := range members {
		cfg := node.Config{Name: fmt.Sprint("member-", i), SnapshotDir: s.dirs[i], Seeds: s.seeds}
		s.configure(i, &cfg)
		n := must(node.New(cfg))(s.t)
		s.t.Cleanup(func() { n.Close() })
		tags := must(memo.NewTags(n, s.tagsConfig))(s.t)
		s.members[i] = n
		s.rows[i] = must(memo.New(tags, "rows", memo.Config[int, int]{
			GroupConfig: node.GroupConfig{Replicas: 2}, Load: s.db.row,
		}))(s.t)
		time.Sleep(time.Millisecond) // so that they differ in age
	}
}

// join joins members to the first one.
func (s *sides) join(members ...int) {
	joiners := members[1:]
	if s.seeds != nil {
		joiners = members
	}
	for _, i := range joiners {
		s.check(s.members[i].Join(s.t.Context(), s.members[members[0]].Self().GossipAddr))
	}
	s.settle(members...)
}

// settle waits until some members are a cluster, and have handed over their entries.
func (s *sides) settle(members ...int) {
	var nodes []*node.Node
	for _, i := range members {
		nodes = append(nodes, s.members[i])
	}
	for end := time.Now().Add(time.Minute); time.Now().Before(end); time.Sleep(time.Second) {
		if !slices.ContainsFunc(nodes, func(n *node.Node) bool { return len(n.Members()) != len(nodes) }) {
			break
		}
	}
	nodetest.WaitAgreed(s.t, nodes...)
	time.Sleep(5 * time.Second)
}

func (s *sides) cutOff(members ...int) {
	isCutOff := func(addr netip.Addr) bool {
		return slices.ContainsFunc(members, func(i int) bool { return addressOf(i) == addr })
	}
	s.net.Cut(func(from, to netip.Addr) bool { return isCutOff(from) != isCutOff(to) })
}

func (s *sides) leave(members ...int) {
	for _, i := range members {
		s.check(s.members[i].Leave(s.t.Context()))
		s.check(s.members[i].Close())
	}
}

// read reads some rows on a member, and returns the number of loads.
func (s *sides) read(member int, ids ...int) (loads int64) {
	s.t.Helper()
	before := s.db.queries.Load()
	for _, id := range ids {
		want, isSet := s.db.rows.Load(id)
		if !isSet {
			want = 1
		}
		if got, err := s.rows[member].Get(s.t.Context(), id); got != want || err != nil {
			s.t.Errorf("member %d has %d, %v for row %d, want %d", member, got, err, id, want)
		}
	}
	return s.db.queries.Load() - before
}

func (s *sides) readAll(member int) (loads int64) {
	s.t.Helper()
	return s.read(member, sequence(0, sideRows)...)
}

// wantLoads reads all rows on some members.
func (s *sides) wantLoads(most int64, members ...int) {
	s.t.Helper()
	var loads int64
	for _, i := range members {
		loads += s.readAll(i)
	}
	if loads > most {
		s.t.Errorf("%d of %d rows were loaded again, want at most %d", loads, sideRows, most)
	}
}

func (s *sides) update(member int, ids ...int) {
	for _, id := range ids {
		s.db.rows.Store(id, 2)
	}
	s.check(s.rows[member].Remove(s.t.Context(), ids...))
}

func TestStandaloneReadsCostClusterNoStamp(t *testing.T) {
	for _, tags := range testenv.First(1, tagConfigs) {
		for _, cluster := range [][]int{{0}, {0, 1, 2}} {
			withSides(t, fmt.Sprint(len(cluster), " members"), tags, func(s *sides) {
				s.start(cluster...)
				s.join(cluster...)
				s.readAll(0)
				s.start(3)
				s.read(3, sequence(0, 10)...)
				s.update(0, 0, 1)
				s.join(append(cluster, 3)...)
				s.wantLoads(2, 3, 0)
			})
		}
	}
}

func TestANewOwnerOfATagServesTheStampOfTheCluster(t *testing.T) {
	withSides(t, "older than the cluster", node.GroupConfig{Replicas: 1}, func(s *sides) {
		s.start(3, 0, 1)
		s.join(0, 1)
		s.readAll(0)
		before := s.stamps(0)
		time.Sleep(time.Millisecond) // else their values would have equal versions
		s.readAll(3)
		s.join(0, 1, 3)
		s.wantStamps(3, before)
		s.wantLoads(0, 3, 0)
	})
}

// stamps returns the stamps of all rows, as a member reads them.
func (s *sides) stamps(member int) (all []string) {
	tags, _ := s.members[member].Group(memo.TagsGroup)
	for id := range sideRows {
		all = append(all, string(must(tags.Get(s.t.Context(), fmt.Sprint("key rows@", id)))(s.t).Data))
	}
	return all
}

func (s *sides) wantStamps(member int, want []string) {
	s.t.Helper()
	for id, stamp := range s.stamps(member) {
		if stamp != want[id] {
			s.t.Errorf("the tag of row %d has another stamp", id)
		}
	}
}

func TestManyJoinersCostAWarmMemberNothing(t *testing.T) {
	withSides(t, "at once", node.GroupConfig{Replicas: 1}, func(s *sides) {
		s.start(0)
		s.readAll(0)
		s.start(1, 2, 3)
		for i := 1; i <= 3; i++ {
			s.read(i, 7)
			go s.members[i].Join(s.t.Context(), s.members[0].Self().GossipAddr)
		}
		s.settle(0, 1, 2, 3)
		s.wantLoads(0, 0)
	})
}

func TestInvalidationsOfAMemberThatWasAloneHoldAfterItJoins(t *testing.T) {
	for _, tags := range testenv.First(1, tagConfigs) {
		withSides(t, "merge", tags, func(s *sides) {
			s.start(0, 1, 2)
			s.join(0, 1)
			s.readAll(0)
			s.update(2, sequence(0, 10)...)
			s.join(0, 1, 2)
			for i := range 3 {
				s.readAll(i)
			}
		})
	}
}

// partitionTime is longer than it takes to exclude a member.
const partitionTime = 15 * time.Second

func TestAHealedPartitionCostsTheMajorityNoStamp(t *testing.T) {
	for _, tags := range testenv.First(1, tagConfigs[:2]) {
		withSides(t, "one of three", tags, func(s *sides) {
			s.start(0, 1, 2)
			s.join(0, 1, 2)
			s.readAll(0)
			s.cutOff(0)
			time.Sleep(partitionTime)
			s.readAll(1)
			before := s.stamps(1)
			s.readAll(0)
			s.net.Cut(nil)
			s.settle(0, 1, 2)
			s.wantStamps(0, before)
			s.wantLoads(0, 1, 2)
		})
	}
}

func TestAHealedPartitionIntoHalvesCostsNoStamp(t *testing.T) {
	withSides(t, "two of four", tagConfigs[0], func(s *sides) {
		s.start(0, 1, 2, 3)
		s.join(0, 1, 2, 3)
		s.readAll(0)
		before := s.stamps(0)
		s.cutOff(2, 3)
		time.Sleep(partitionTime)
		s.readAll(0)
		s.readAll(2)
		s.net.Cut(nil)
		s.settle(0, 1, 2, 3)
		s.wantStamps(2, before)
		s.wantLoads(0, 0, 2)
	})
}

func TestInvalidationsOfBothSidesHoldAfterAPartition(t *testing.T) {
	for _, tags := range testenv.First(1, tagConfigs) {
		withSides(t, "one of three", tags, func(s *sides) {
			s.start(0, 1, 2)
			s.join(0, 1, 2)
			s.readAll(0)
			s.readAll(2)
			s.cutOff(2)
			time.Sleep(partitionTime)
			s.readAll(0)
			s.update(0, sequence(0, 10)...)
			for _, id := range sequence(10, 10) {
				s.db.rows.Store(id, 2)
			}
			if err := s.rows[2].Remove(s.t.Context(), sequence(10, 10)...); !errors.Is(err, node.ErrNoQuorum) {
				s.t.Errorf("Remove on the minority: got %v, want ErrNoQuorum", err)
			}
			s.readAll(2)
			s.net.Cut(nil)
			s.settle(0, 1, 2)
			for i := range 3 {
				s.readAll(i)
			}
		})
	}
}

func TestLoneMembersSnapshotStampsCostNothing(t *testing.T) {
	withSides(t, "saved later", node.GroupConfig{Replicas: 2}, func(s *sides) {
		s.dirs[2] = s.t.TempDir()
		s.start(0, 1, 2)
		s.join(0, 1)
		s.readAll(0)
		time.Sleep(time.Second)
		s.read(2, 7)
		s.leave(2)
		s.start(2)
		if loads := s.read(2, 7); loads != 0 {
			s.t.Fatal("the snapshot was not restored")
		}
		s.join(0, 1, 2)
		s.wantLoads(0, 0)
	})
}

func TestARestartedClusterKeepsTheStampsOfItsSnapshots(t *testing.T) {
	restart := func(s *sides, stop func()) {
		for i := range 3 {
			s.dirs[i] = s.t.TempDir()
		}
		s.start(0, 1, 2)
		s.join(0, 1, 2)
		s.readAll(0)
		stop()
		time.Sleep(time.Second)
		s.seeds = []string{s.members[0].Self().GossipAddr}
		s.start(0, 1, 2)
	}
	withSides(t, "the member with all entries joins last", node.GroupConfig{Replicas: 1}, func(s *sides) {
		restart(s, func() { s.leave(0, 1, 2) })
		s.join(0, 1)
		s.join(0, 1, 2)
		s.wantLoads(0, 0)
	})
	withSides(t, "the seed reads early", node.GroupConfig{Replicas: 1}, func(s *sides) {
		restart(s, func() { s.leave(0, 1, 2) })
		s.read(0, 7)
		s.join(0, 1, 2)
		s.wantLoads(1, 0)
	})
}
