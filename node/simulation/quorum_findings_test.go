package simulation_test

import (
	"context"
	"fmt"
	"net/netip"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/p2pcache/p2pcache/internal/testenv"
	"github.com/p2pcache/p2pcache/membership/simnet"
	"github.com/p2pcache/p2pcache/node"
)

// These histories test rules of a quorum that random ones hardly reach.

// quorate is a cluster with a quorum, whose members have one group.
type quorate struct {
	*simulation
	cfg node.GroupConfig
}

func withQuorum(t *testing.T, size int, run func(*quorate)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		q := &quorate{simulation: newSimulation(t, 1)}
		q.useDefaults()
		q.useQuorum(size)
		defer q.stopAll()
		run(q)
	})
}

// add starts a member on a new host. change may change how.
func (q *quorate) add(change ...func(*launch)) *member {
	how := q.newHost()
	for _, f := range change {
		f(&how)
	}
	m := q.start(how)
	if _, err := m.NewGroup("g", q.cfg); err != nil {
		q.t.Fatal(err)
	}
	return m
}

// growTo adds members, and waits until none counts as just joined.
func (q *quorate) growTo(size int) []*member {
	for len(q.running()) < size {
		q.add()
	}
	time.Sleep(long)
	return q.running()
}

func groupOf(m *member) *node.Group {
	g, _ := m.Group("g")
	return g
}

// keyOf returns a key that some members own in their order.
func keyOf(members ...*member) string {
	for i := 0; ; i++ {
		key := fmt.Sprint("key/", i)
		owners := members[0].Owners("g", key, len(members))
		if slices.EqualFunc(owners, members, func(o node.Member, m *member) bool { return o.Name == m.name }) {
			return key
		}
	}
}

func (q *quorate) set(at *member, key, value string) {
	q.t.Helper()
	ctx, cancel := context.WithTimeout(q.t.Context(), patience)
	defer cancel()
	if err := groupOf(at).Set(ctx, key, node.Value{Data: []byte(value)}); err != nil {
		q.t.Fatal(err)
	}
}

// wantNoOldValue has all members get a key for some time. They may fail, or find nothing.
func (q *quorate) wantNoOldValue(key string) {
	q.t.Helper()
	for end := q.now() + settling; q.now() < end; time.Sleep(200 * time.Millisecond) {
		for _, m := range q.running() {
			ctx, cancel := context.WithTimeout(q.t.Context(), time.Second)
			v, _ := groupOf(m).Get(ctx, key)
			cancel()
			if v.String() == oldValue {
				q.t.Fatalf("%s returns the old value at %v", m.name, q.now())
			}
		}
	}
}

func (q *quorate) wantNewValue(at *member, key string) {
	q.t.Helper()
	if v, err := groupOf(at).Get(q.t.Context(), key); err != nil || v.String() != newValue {
		q.t.Errorf("Get = %q, %v; want %q", v, err, newValue)
	}
}

func (q *quorate) cut(isCut func(simnet.Path) bool) (heal func()) {
	return q.begin(cutWhere(&trouble{what: "a cut"}, isCut))
}

func (q *quorate) cutOff(members ...*member) (heal func()) {
	hosts := hostsOf(members)
	return q.cut(func(p simnet.Path) bool { return crosses(p, hosts) })
}

// The checks of reachability keep the versions of all members close.
func TestMajorityWriteBeatsEarlierFastClockWrite(t *testing.T) {
	withQuorum(t, 2, func(q *quorate) {
		fast := q.add(func(how *launch) { how.clockError = 10 * time.Minute })
		members := q.growTo(3)
		key := keyOf(fast)
		q.set(fast, key, oldValue)
		heal := q.cutOff(fast)
		time.Sleep(notice)
		q.set(members[1], key, newValue)
		heal()
		q.wantNoOldValue(key)
	})
}

// The two members lack only one journal of a member that they know. But that one has formed a
// quorum with two others.
func TestMembersWithoutAQuorumDoNotVouchForEachOther(t *testing.T) {
	withQuorum(t, 3, func(q *quorate) {
		members := q.growTo(3)
		a, b, writer := members[0], members[1], members[2]
		keys := []string{keyOf(a), keyOf(b)}
		for _, key := range keys {
			q.set(writer, key, oldValue)
		}
		healA, healB := q.cutOff(a), q.cutOff(b)
		time.Sleep(notice)
		majority := []*member{writer, q.add(), q.add()}
		time.Sleep(2 * notice)
		for _, key := range keys {
			q.set(writer, key, newValue)
		}
		for _, m := range majority {
			q.kill(m)
		}
		healA()
		q.add()
		healB()
		for _, key := range keys {
			q.wantNoOldValue(key)
		}
	})
}

// The holder has excluded the writer, and its other peer shuts down gracefully. The writer then
// forms a quorum with a new member, and both crash.
func TestExcludedMemberMayWriteOnceTheOthersHaveLeft(t *testing.T) {
	testenv.Long(t)
	for name, lapsesAgain := range map[string]bool{"one lapse": false, "a second lapse in the round": true} {
		t.Run(name, func(t *testing.T) {
			withQuorum(t, 2, func(q *quorate) {
				members := q.growTo(3)
				holder, leaver, writer := members[0], members[1], members[2]
				key := keyOf(holder)
				q.set(holder, key, oldValue)
				healWriter := q.cutOff(writer)
				time.Sleep(notice)
				q.leave(leaver)
				healHolder := q.cutOff(holder)
				healWriter()
				time.Sleep(notice)
				joined := q.add()
				time.Sleep(2 * notice)
				q.set(writer, key, newValue)
				q.kill(writer)
				q.kill(joined)
				healHolder()
				last := q.add()
				if lapsesAgain {
					time.Sleep(300 * time.Millisecond)
					healLast := q.cutOff(last)
					time.Sleep(notice)
					healLast()
				}
				q.wantNoOldValue(key)
			})
		})
	}
}

// The holder is cut off from the member that shuts down, so only an answer tells it of that.
func TestExcludedMembersMayWriteAfterAnUnseenShutdown(t *testing.T) {
	testenv.Long(t)
	withQuorum(t, 3, func(q *quorate) {
		members := q.growTo(5)
		holder, other, leaver, writers := members[0], members[1], members[2], members[3:]
		key := keyOf(holder)
		q.set(holder, key, oldValue)
		healWriters := q.cutOff(writers...)
		time.Sleep(2 * notice)
		healHolder := q.cutOff(holder)
		time.Sleep(notice)
		q.leave(leaver)
		healOther := q.cutOff(other)
		healWriters()
		time.Sleep(notice)
		joined := q.add()
		time.Sleep(2 * notice)
		q.set(joined, key, newValue)
		for _, m := range []*member{writers[0], writers[1], joined} {
			q.kill(m)
		}
		healHolder()
		healOther()
		time.Sleep(2 * notice)
		q.add()
		q.wantNoOldValue(key)
	})
}

// The others have kept a quorum throughout, so the lost member cannot have been in another one.
func TestDeployDuringAnExclusionNeedsNoJournalOfALostMember(t *testing.T) {
	testenv.Long(t)
	withQuorum(t, 3, func(q *quorate) {
		members := q.growTo(5)
		holder, lost := members[0], members[4]
		key := keyOf(holder)
		q.set(holder, key, newValue)
		q.cutOff(lost)
		q.kill(lost)
		time.Sleep(long)
		heal := q.cutOff(holder)
		time.Sleep(notice)
		for _, m := range members[2:4] {
			q.add()
			time.Sleep(notice)
			q.leave(m)
		}
		heal()
		time.Sleep(long)
		q.wantNewValue(holder, key)
	})
}

// The next process of the crashed member hears of that one's lease, but never gets its address. So
// unlike the others, it cannot see that the process is gone.
func TestQuicklyRestartedMemberNeedsNoJournalOfItsEarlierProcess(t *testing.T) {
	testenv.Long(t)
	withQuorum(t, 2, func(q *quorate) {
		members := q.growTo(3)
		crashed := members[0]
		q.kill(crashed)
		holder := q.add(func(how *launch) { *how = launch{name: crashed.name, ip: crashed.process.ip} })
		time.Sleep(long)
		key := keyOf(holder)
		q.set(holder, key, newValue)
		q.leave(members[1])
		q.leave(members[2])
		time.Sleep(notice)
		q.growTo(2)
		q.wantNewValue(holder, key)
	})
}

// The holder has heard of the writer only through its lease, until the last peer leaves.
func TestMemberThatWasCutOffDuringAJoinMayWriteOnceTheOthersHaveLeft(t *testing.T) {
	testenv.Long(t)
	withQuorum(t, 2, func(q *quorate) {
		members := q.growTo(3)
		leavers, writer := members[:2], members[2]
		healWriter := q.cutOff(writer)
		q.leave(leavers[0])
		holder := q.add()
		time.Sleep(long)
		key := keyOf(holder)
		q.set(holder, key, oldValue)
		q.leave(leavers[1])
		healHolder := q.cutOff(holder)
		healWriter()
		joined := q.add()
		time.Sleep(2 * notice)
		q.set(writer, key, newValue)
		q.kill(writer)
		q.kill(joined)
		healHolder()
		q.add()
		q.wantNoOldValue(key)
	})
}

// The member that gets all entries has started after the operator's command.
func TestForgottenMemberCostsNoEntryInARollingRestart(t *testing.T) {
	testenv.Long(t)
	withQuorum(t, 2, func(q *quorate) {
		members := q.growTo(3)
		first, second, lost := members[0], members[1], members[2]
		key := keyOf(first)
		q.set(first, key, newValue)
		q.cutOff(lost)
		q.kill(lost)
		time.Sleep(long)
		for _, m := range q.running() {
			m.ForgetLost(lost.name)
		}
		for _, m := range []*member{second, first} {
			q.leave(m)
			time.Sleep(notice)
			q.growTo(2)
		}
		q.wantNewValue(q.running()[0], key)
	})
}

func TestRaisingTheQuorumBesideALostMemberCostsNoEntry(t *testing.T) {
	testenv.Long(t)
	withQuorum(t, 2, func(q *quorate) {
		members := q.growTo(3)
		holder, other, lost := members[0], members[1], members[2]
		key := keyOf(holder)
		q.set(holder, key, newValue)
		q.cutOff(lost)
		q.kill(lost)
		time.Sleep(long)
		q.setMinMembers(holder, 3)
		q.setMinMembers(other, 3)
		time.Sleep(notice)
		q.growTo(3)
		q.wantNewValue(holder, key)
	})
}

// No second journal has the writes of the keys of a member that is off the ring.
// The owner replaces the value, and then crashes.
func TestUnreachedMemberResurrectsNoReplacedValue(t *testing.T) {
	testenv.Long(t)
	for name, lasts := range map[string]time.Duration{"it hands off": 3 * time.Second, "it returns": long} {
		t.Run(name, func(t *testing.T) {
			withQuorum(t, 3, func(q *quorate) {
				members := q.growTo(5)
				m, next := members[0], members[1]
				key, hosts := keyOf(m, next), []netip.Addr{m.process.ip}
				q.set(m, key, oldValue)
				heal := q.cut(func(p simnet.Path) bool { return p.Port == httpPort && crosses(p, hosts) })
				for end := q.now() + long; next.Owners("g", key, 1)[0].Name != next.name && q.now() < end; {
					time.Sleep(ringsEvery)
				}
				q.set(next, key, newValue)
				q.kill(next)
				time.Sleep(lasts)
				heal()
				q.wantNoOldValue(key)
			})
		})
	}
}

// Two members are silent, so the owner doubts its entries. It has begun the load before its
// exclusion.
func TestAGetDoesNotJoinALoadFromBeforeAnExclusion(t *testing.T) {
	testenv.Long(t)
	withQuorum(t, 3, func(q *quorate) {
		var isLoading atomic.Bool
		q.cfg.LoadTimeout = time.Minute
		q.cfg.Load = func(ctx context.Context, _ string) (node.Value, error) {
			if isLoading.Swap(true) {
				return node.Value{Data: []byte(newValue)}, nil
			}
			sleep(ctx, 25*time.Second)
			return node.Value{Data: []byte(oldValue)}, nil
		}
		members := q.growTo(5)
		owner, key := members[0], keyOf(members[:3]...)
		q.closing.Go(func() { _, _ = groupOf(owner).Get(q.t.Context(), key) })
		heal := q.cutOff(owner)
		time.Sleep(notice)
		q.set(members[1], key, newValue)
		q.cutOff(members[1:3]...)
		heal()
		time.Sleep(3 * notice)
		if v, err := groupOf(owner).Get(q.t.Context(), key); v.String() != newValue {
			t.Errorf("got %q, %v; want the new value", v, err)
		}
	})
}

// The newcomer has only a load under way, so it does not need the journal of the lost member.
func TestMemberUsedBeforeJoinDoubtsNothing(t *testing.T) {
	testenv.Long(t)
	withQuorum(t, 3, func(q *quorate) {
		q.cfg.LoadTimeout = time.Minute
		q.cfg.Load = func(ctx context.Context, _ string) (node.Value, error) {
			sleep(ctx, 30*time.Second)
			return node.Value{}, nil
		}
		lost := q.growTo(4)[3]
		hosts := []netip.Addr{ipOf(0)}
		heal := q.cut(func(p simnet.Path) bool { return crosses(p, hosts) })
		newcomer := q.add(func(how *launch) { how.ip = hosts[0] })
		q.closing.Go(func() { _, _ = groupOf(newcomer).Get(q.t.Context(), "key") })
		q.cutOff(lost)
		q.kill(lost)
		time.Sleep(notice)
		heal()
		time.Sleep(settling)
		if why := incomplete(newcomer.Stats()); why != "" {
			t.Errorf("the newcomer %s", why)
		}
	})
}

// With its new lease, the holder must exclude the crashed member again. A member that has just
// started does not consent to that, and both stop before it would.
func TestMemberSavesEntriesRightAfterRegainingQuorum(t *testing.T) {
	testenv.Long(t)
	withQuorum(t, 2, func(q *quorate) {
		q.snapshots = t.TempDir()
		members := q.growTo(3)
		holder, other, crashed := members[0], members[1], members[2]
		restart := func(m *member) *member {
			return q.add(func(how *launch) { *how = launch{name: m.name, ip: m.process.ip} })
		}
		key := keyOf(holder)
		q.set(holder, key, newValue)
		q.kill(crashed)
		time.Sleep(long)
		q.leave(other)
		time.Sleep(notice)
		restart(other)
		time.Sleep(300 * time.Millisecond)
		q.leaveTogether()

		restart(other)
		holder = restart(holder)
		time.Sleep(notice)
		q.wantNewValue(holder, key)
	})
}

// Only the absent member takes itself for a replica, as while the setting is being raised.
func TestAbsentMemberLearnsWritesOfCrashedOwner(t *testing.T) {
	testenv.Long(t)
	for _, away := range []time.Duration{notice, long} {
		withQuorum(t, 2, func(q *quorate) {
			owner := q.add()
			q.add()
			q.cfg.Replicas = 2
			replica := q.growTo(3)[2]
			key := keyOf(owner, replica)
			q.set(owner, key, oldValue)
			heal := q.cutOff(replica)
			time.Sleep(away)
			q.set(owner, key, newValue)
			q.kill(owner)
			time.Sleep(notice)
			heal()
			q.wantNoOldValue(key)
		})
	}
}

// leaveInHaste has a member leave within less time than any request takes. Before that, borrower
// gets a near-cache copy of a key, and then meanwhile begins to run.
func (q *quorate) leaveInHaste(leaver, borrower *member, key string, meanwhile func()) {
	q.t.Helper()
	for range 10 {
		if _, err := groupOf(borrower).Get(q.t.Context(), key); err != nil {
			q.t.Fatal(err)
		}
	}
	defer q.begin(&trouble{what: "slow requests", link: func(p simnet.Path) simnet.Link {
		if p.Port == httpPort {
			return simnet.Link{Delay: 100 * time.Millisecond}
		}
		return simnet.Link{}
	}})()
	q.closing.Go(meanwhile)
	time.Sleep(time.Millisecond)

	ctx, cancel := context.WithTimeout(q.t.Context(), 50*time.Millisecond)
	defer cancel()
	q.end(leaver)
	if err := leaver.Leave(ctx); err == nil {
		q.t.Fatal("Leave has had enough time")
	}
	q.stop(leaver)
}

// The time is too short to return the lease of a copy. Unless the member still announces the end of
// its shutdown, the survivor takes it for a crash.
func TestAShutdownThatTimesOutCostsTheSurvivorNoEntry(t *testing.T) {
	withQuorum(t, 2, func(q *quorate) {
		members := q.growTo(2)
		survivor, leaver := members[0], members[1]
		key := keyOf(survivor)
		q.set(survivor, key, newValue)
		q.leaveInHaste(leaver, leaver, key, func() {})
		time.Sleep(notice)
		q.growTo(2)
		q.wantNewValue(survivor, key)
		if q.mayHaveDroppedAll(0, q.now()) {
			q.t.Error("the model would have excused a loss")
		}
	})
}

func TestShutdownTimeoutDuringWriteWarnsOfCrash(t *testing.T) {
	withQuorum(t, 2, func(q *quorate) {
		members := q.growTo(2)
		survivor, leaver := members[0], members[1]
		key := keyOf(leaver)
		q.set(leaver, key, oldValue)
		q.leaveInHaste(leaver, survivor, key, func() {
			_ = groupOf(leaver).Remove(q.t.Context(), key) // it waits for the revocation of the copy
		})
		if !q.mayHaveDroppedAll(0, q.now()) {
			q.t.Error("the member has not warned")
		}
	})
}

// With their new lease, the survivors must exclude the crashed members again. The member that has
// just started does not consent to that yet, and is cut off before it would.
func TestSecondLeaseLapseNeedsNoJournalOfOldCrash(t *testing.T) {
	testenv.Long(t)
	withQuorum(t, 3, func(q *quorate) {
		members := q.growTo(5)
		holder, absent := members[0], members[2]
		key := keyOf(holder)
		q.set(holder, key, newValue)
		for _, crashed := range members[3:] {
			q.kill(crashed)
			time.Sleep(long)
		}
		healAbsent := q.cutOff(absent)
		time.Sleep(notice)
		joined := q.add()
		time.Sleep(300 * time.Millisecond)
		healJoined := q.cutOff(joined)
		time.Sleep(notice)
		healAbsent()
		time.Sleep(notice) // so that the next lease is a new one
		healJoined()
		time.Sleep(long)
		q.wantNewValue(holder, key)
	})
}

// The member loses only its lease. It stays on all rings, so no handoff brings its entries back.
func TestReplicasRefillMemberThatDropsItsEntries(t *testing.T) {
	testenv.Long(t)
	withQuorum(t, 2, func(q *quorate) {
		q.cfg.Replicas = 3
		members := q.growTo(2)
		dropper := members[0]
		keys := make([]string, 20)
		for i := range keys {
			keys[i] = fmt.Sprint("key/", i)
			q.set(dropper, keys[i], "kept")
		}
		joiner := q.add()
		time.Sleep(time.Second)
		q.kill(joiner)
		q.setMinMembers(dropper, 3)
		time.Sleep(2 * notice)
		q.add()
		time.Sleep(3 * long) // a miss no longer asks the replicas
		if !q.timeline.has("dropping values that may be stale") {
			q.t.Fatal("the member has dropped nothing")
		}
		for _, key := range keys {
			if v, err := groupOf(dropper).Get(q.t.Context(), key); v.String() != "kept" {
				q.t.Errorf("Get(%q) = %q, %v", key, v, err)
			}
		}
	})
}
