package integration_test

import (
	"bytes"
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/internal/hook"
	"github.com/p2pcache/p2pcache/internal/testenv"
	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/nodetest"
)

// lease is for how long copies are served without a word from their owner.
const lease = 500 * time.Millisecond

func TestCopyIsRevokedByAWriteWhereverThereIsOne(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes := s.start(5)
		groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{})
		key := ownedBy(nodes[0], "scores", 1)[0]
		mustSet(t, groups[0], key, "1")
		mustBorrow(t, groups[1], key, "1")
		mustBorrow(t, groups[2], key, "1")
		if _, err := groups[0].Update(t.Context(), key, node.Update{Op: node.Add}); !errors.Is(err, node.ErrExists) {
			t.Fatal(err)
		}
		if n := groups[0].Stats().Revocations; n != 0 {
			t.Errorf("a write that was refused has revoked %d copies", n)
		}
		before := requests(groups[0])
		mustSet(t, groups[0], key, "2")
		mustSet(t, groups[0], key, "3")
		if sent, owner := requests(groups[0])-before, groups[0].Stats(); sent != 2 || owner.Revocations != 2 || owner.Writes != 4 {
			t.Errorf("%d requests, %d revocations and %d writes; want 2, 2 and 4", sent, owner.Revocations, owner.Writes)
		}
		for _, g := range groups {
			mustGet(t, g, key, "3")
		}
	})
}

func TestCopyOfAWriterIsReplacedWithTheReply(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes := s.start(2)
		groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{})
		key, owner, writer := ownedBy(nodes[0], "scores", 1)[0], groups[0], groups[1]
		mustSet(t, writer, key, "1")
		if _, held := hook.Of(writer).Held(key); held {
			t.Error("a member has borrowed a key that it has never read")
		}
		mustBorrow(t, writer, key, "1")
		for _, u := range []node.Update{
			{Op: node.Put, Data: []byte("2"), Flags: 7, TTL: time.Minute},
			{Op: node.Append, Data: []byte("0")},
			{Op: node.Increment, Delta: 3},
			{Op: node.Touch, TTL: time.Hour},
		} {
			many := []node.KeyUpdate{{Key: key, Update: u}}
			if writer.UpdateMany(t.Context(), many); many[0].Err != nil {
				t.Fatal(many[0].Err)
			}
			clear(u.Data)
			want, _ := owner.GetItem(t.Context(), key)
			got, err := writer.GetItem(t.Context(), key)
			if err != nil || !bytes.Equal(got.Data, want.Data) || got.Flags != 7 || got.CAS != want.CAS || (got.TTL-want.TTL).Abs() > time.Second {
				t.Errorf("after the operation %d, the writer has %+v, %v; want %+v", u.Op, got, err, want)
			}
		}
		mustSet(t, writer, key, "3")
		mustGet(t, writer, key, "3")
		if s := owner.Stats(); s.Served != 1 || s.Revocations != 0 {
			t.Errorf("%d fetches and %d revocations, want 1 and 0", s.Served, s.Revocations)
		}
		mustSet(t, owner, key, "4")
		mustBorrow(t, writer, key, "4")
		mustRemove(t, writer, key)
		mustMiss(t, writer, key)
	})
}

func TestGetDuringAWriteOfItsMemberSharesTheReplyOrFetches(t *testing.T) {
	for _, test := range []struct {
		op      node.UpdateOp
		want    string
		fetches uint64
	}{{node.Put, "new", 1}, {node.Add, "old", 2}} {
		simulate(t, func(t *testing.T, s simulation) {
			nodes := s.start(2)
			groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{})
			key := ownedBy(nodes[0], "scores", 1)[0]
			mustSet(t, groups[1], key, "old")
			mustBorrow(t, groups[1], key, "old")
			s.delayRequestsTo(nodes[0], 5*time.Millisecond)
			var write sync.WaitGroup
			write.Go(func() { _, _ = groups[1].Update(t.Context(), key, node.Update{Op: test.op, Data: []byte("new")}) })
			time.Sleep(time.Millisecond)
			mustGet(t, groups[1], key, test.want)
			if write.Wait(); groups[0].Stats().Served != test.fetches {
				t.Errorf("%+v: %d fetches", test, groups[0].Stats().Served)
			}
		})
	}
}

// The write waits for a silent borrower, while the owner goes on answering Gets.
func TestGetDoesNotWaitLongForAWriteOfItsMember(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes, stoppers := s.startStoppable(3)
		groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{})
		key := ownedBy(nodes[0], "scores", 1)[0]
		mustSet(t, groups[1], key, "old")
		mustBorrow(t, groups[1], key, "old")
		mustBorrow(t, groups[2], key, "old")
		stoppers[2].stop()
		var write sync.WaitGroup
		write.Go(func() { mustSet(t, groups[1], key, "new") })
		settle()
		began := time.Now()
		if mustGet(t, groups[1], key, "old"); time.Since(began) > lease/10 {
			t.Errorf("the Get took %v", time.Since(began))
		}
		write.Wait()
		mustGet(t, groups[1], key, "new")
	})
}

func TestCopyHasTTLOfItsValue(t *testing.T) {
	for _, test := range []struct {
		hotTTL, ttl, left time.Duration
		fetches           uint64
	}{
		{0, 2 * time.Minute, time.Minute, 1},
		{0, 0, 0, 1},
		{10 * time.Second, 2 * time.Minute, time.Minute, 2},
		{10 * time.Second, 0, 0, 2},
	} {
		simulate(t, func(t *testing.T, s simulation) {
			nodes := s.start(2)
			groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{HotTTL: test.hotTTL, TTL: test.ttl})
			key := ownedBy(nodes[0], "scores", 1)[0]
			mustSet(t, groups[0], key, "v")
			mustBorrow(t, groups[1], key, "v")
			time.Sleep(time.Minute)
			mustGet(t, groups[1], key, "v")
			v, err := groups[1].Get(t.Context(), key)
			if fetches := groups[0].Stats().Served; err != nil || v.TTL.Round(time.Second) != test.left || fetches != test.fetches {
				t.Errorf("%+v: the TTL is %v after %d fetches, %v", test, v.TTL, fetches, err)
			}
			if time.Sleep(time.Minute + time.Second); test.ttl > 0 {
				mustMiss(t, groups[1], key)
			}
		})
	}
}

// The owner reads the keys that it holds at once, and replies when it has loaded the others.
func TestCopyFromASlowReplyEndsWithItsValue(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		const loadTime = 5 * time.Second
		nodes := s.start(2)
		keys := ownedBy(nodes[0], "scores", 3)
		short, long, slow := keys[0], keys[1], keys[2]
		groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{Load: func(ctx context.Context, key string) (node.Value, error) {
			if key != slow {
				return node.Value{}, node.ErrNotFound
			}
			return node.Value{TTL: time.Minute}, sleep(ctx, loadTime)
		}})
		for key, ttl := range map[string]time.Duration{short: 3 * time.Second, long: time.Minute} {
			if err := groups[0].Set(t.Context(), key, node.Value{TTL: ttl}); err != nil {
				t.Fatal(err)
			}
		}
		if _, err := groups[1].GetMany(t.Context(), keys); err != nil {
			t.Fatal(err)
		}
		mustMiss(t, groups[1], short)
		for key, want := range map[string]time.Duration{long: time.Minute - loadTime, slow: time.Minute} {
			v, err := groups[1].Get(t.Context(), key)
			held, _ := hook.Of(groups[1]).Held(key)
			if err != nil || node.Source(held.From) != node.SourceHot || (v.TTL-want).Abs() > 10*time.Millisecond {
				t.Errorf("%q is held as %q with a TTL of %v, %v; want a copy with %v", key, held.From, v.TTL, err, want)
			}
		}
	})
}

func TestCopyReportsTTLOfNeverStaleValue(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes := s.start(3)
		groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{StaleFor: time.Hour, Load: func(ctx context.Context, key string) (node.Value, error) {
			node.SetStale(ctx, node.Stale{})
			return node.Value{Data: []byte(key), TTL: time.Minute}, nil
		}})
		key := ownedBy(nodes[0], "scores", 1)[0]
		for _, g := range groups[1:] { // the owner loads the key for the first, and holds it for the second
			mustBorrow(t, g, key, key)
			if v, err := g.Get(t.Context(), key); err != nil || v.TTL < 59*time.Second {
				t.Errorf("the TTL is %v, %v; want a minute", v.TTL, err)
			}
		}
	})
}

func TestCopyIsNotMadeOfAValueThatHasExpiredOnArrival(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes := s.start(2)
		groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{TTL: time.Nanosecond, Load: echo().load})
		key := ownedBy(nodes[0], "scores", 1)[0]
		time.Sleep(time.Minute) // the members have leases
		for range 10 {
			mustGet(t, groups[1], key, key)
			time.Sleep(time.Microsecond)
		}
		if loads := groups[0].Stats().OriginLoads; loads != 10 {
			t.Errorf("%d loads for 10 Gets", loads)
		}
	})
}

func TestGetManyBorrowsEachKey(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes, keys := s.start(3), testKeys(300)
		groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{Load: echo().load})
		settle()
		wantMany(t, groups[0], keys)
		fetched := groups[0].Stats().Gets[node.SourcePeer]
		wantMany(t, groups[0], keys)
		if gets := groups[0].Stats().Gets; fetched == 0 || gets[node.SourcePeer] != fetched || gets[node.SourceHot] != fetched {
			t.Errorf("%d keys were fetched at first, and then the Gets are %v", fetched, gets)
		}
	})
}

func TestCopyIsServedWithoutAllocating(t *testing.T) {
	testenv.SkipUnderRace(t, "it counts allocations")
	simulate(t, func(t *testing.T, s simulation) {
		nodes := s.start(2)
		groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{Load: echo().load})
		key, ctx := ownedBy(nodes[0], "scores", 1)[0], t.Context()
		mustBorrow(t, groups[1], key, key)
		// The first hits are all sampled, and reported to the owner.
		if n := testing.AllocsPerRun(100_000, func() { _, _ = groups[1].GetString(ctx, key) }); n != 0 || groups[0].Stats().Served != 1 {
			t.Errorf("%v allocations a hit, and %d fetches", n, groups[0].Stats().Served)
		}
	})
}

// The borrower does not serve the stale copy.
func TestCopyOfUnresponsiveBorrowerDelaysWriteOnce(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes, stoppers := s.startStoppable(2)
		groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{})
		keys := ownedBy(nodes[0], "scores", 4)
		mustSetAll(t, groups[0], keys, "old")
		for _, key := range keys[1:] {
			mustBorrow(t, groups[1], key, "old")
		}
		stoppers[1].stop()
		began := time.Now()
		if mustSet(t, groups[0], keys[0], "new"); time.Since(began) > 0 {
			t.Errorf("a key without a copy has waited for %v", time.Since(began))
		}
		hurried, cancel := context.WithTimeout(t.Context(), lease/5)
		defer cancel()
		if err := groups[0].Remove(hurried, keys[1]); !errors.Is(err, context.DeadlineExceeded) || time.Since(began) > lease/5 {
			t.Errorf("a write with a deadline has returned %v after %v", err, time.Since(began))
		}
		for _, key := range keys[1:] {
			mustSet(t, groups[0], key, "new")
			mustGet(t, groups[1], key, "new")
		}
		if waits := groups[0].Stats().LeaseWaits; waits == 0 || time.Since(began) > 2*lease {
			t.Errorf("the writes have waited %d times, for %v", waits, time.Since(began))
		}
	})
}

func TestCopyIsRareForWriteHeavyKey(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes := s.start(2)
		groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{})
		key := ownedBy(nodes[0], "scores", 1)[0]
		const reads = 1000
		for range reads {
			mustSet(t, groups[0], key, "1")
			mustSet(t, groups[0], key, "2")
			mustGet(t, groups[1], key, "2")
		}
		if n := groups[0].Stats().Revocations; n > reads/8 {
			t.Errorf("%d copies were revoked for %d reads", n, reads)
		}
	})
}

// The reply to the first Get is on its way while the key is written, and the second Get begins.
func TestFetchDoesNotShareAnOldReplyWithALateCaller(t *testing.T) {
	const delay = 100 * time.Millisecond
	for name, get := range map[string]func(*testing.T, *node.Group, string) string{
		"Get": func(t *testing.T, g *node.Group, key string) string {
			t.Helper()
			v, _ := g.Get(t.Context(), key)
			return v.String()
		},
		"GetMany": func(t *testing.T, g *node.Group, key string) string {
			t.Helper()
			found, _ := g.GetMany(t.Context(), []string{key})
			return found[key].String()
		},
	} {
		for _, hotTTL := range []time.Duration{0, -1} {
			simulate(t, func(t *testing.T, s simulation) {
				nodes := s.start(2)
				groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{HotTTL: hotTTL})
				key := ownedBy(nodes[0], "scores", 1)[0]
				mustSet(t, groups[1], key, "old")
				s.delayRequestsTo(nodes[0], delay)
				var first sync.WaitGroup
				first.Go(func() { wantGet(t, groups[1], key, "old") })
				time.Sleep(delay * 3 / 2)
				mustSet(t, groups[0], key, "new")
				if got := get(t, groups[1], key); got != "new" {
					t.Errorf("%s with HotTTL %v returns %q after the write", name, hotTTL, got)
				}
				first.Wait()
			})
		}
	}
}

func TestFetchSharesUncachedLoadWithLateCallers(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes := s.start(2)
		o := &origin{answer: func(ctx context.Context, _ string) (node.Value, error) {
			return node.Value{Data: []byte("v"), TTL: -1}, sleep(ctx, 3*time.Second)
		}}
		groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{Load: o.load})
		key := ownedBy(nodes[0], "scores", 1)[0]
		var herd sync.WaitGroup
		for range 25 {
			herd.Go(func() { wantGet(t, groups[1], key, "v") })
			time.Sleep(100 * time.Millisecond)
		}
		if herd.Wait(); o.calls.Load() != 1 {
			t.Errorf("%d loads", o.calls.Load())
		}
	})
}

func TestCopyHitsAloneGetAKeyRefreshedAhead(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes := s.start(2)
		const loadTime = 100 * time.Millisecond
		o := &origin{answer: func(ctx context.Context, _ string) (node.Value, error) {
			return node.Value{Data: []byte("v")}, sleep(ctx, loadTime)
		}}
		groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{Load: o.load, TTL: 10 * time.Second})
		key := ownedBy(nodes[0], "scores", 1)[0]
		mustBorrow(t, groups[1], key, "v")
		for range 3000 {
			began := time.Now()
			if mustGet(t, groups[1], key, "v"); time.Since(began) > moment {
				t.Fatalf("a Get has waited for %v", time.Since(began))
			}
			time.Sleep(10 * time.Millisecond)
		}
		if loads, fetches := o.calls.Load(), groups[0].Stats().Served; loads != 4 || fetches > 150 {
			t.Errorf("%d loads and %d fetches in three lives of the value", loads, fetches)
		}
	})
}

func TestCopyHitsMakeTheOwnerEvictOtherKeys(t *testing.T) {
	testenv.Long(t)
	simulate(t, func(t *testing.T, s simulation) {
		nodes := s.start(2)
		groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{Load: echo().load, MaxBytes: 256 << 10})
		keys := ownedBy(nodes[0], "scores", 20_000)
		read, unread := keys[0], keys[1]
		mustBorrow(t, groups[1], read, read)
		mustBorrow(t, groups[1], unread, unread)
		for some := range slices.Chunk(keys[2:], 50) {
			wantMany(t, groups[0], some)
			for range 3 { // so these evict the keys that are read less
				wantMany(t, groups[0], some[:25])
			}
			mustGet(t, groups[1], read, read)
			time.Sleep(100 * time.Millisecond)
		}
		_, keepsRead := hook.Of(groups[0]).Held(read)
		if _, keepsUnread := hook.Of(groups[0]).Held(unread); !keepsRead || keepsUnread {
			t.Errorf("the owner keeps the key that is read: %v, and the other one: %v", keepsRead, keepsUnread)
		}
	})
}

func TestCopyIsNotServedOnceItsKeyWasFoundMissing(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes := s.start(2)
		groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{MaxBytes: 64 << 10})
		keys := ownedBy(nodes[0], "scores", 5000)
		mustSet(t, groups[0], keys[0], "v")
		mustBorrow(t, groups[1], keys[0], "v")
		for _, key := range slices.Concat(keys[1:], keys[1:]) { // the owner evicts the first key
			mustSet(t, groups[0], key, "v")
			mustGet(t, groups[0], key, "v")
			mustGet(t, groups[0], key, "v")
		}
		mustMiss(t, groups[0], keys[0])
		mustMiss(t, groups[1], keys[0])
	})
}

func TestCopyIsNotServedOnceItsOwnerHasMadeAPurge(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes := s.start(2)
		groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{})
		key := ownedBy(nodes[0], "scores", 1)[0]
		mustSet(t, groups[0], key, "v")
		mustBorrow(t, groups[1], key, "v")
		s.delayRequestsTo(nodes[1], 30*time.Millisecond)
		purged := make(chan error)
		go func() { purged <- groups[0].RemovePrefix(t.Context(), key) }()
		waitFor(t, "the owner has removed the key", func() bool { _, held := hook.Of(groups[0]).Held(key); return !held })
		mustMiss(t, groups[1], key)
		if err := <-purged; err != nil {
			t.Error(err)
		}
	})
}

func TestCopyOnSlowMemberIsDroppedByRemovePrefix(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes := s.start(3)
		groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{})
		key := ownedBy(nodes[0], "scores", 1)[0]
		time.Sleep(aWhile)
		mustSet(t, groups[0], key, "v")
		mustBorrow(t, groups[1], key, "v")
		s.delayRequestsTo(nodes[1], 50*time.Millisecond)
		if err := groups[2].RemovePrefix(t.Context(), key); err != nil {
			t.Fatal(err)
		}
		mustMiss(t, groups[1], key)
	})
}

// All keys are equally popular, which is the worst case for copies. The hit ratio is then the share
// of the keys that their owners hold, and that varies less than a count of hits.
func TestCopyingHardlyLowersTheHitRatioOfAFullCluster(t *testing.T) {
	testenv.Long(t)
	const scale = 4
	keys, calls, maxBytes := scale*6000, scale*125, int64(scale*192<<10)
	hitRatio := func(hotTTL time.Duration) (percent float64) {
		simulate(t, func(t *testing.T, s simulation) {
			o := &origin{answer: func(context.Context, string) (node.Value, error) { return node.Value{Data: make([]byte, 100)}, nil }}
			groups := nodetest.Group(t, s.start(3), "scores", node.GroupConfig{Load: o.load, MaxBytes: maxBytes, HotTTL: hotTTL})
			all, random := testKeys(keys), rand.New(rand.NewPCG(1, 2))
			for i := range 2 * calls { // the first half fills the caches
				var some []string
				for range 100 {
					some = append(some, all[random.IntN(keys)])
				}
				if _, err := groups[i%3].GetMany(t.Context(), some); err != nil {
					t.Fatal(err)
				}
				if i >= calls {
					percent += 100 * float64(held(groups)) / float64(keys*calls)
				}
			}
		})
		return percent
	}
	// The cost of one pair of clusters varies, with a standard deviation of about 0.12 points.
	const pairs = 5
	var with, without float64
	for range pairs {
		with += hitRatio(0) / pairs
		without += hitRatio(-1) / pairs
	}
	t.Logf("the hit ratio is %.1f %% with copies, and %.1f %% without", with, without)
	if with < without-1 {
		t.Error("copies cost more than a point")
	}
}

func TestCopyingAHotKeyLeavesItsOwnerLittleToServe(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes := s.start(5)
		groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{Load: echo().load, HotTTL: time.Minute})
		key := ownedBy(nodes[0], "scores", 1)[0]
		get := func(times int) {
			var all sync.WaitGroup
			for _, g := range groups {
				all.Go(func() {
					for range times {
						wantGet(t, g, key, key)
					}
				})
			}
			all.Wait()
		}
		get(200) // then the key is hot
		served := groups[0].Stats().Served
		const times = 2000
		get(times)
		own := groups[0].Stats().Served - served + times
		t.Logf("the owner answered %d of %d Gets on 5 nodes", own, 5*times)
		if own > 5*times*30/100 {
			t.Errorf("the owner answered %d of %d Gets", own, 5*times)
		}
	})
}

// Owned keys are loaded one at a time. Concurrent stores each make room for a chunk, and share one.
// In so small a cache, that leaves enough free memory to be worth filling with copies.
func TestCopyIsRarelyKeptOfAScanInAFullCache(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes := s.start(2)
		g := nodetest.Group(t, nodes, "scores", node.GroupConfig{Load: echo().load, MaxBytes: 256 << 10})[0]
		own, others := ownedBy(nodes[0], "scores", 8000), ownedBy(nodes[1], "scores", 2000)
		mustEcho(t, g, own[len(others):])
		if g.Stats().Evictions == 0 {
			t.Fatal("the cache is not full")
		}
		const step = 250
		for i := 0; i < len(others); i += step {
			mustEcho(t, g, own[i:i+step])
			if found, err := g.GetMany(t.Context(), others[i:i+step]); err != nil || len(found) != step {
				t.Fatalf("found %d of %d: %v", len(found), step, err)
			}
		}
		stats := g.Stats()
		stored := int(stats.Evictions) + stats.Owned.Entries + stats.Hot.Entries
		if copies := stored - len(own); copies < 0 || copies > len(others)/100 {
			t.Errorf("a scan of %d keys of another member stored %d copies", len(others), copies)
		}
	})
}

func TestFetchLoadsAMissingKeyOnceForAllNodes(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		nodes := s.start(5)
		o := &origin{answer: nothing}
		groups := nodetest.Group(t, nodes, "scores", node.GroupConfig{Load: o.load, NegativeTTL: time.Hour})
		var all sync.WaitGroup
		for _, g := range groups {
			all.Go(func() {
				for range 200 {
					if _, err := g.Get(t.Context(), "Nobody"); !errors.Is(err, node.ErrNotFound) {
						t.Errorf("got %v, want ErrNotFound", err)
					}
				}
			})
		}
		all.Wait()
		if n := o.calls.Load(); n != 1 {
			t.Errorf("%d loads of a missing key", n)
		}
	})
}
