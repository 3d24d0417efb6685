package simulation_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/internal/testenv"
	"github.com/p2pcache/p2pcache/membership/simnet"
	"github.com/p2pcache/p2pcache/node"
)

// When a partition heals, the writer has the owner on its ring again before the owner has fetched
// the journal. In these histories, versions do not tell the writer that a reply is stale.
func TestWriterReadsItsWritesAsAPartitionHeals(t *testing.T) {
	const owner, writer = 0, 2
	histories := map[string]func(s *script, keys []string){
		"the owner's clock is ahead": func(s *script, keys []string) {
			s.must(s.group(owner, "loaded").Remove(s.t.Context(), keys...))
			s.want(owner, "loaded", keys, "1")
			s.state.Store(2)
			s.must(s.group(writer, "loaded").Remove(s.t.Context(), keys...))
		},
		"the tombstones have expired": func(s *script, keys []string) {
			s.state.Store(2)
			s.must(s.group(writer, "loaded").Remove(s.t.Context(), keys...))
			s.expireTombstones(writer, "loaded")
		},
	}
	for name, write := range testenv.Only(histories, "the tombstones have expired") {
		t.Run(name, func(t *testing.T) {
			play(t, 3, node.GroupConfig{}, func(s *script) {
				keys := s.ownedBy(owner)
				written, untouched := keys[:20], keys[20:]
				heal := s.isolate(writer)
				time.Sleep(long)
				write(s, written)

				s.delayHTTP(owner, writer, 20*time.Millisecond)
				heal()
				s.awaitOwner(writer, keys[0], owner)
				s.wantMany(writer, "loaded", written[:10], "2")
				s.want(writer, "loaded", written[10:], "2")
				s.want(writer, "loaded", untouched, "0")
				s.want(writer, "kept", untouched, "0")
			})
		})
	}
}

// The owner has joined the other side during the partition, so the writer has never replaced it.
func TestWriterReadsItsWritesFromAnOwnerThatItHasNeverMet(t *testing.T) {
	testenv.Long(t)
	const writer, owner = 2, 3
	play(t, 3, node.GroupConfig{}, func(s *script) {
		keys := append(s.ownedBy(0), s.ownedBy(1)...)
		heal := s.isolate(writer)
		time.Sleep(long)
		s.add(launch{name: "n3", ip: ipOf(owner), clockError: 3 * time.Minute}, node.GroupConfig{})
		time.Sleep(long)
		taken := s.ownedBy(owner)
		keys = slices.DeleteFunc(keys, func(key string) bool { return !slices.Contains(taken, key) })
		s.must(s.group(owner, "loaded").Remove(s.t.Context(), keys...))
		s.want(owner, "loaded", keys, "1")
		s.state.Store(2)
		s.must(s.group(writer, "loaded").Remove(s.t.Context(), keys...))

		s.delayHTTP(owner, writer, 20*time.Millisecond)
		heal()
		s.awaitOwner(writer, keys[0], owner)
		s.want(writer, "loaded", keys, "2")
	})
}

// The reader has seen a write of its side. The owner fetches the reader's journal, which lacks that
// write, before those of the writer and of the member that has ordered it.
func TestWritersSideDoesNotGoBackAsAPartitionHeals(t *testing.T) {
	testenv.Long(t)
	const owner, reader, third, writer = 0, 4, 5, 6
	play(t, 7, node.GroupConfig{}, func(s *script) {
		keys := s.ownedBy(owner)
		heal := s.isolate(reader, third, writer)
		time.Sleep(long)
		s.must(s.group(owner, "loaded").Remove(s.t.Context(), keys...))
		s.want(owner, "loaded", keys, "1")
		s.state.Store(2)
		s.must(s.group(writer, "loaded").Remove(s.t.Context(), keys...))
		s.want(reader, "loaded", keys, "2")

		s.delayHTTP(owner, third, 20*time.Millisecond)
		s.delayHTTP(owner, writer, 20*time.Millisecond)
		heal()
		s.awaitOwner(reader, keys[0], owner)
		s.wantEvery(3*time.Millisecond, reader, "loaded", keys, "2")
	})
}

// The owner catches up and then stalls, so the Get would be hedged. The replica is on a slow link,
// and still has the value. About half of the runs reach that state.
func TestGetIsNotHedgedToAReplicaThatMustCatchUp(t *testing.T) {
	testenv.Long(t)
	const owner, replica, writer = 0, 1, 2
	play(t, 3, node.GroupConfig{Replicas: 2}, func(s *script) {
		keys, ofReplica := s.replicatedOn(owner, replica, "kept"), s.ownedBy(replica)[0]
		heal := s.isolate(writer)
		time.Sleep(long)
		s.must(s.group(writer, "kept").Remove(s.t.Context(), keys...))
		s.expireTombstones(writer, "kept")

		s.delayHTTP(replica, writer, 300*time.Millisecond)
		s.delayHTTP(owner, replica, 5*time.Second)
		heal()
		s.awaitOwner(writer, keys[0], owner)
		s.awaitOwner(writer, ofReplica, replica)
		time.Sleep(20 * time.Millisecond)
		s.delayHTTP(owner, writer, 5*time.Second)
		s.wantEvery(time.Millisecond, writer, "kept", keys, "")
	})
}

// The deadline is too short for the owner to catch up. The Get may time out, but not report a miss.
func TestShortDeadlineCausesNoMissAsAPartitionHeals(t *testing.T) {
	const owner, reader = 0, 2
	play(t, 3, node.GroupConfig{}, func(s *script) {
		key := s.ownedBy(owner)[0]
		heal := s.isolate(reader)
		time.Sleep(long)
		s.delayHTTP(owner, reader, 30*time.Millisecond)
		heal()
		s.awaitOwner(reader, key, owner)

		ctx, cancel := context.WithTimeout(s.t.Context(), 50*time.Millisecond)
		defer cancel()
		v, err := s.group(reader, "kept").Get(ctx, key)
		if v.String() != "0" && !errors.Is(err, context.DeadlineExceeded) {
			s.t.Errorf("Get = %q, %v; want 0 or a timeout", v, err)
		}
	})
}

// The owner answers each request, but needs over a term to catch up.
func TestSlowCatchUpCausesNoFalseMiss(t *testing.T) {
	const owner, reader = 0, 2
	play(t, 3, node.GroupConfig{}, func(s *script) {
		keys := s.ownedBy(owner)[:30]
		heal := s.isolate(reader)
		time.Sleep(long)
		s.delayHTTP(owner, reader, 400*time.Millisecond)
		heal()
		s.awaitOwner(reader, keys[0], owner)
		s.wantEvery(100*time.Millisecond, reader, "kept", keys, "0")
	})
}

// The owner returns from a pause on a slow link. The replica has been with the reader all along.
func TestGetIsHedgedWhileTheOwnerCatchesUp(t *testing.T) {
	const owner, replica, reader = 0, 1, 2
	play(t, 3, node.GroupConfig{Replicas: 2}, func(s *script) {
		key := s.replicatedOn(owner, replica, "kept")[0]
		s.pause(s.members[owner], pause{lasts: long, deaf: true})
		time.Sleep(long - time.Millisecond)
		s.delayHTTP(owner, reader, 700*time.Millisecond)
		s.awaitOwner(reader, key, owner)

		began := time.Now()
		s.want(reader, "kept", []string{key}, "0")
		if took := time.Since(began); took > 100*time.Millisecond {
			s.t.Errorf("Get took %v; want the replica's value within 100ms", took)
		}
	})
}

// The origin hangs, so the owner serves its stale value shortly before the timeout of the request.
// That timeout must exclude the time for which the reader has waited for the owner to catch up.
func TestStaleValueArrivesInTimeAsAPartitionHeals(t *testing.T) {
	const owner, reader, originIsDown = 0, 2, 2
	play(t, 3, node.GroupConfig{}, func(s *script) {
		load := func(ctx context.Context, _ string) (node.Value, error) {
			if s.state.Load() == originIsDown {
				<-ctx.Done()
			}
			return node.Value{Data: []byte("0")}, ctx.Err()
		}
		for _, m := range s.members {
			_, err := m.NewGroup("stale", node.GroupConfig{TTL: long / 2, StaleIfError: time.Hour, Load: load})
			s.must(err)
		}
		time.Sleep(long)
		key := slices.DeleteFunc(s.ownedBy(owner), func(key string) bool {
			return s.members[owner].Owners("stale", key, 1)[0].Name != s.members[owner].name
		})[0]
		s.want(owner, "stale", []string{key}, "0")
		heal := s.isolate(reader)
		time.Sleep(long)
		s.state.Store(originIsDown)
		s.delayHTTP(owner, reader, 70*time.Millisecond)
		heal()
		s.awaitOwner(reader, key, owner)

		ctx, cancel := context.WithTimeout(s.t.Context(), time.Second)
		defer cancel()
		if v, err := s.group(reader, "stale").Get(ctx, key); v.String() != "0" {
			s.t.Errorf("Get = %q, %v; want the stale value", v, err)
		}
	})
}

// The writer has joined during the partition, so its journal lacks the first writes of its side. It
// must still pass that journal on.
func TestAMemberPassesOnAnIncompleteJournal(t *testing.T) {
	const absent, first, writer, successor = 0, 1, 2, 3
	play(t, 2, node.GroupConfig{}, func(s *script) {
		keys := s.ownedBy(absent)
		heal := s.isolate(absent)
		time.Sleep(long)
		s.add(launch{name: "n2", ip: ipOf(writer)}, node.GroupConfig{})
		time.Sleep(10 * time.Second)
		s.kill(s.members[first])
		time.Sleep(10 * time.Second)
		s.must(s.group(writer, "kept").Remove(s.t.Context(), keys...))
		time.Sleep(10 * time.Second)
		s.add(launch{name: "n3", ip: ipOf(successor)}, node.GroupConfig{})
		time.Sleep(10 * time.Second)
		s.leave(s.members[writer])

		heal()
		s.join(s.members[successor])
		time.Sleep(long)
		s.want(absent, "kept", keys, "")
	})
}

// The writer has joined between the absences of two members, so its journal is complete only for
// the later one. Its successor must still vouch to that member.
func TestSuccessorVouchesToTheLaterOfTwoAbsentMembers(t *testing.T) {
	testenv.Long(t)
	const earlier, later, writer, successor = 0, 1, 2, 3
	play(t, 2, node.GroupConfig{}, func(s *script) {
		s.isolate(earlier)
		time.Sleep(long)
		s.add(launch{name: "n2", ip: ipOf(writer)}, node.GroupConfig{})
		time.Sleep(long)
		keys := s.ownedBy(later)
		removed, untouched := keys[:10], keys[10:]
		for _, key := range keys {
			s.must(s.group(later, "kept").Set(s.t.Context(), key, node.Value{Data: []byte("0")}))
		}
		time.Sleep(long)

		s.pause(s.members[later], pause{lasts: 2 * long, deaf: true})
		woke := time.After(2*long + time.Millisecond)
		time.Sleep(long)
		s.must(s.group(writer, "kept").Remove(s.t.Context(), removed...))
		s.add(launch{name: "n3", ip: ipOf(successor)}, node.GroupConfig{})
		time.Sleep(10 * time.Second)
		s.leave(s.members[writer])

		<-woke
		time.Sleep(long)
		s.want(later, "kept", removed, "")
		s.want(later, "kept", untouched, "0")
	})
}

// expireTombstones makes a member forget the versions of its removals.
func (s *script) expireTombstones(member int, group string) {
	time.Sleep(2 * time.Minute)
	for i := range 1000 {
		s.must(s.group(member, group).Remove(s.t.Context(), fmt.Sprint("other/", i)))
	}
}

// replicatedOn returns the keys of an owner whose next holder in a group is the given member.
func (s *script) replicatedOn(owner, next int, group string) []string {
	return slices.DeleteFunc(s.ownedBy(owner), func(key string) bool {
		return s.members[owner].Owners(group, key, 2)[1].Name != s.members[next].name
	})
}

// delayHTTP delays the requests and the replies that one member sends to another.
func (s *script) delayHTTP(from, to int, delay time.Duration) {
	s.begin(&trouble{what: "slow HTTP", link: func(p simnet.Path) simnet.Link {
		if p.From == ipOf(from) && p.To == ipOf(to) && p.Port == httpPort {
			return simnet.Link{Delay: delay}
		}
		return simnet.Link{}
	}})
}

// awaitOwner waits until a key has the given owner on a member's ring.
func (s *script) awaitOwner(member int, key string, owner int) {
	s.t.Helper()
	deadline := time.Now().Add(time.Minute)
	for s.members[member].Owners("loaded", key, 1)[0].Name != s.members[owner].name {
		if time.Now().After(deadline) {
			s.t.Fatalf("n%d does not own %q on the ring of n%d", owner, key, member)
		}
		time.Sleep(time.Millisecond)
	}
}

// wantMany is like want, but calls GetMany.
func (s *script) wantMany(member int, group string, keys []string, want string) {
	s.t.Helper()
	values, err := s.group(member, group).GetMany(s.t.Context(), keys)
	s.must(err)
	if i := slices.IndexFunc(keys, func(key string) bool { return values[key].String() != want }); i >= 0 {
		s.t.Fatalf("GetMany(%s) at n%d has %q for %q; want %q", group, member, values[keys[i]], keys[i], want)
	}
}

// wantEvery is like want, but starts a Get at each interval, without waiting for the earlier ones.
func (s *script) wantEvery(interval time.Duration, member int, group string, keys []string, want string) {
	var gets sync.WaitGroup
	defer gets.Wait()
	for _, key := range keys {
		gets.Go(func() {
			if v, err := s.group(member, group).Get(s.t.Context(), key); v.String() != want {
				s.t.Errorf("Get(%s %q) at n%d = %q, %v; want %q", group, key, member, v, err, want)
			}
		})
		time.Sleep(interval)
	}
}
