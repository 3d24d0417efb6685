package memo_test

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/p2pcache/p2pcache/internal/testenv"
	"github.com/p2pcache/p2pcache/membership/simnet"
	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/memo"
	"github.com/p2pcache/p2pcache/node/nodetest"
)

// quorate is a cluster with a quorum of three. Each member has a cache of rows, and one of pages
// that each show the row with their number. All rows have the tag "feed".
type quorate struct {
	*cluster
	isLocal     bool
	rows, pages []*memo.Cache[int, int]

	running, peak [quorateSize]atomic.Int64 // queries at a time, by member
}

const (
	quorateSize     = 5
	quorateMaxLoads = 2
	quorateRows     = 20
	staleIfError    = 10 * time.Second
)

// minority is the members that cutOff takes the quorum from.
var minority = []int{3, 4}

// withQuorum runs a test with shared caches and with Local ones. Partitions of quorateSize members
// are slow, so only the long tier runs them with both.
func withQuorum(t *testing.T, size int, test func(t *testing.T, q *quorate)) {
	t.Helper()
	locals := []bool{false, true}
	if size == quorateSize {
		locals = testenv.First(1, locals)
	}
	for _, isLocal := range locals {
		t.Run(fmt.Sprint("Local ", isLocal), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				t.Cleanup(func() { time.Sleep(10 * time.Second) }) // gossip's goroutines end after Close
				q := &quorate{cluster: &cluster{t: t, net: simnet.New(simnet.Config{})}, isLocal: isLocal}
				q.net.Shape(func(simnet.Path) simnet.Link { return simnet.Link{Delay: time.Millisecond} })
				q.db.delay.Store(int64(5 * time.Millisecond))
				q.nodes = nodetest.Start(t, size, q.configure, func(_ int, cfg *node.Config) {
					if size < 3 {
						cfg.MinMembers = 3
					}
				})
				for i, n := range q.nodes {
					q.addCaches(i, n)
				}
				time.Sleep(5 * time.Second)
				test(t, q)
			})
		})
	}
}

func (q *quorate) addCaches(member int, n *node.Node) {
	tags := must(memo.NewTags(n, node.GroupConfig{Replicas: 2}))(q.t)
	group := node.GroupConfig{MaxLoads: quorateMaxLoads, TTL: time.Hour, StaleIfError: staleIfError}
	rows := must(memo.New(tags, "rows", memo.Config[int, int]{
		GroupConfig: group, Local: q.isLocal, Tags: func(int) []string { return []string{"feed"} },
		LoadMany: func(ctx context.Context, ids []int) (map[int]int, error) { return q.query(ctx, member, ids) },
	}))(q.t)
	pages := must(memo.New(tags, "pages", memo.Config[int, int]{GroupConfig: group, Local: q.isLocal, Load: rows.Get}))(q.t)
	q.tags = append(q.tags, tags)
	q.rows = append(q.rows, rows)
	q.pages = append(q.pages, pages)
}

func (q *quorate) query(ctx context.Context, member int, ids []int) (map[int]int, error) {
	q.peak[member].Store(max(q.peak[member].Load(), q.running[member].Add(1)))
	defer q.running[member].Add(-1)
	found := make(map[int]int)
	for _, id := range ids {
		value, err := q.db.row(ctx, id)
		if err != nil {
			return nil, err
		}
		found[id] = value
	}
	return found, nil
}

func (q *quorate) cutOff() {
	isCutOff := func(addr netip.Addr) bool {
		return slices.ContainsFunc(minority, func(i int) bool { return addressOf(i) == addr })
	}
	q.net.Cut(func(from, to netip.Addr) bool { return isCutOff(from) != isCutOff(to) })
}

func (q *quorate) heal() {
	q.net.Cut(nil)
	nodetest.WaitAgreed(q.t, q.nodes...)
	time.Sleep(5 * time.Second)
}

func (q *quorate) present(id int) int {
	if value, isSet := q.db.rows.Load(id); isSet {
		return value.(int)
	}
	return 1
}

// read gets each page on some members, and all rows in a batch. It returns the number of rows that
// were read from the database.
func (q *quorate) read(members ...int) (loads int64) {
	q.t.Helper()
	before := q.db.queries.Load()
	for _, i := range members {
		for id := range quorateRows {
			if got, err := q.pages[i].Get(q.t.Context(), id); got != q.present(id) || err != nil {
				q.t.Fatalf("member %d has %d, %v for page %d, want %d", i, got, err, id, q.present(id))
			}
		}
		all, err := q.rows[i].GetMany(q.t.Context(), sequence(0, quorateRows))
		for id := range quorateRows {
			if all[id] != q.present(id) || err != nil {
				q.t.Fatalf("member %d has %d, %v for row %d, want %d", i, all[id], err, id, q.present(id))
			}
		}
	}
	return q.db.queries.Load() - before
}

// wantNoCaching checks that some members load each row once for each Get.
func (q *quorate) wantNoCaching(members ...int) {
	q.t.Helper()
	want := int64(2 * quorateRows * len(members))
	for range 2 {
		if loads := q.read(members...); loads != want {
			q.t.Errorf("%d loads without a quorum, want %d", loads, want)
		}
	}
}

func TestQuorumLossLoadsPerGetAndKeepsCachedValues(t *testing.T) {
	longUnderRace(t)
	withQuorum(t, quorateSize, func(t *testing.T, q *quorate) {
		all := sequence(0, quorateSize)
		q.read(all...)
		q.cutOff()
		time.Sleep(10 * time.Second)
		q.read(0, 1, 2) // what only the excluded members had is lost
		q.db.rows.Store(0, 2)
		q.check(q.rows[0].Remove(t.Context(), 0))
		q.wantNoCaching(minority...)

		q.db.rows.Store(1, 2)
		if err := q.rows[4].Remove(t.Context(), 1); !errors.Is(err, node.ErrNoQuorum) {
			t.Errorf("Remove on the minority: got %v, want ErrNoQuorum", err)
		}
		q.heal()
		want := int64(2) // the rows that have changed
		if q.isLocal {
			q.read(minority...) // their values may have had lost tags
			want *= quorateSize - int64(len(minority))
		}
		if loads := q.read(all...); loads != want {
			t.Errorf("%d loads after the partition, want %d", loads, want)
		}
	})
}

// No owner in a minority stores a stamp, so asking it would only multiply the requests of a Get.
func TestQuorumLossSendsNoRequestForTags(t *testing.T) {
	longUnderRace(t)
	withQuorum(t, quorateSize, func(t *testing.T, q *quorate) {
		q.cutOff()
		time.Sleep(10 * time.Second)
		owner, _ := q.nodes[minority[1]].Group(memo.TagsGroup)
		before := owner.Stats().Served
		for id := range quorateRows {
			if got, err := q.pages[minority[0]].Get(t.Context(), id); err != nil || got != q.present(id) {
				t.Fatalf("Get(%d) = %d, %v", id, got, err)
			}
		}
		if served := owner.Stats().Served - before; served > 0 {
			t.Errorf("the other member was asked for %d tags", served)
		}
	})
}

func TestQuorumNotYetReachedCachesNothing(t *testing.T) {
	withQuorum(t, 2, func(t *testing.T, q *quorate) {
		q.wantNoCaching(0, 1)

		cfg := node.Config{MinMembers: 3}
		q.configure(2, &cfg)
		third := must(node.New(cfg))(t)
		defer third.Close()
		q.addCaches(2, third)
		q.nodes = append(q.nodes, third)
		q.check(third.Join(t.Context(), q.nodes[0].Self().GossipAddr))
		q.heal()
		q.db.rows.Store(0, 2) // nothing was cached, so it needs no invalidation
		q.read(0, 1, 2)
		if loads := q.read(0, 1, 2); loads > 0 {
			t.Errorf("%d loads with a quorum, want none", loads)
		}
	})
}

func TestQuorumLossSharesOnlyLoadsThatBeginAfterTheGet(t *testing.T) {
	withQuorum(t, 2, func(t *testing.T, q *quorate) {
		const gets, keys = 600, 6
		var callers sync.WaitGroup
		for n := range gets {
			time.Sleep(100 * time.Microsecond)
			id, want := n%keys, 2+n
			q.db.rows.Store(id, want)
			callers.Go(func() {
				if got, err := q.pages[n/keys%2].Get(t.Context(), id); got < want || err != nil {
					t.Errorf("got %d, %v; want %d at least", got, err, want)
				}
			})
		}
		callers.Wait()
		loads, peak := q.db.queries.Load(), max(q.peak[0].Load(), q.peak[1].Load())
		if loads > gets/5 || peak > quorateMaxLoads {
			t.Errorf("%d loads for %d Gets, and %d at a time on a member", loads, gets, peak)
		}
		if q.log.has("members disagree") {
			t.Error("the members have logged that they disagree about a tag")
		}
	})
}

func TestQuorumLossServesNoStaleValueAndRepeatsNoFailedLoad(t *testing.T) {
	withQuorum(t, quorateSize, func(t *testing.T, q *quorate) {
		q.read(minority...)
		q.cutOff()
		time.Sleep(10 * time.Second)
		q.db.isDown.Store(true)
		q.db.queries.Store(0)
		for id := range 4 {
			if got, err := q.pages[4].Get(t.Context(), id); err == nil {
				t.Errorf("got %d for page %d, want the error of the database", got, id)
			}
		}
		if loads := q.db.queries.Load(); loads != 4 {
			t.Errorf("%d loads for 4 Gets", loads)
		}
	})
}

func TestQuorumPreventsStaleReadsAcrossPartition(t *testing.T) {
	withQuorum(t, quorateSize, func(t *testing.T, q *quorate) {
		const keys = 4
		var least [keys]atomic.Int64
		var callers sync.WaitGroup
		end := time.Now().Add(16 * time.Second)
		for id := range keys {
			callers.Go(func() {
				for value := 2; time.Now().Before(end); value++ {
					q.db.rows.Store(id, value)
					if q.rows[id%3].Remove(t.Context(), id) == nil {
						least[id].Store(int64(value))
					}
					time.Sleep(300 * time.Millisecond)
				}
			})
		}
		time.AfterFunc(time.Second, q.cutOff)
		time.AfterFunc(10*time.Second, func() { q.net.Cut(nil) })
		for n := 0; time.Now().Before(end); n++ {
			time.Sleep(testenv.Size(53*time.Millisecond, 13*time.Millisecond))
			id, member := n%keys, n%quorateSize
			want := int(least[id].Load())
			callers.Go(func() {
				if got, err := q.pages[member].Get(t.Context(), id); (got < want || err != nil) && !t.Failed() {
					t.Errorf("member %d has %d, %v for page %d, %v before the end; want %d at least", member, got, err, id, time.Until(end), want)
				}
			})
		}
		callers.Wait()
	})
}

func TestMissedDeadlineAppliesToThePartsOfAnotherMembersLoad(t *testing.T) {
	withQuorum(t, 3, func(t *testing.T, q *quorate) {
		all := sequence(0, quorateRows)
		q.tags[2].Require("feed", time.Now().Add(time.Second))
		q.net.Cut(func(from, to netip.Addr) bool { return (from == addressOf(2)) != (to == addressOf(2)) })
		time.Sleep(5*time.Second + staleIfError)
		q.heal()
		must(q.rows[0].GetMany(t.Context(), all))(t)
		for _, id := range all {
			q.db.rows.Store(id, 2) // the feed has yet to invalidate it
		}
		q.read(2)
	})
}

func TestQuorumLossTurnsAMissedDeadlineIntoLoads(t *testing.T) {
	testenv.Long(t)
	withQuorum(t, quorateSize, func(t *testing.T, q *quorate) {
		q.tags[4].Require("feed", time.Now().Add(time.Second))
		q.read(4)
		q.cutOff()
		time.Sleep(5*time.Second + staleIfError)
		q.db.rows.Store(0, 2) // the feed has yet to invalidate it
		q.wantNoCaching(4)
		q.heal()
		q.wantNoCaching(4)

		q.check(q.rows[4].Remove(t.Context(), 0))
		q.tags[4].Require("feed", time.Now().Add(time.Second))
		q.read(4)
		if loads := q.read(4); loads > 0 {
			t.Errorf("%d loads after the feed has caught up", loads)
		}
		time.Sleep(time.Second + staleIfError)
		if _, err := q.pages[4].Get(t.Context(), 0); !errors.Is(err, memo.ErrBehind) {
			t.Errorf("got %v with a quorum, want ErrBehind", err)
		}
	})
}
