package simulation_test

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/p2pcache/p2pcache/internal/testenv"
	"github.com/p2pcache/p2pcache/membership/simnet"
	"github.com/p2pcache/p2pcache/node"
)

// These histories are the shortest forms of what random ones have found.

// keyOf returns a key of a group whose first owners are the named members, in that order.
func (s *script) keyOf(group string, owners ...string) string {
	s.t.Helper()
	for _, key := range s.keys {
		if slices.EqualFunc(s.members[0].Owners(group, key, len(owners)), owners, func(m node.Member, name string) bool { return m.Name == name }) {
			return key
		}
	}
	s.t.Fatalf("no key has the owners %v", owners)
	return ""
}

// Three writes wait for a revocation while their owner begins to leave. The next owner is told of
// the Touch, and serves its value. The Set is large, and reaches it later. The Put is refused
// because of the Set.
func TestNoGetIsOlderThanARefusalOfAnOwnerThatLeaves(t *testing.T) {
	play(t, 3, node.GroupConfig{}, func(s *script) {
		ctx, key, g := s.t.Context(), s.keyOf("kept", "n0", "n1"), s.group(0, "kept")
		read, err := s.group(2, "kept").GetItem(ctx, key)
		s.must(err)
		s.begin(&trouble{what: "slow requests from n0", link: func(p simnet.Path) simnet.Link {
			if p.From == ipOf(0) && p.Port == httpPort {
				return simnet.Link{Delay: 100 * time.Millisecond}
			}
			return simnet.Link{}
		}})
		var all sync.WaitGroup
		defer all.Wait()
		for _, do := range []func(){
			func() { _, _ = g.Update(ctx, key, node.Update{Op: node.Touch, TTL: time.Hour}) },
			func() { _ = g.Set(ctx, key, node.Value{Data: make([]byte, 500<<10)}) },
		} {
			all.Go(do)
			time.Sleep(time.Millisecond)
		}
		all.Go(func() { time.Sleep(time.Millisecond); s.leave(s.members[0]) })
		if _, err := g.Update(ctx, key, node.Update{Op: node.Put, Data: []byte("1"), CAS: read.CAS}); !errors.Is(err, node.ErrConflict) {
			s.t.Fatalf("Put = %v, want %v", err, node.ErrConflict)
		}
		time.Sleep(110 * time.Millisecond)
		if v, err := s.group(1, "kept").Get(ctx, key); err != nil || v.String() == "0" {
			s.t.Errorf("Get = %.8q, %v; want the value of the Set", v, err)
		}
	})
}

// Nobody can reach n1, so the new process of n0 does not know that it misses writes. What n1 has
// loaded has a higher version than the write, because its clock is ahead.
func TestUnreachedMemberHandsOffNothingStale(t *testing.T) {
	play(t, 1, node.GroupConfig{}, func(s *script) {
		refusing := netip.AddrPortFrom(refusesHost, httpPort).String()
		s.add(launch{name: "n1", ip: ipOf(1), clockError: 3 * time.Minute, advertise: refusing, wrong: "unreached"}, node.GroupConfig{})
		time.Sleep(10 * time.Second)
		s.leave(s.members[0])
		time.Sleep(10 * time.Second)
		s.want(1, "loaded", s.keys[:10], "1")
		s.add(launch{name: "n0", ip: ipOf(0)}, node.GroupConfig{})
		s.state.Store(2)
		s.must(s.group(2, "loaded").Remove(s.t.Context(), s.keys[:10]...))
		s.join(s.members[1])
		time.Sleep(10 * time.Second)
		s.want(2, "loaded", s.keys[:10], "2")
	})
}

// Each member finds the other one silent just before the network heals, so its next requests fail
// at once. n1 has loaded a key in place of n0, and n0 is back from a pause. If n0 left n1 out
// before it could send one more question, it would not learn that n1 needs its writes.
func TestUnresponsiveMemberIsRetriedBeforeExclusion(t *testing.T) {
	play(t, 2, node.GroupConfig{}, func(s *script) {
		key := s.ownedBy(0)[:1]
		s.must(s.group(0, "loaded").Remove(s.t.Context(), s.ownedBy(1)[0])) // n0 has a copy
		heal := s.begin(&trouble{what: "no HTTP", link: func(p simnet.Path) simnet.Link { return simnet.Link{Cut: p.Port == httpPort} }})
		var gets sync.WaitGroup
		gets.Go(func() { _, _ = s.group(0, "loaded").Get(s.t.Context(), s.ownedBy(1)[0]) })
		gets.Go(func() { _, _ = s.group(1, "loaded").Get(s.t.Context(), key[0]) })
		time.Sleep(1200 * time.Millisecond)
		s.members[0].process.jump(time.Second)
		gets.Wait()
		heal()
		s.state.Store(2)
		s.invalidate(0, key...)
		s.want(1, "loaded", key, "2")
	})
}

// invalidate returns once an invalidation has taken effect. For a second after a fault, a member
// may still count another one as silent. The call then fails, and the node retries it.
func (s *script) invalidate(member int, keys ...string) {
	s.t.Helper()
	g := s.group(member, "loaded")
	err := g.Remove(s.t.Context(), keys...)
	if _, isUnreachable := errors.AsType[*node.UnreachableError](err); !isUnreachable {
		s.must(err)
	}
	for began := time.Now(); g.Stats().PendingRemovals > 0; time.Sleep(10 * time.Millisecond) {
		if time.Since(began) > 5*time.Second {
			s.t.Fatalf("the invalidation is still pending after: %v", err)
		}
	}
}

// Two members go off the ring together. Each may have ordered writes that only it has logged, so
// each hides what it holds until the other one is back.
func TestMembersOffRingWaitForEachOthersLogs(t *testing.T) {
	testenv.Long(t)
	play(t, 5, node.GroupConfig{}, func(s *script) {
		written, kept, off := s.ownedBy(0)[:1], s.ownedBy(2), []netip.Addr{ipOf(0), ipOf(1)}
		for round := range 5 { // the order of the messages differs
			heal := s.begin(&trouble{what: "no HTTP", link: func(p simnet.Path) simnet.Link {
				return simnet.Link{Cut: p.Port == httpPort && slices.Contains(off, p.From) != slices.Contains(off, p.To)}
			}})
			for i := 0; !s.members[0].Self().Unreached || !s.members[1].Self().Unreached; i++ {
				_, _ = s.group(i%2, "kept").Get(s.t.Context(), kept[0]) // only a request finds the fault
				time.Sleep(time.Second)
			}
			value := fmt.Sprint("round ", round)
			s.must(s.group(2, "kept").Set(s.t.Context(), written[0], node.Value{Data: []byte(value)}))
			time.Sleep(5 * time.Second)
			heal()
			time.Sleep(2 * time.Minute)
			s.want(0, "kept", written, value)
			s.want(0, "kept", kept, "0")
		}
		if s.timeline.has("cannot sync missed writes from another member") {
			s.t.Error("a member has dropped its values")
		}
	})
}

// has reports whether any line contains a text.
func (l *timeline) has(text string) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.ContainsFunc(l.lines, func(line string) bool { return strings.Contains(line, text) })
}

// jump sets the clock of a process forward, so that its node believes that it was paused.
func (p *process) jump(by time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.stood -= by
}

// n1 makes the group late, and takes the place of n2 as a replica. The owner hears of that first.
func TestReplicaDisplacedByLateGroupMissesNoWrite(t *testing.T) {
	testenv.Long(t)
	play(t, 3, node.GroupConfig{Replicas: 2}, func(s *script) {
		key := []string{s.keyOf("kept", "n0", "n1", "n2")}
		s.must(s.group(1, "kept").Close())
		s.must(s.group(0, "kept").Set(s.t.Context(), key[0], node.Value{Data: []byte("1")}))
		s.want(2, "kept", s.ownedBy(1), "0") // so it learns that n1 lacks the group
		time.Sleep(time.Minute)
		s.must(s.group(0, "kept").Set(s.t.Context(), key[0], node.Value{Data: []byte("1")}))
		s.want(2, "kept", key, "1")
		s.begin(&trouble{what: "slow requests from n1 to n2", link: func(p simnet.Path) simnet.Link {
			if p.From == ipOf(1) && p.To == ipOf(2) && p.Port == httpPort {
				return simnet.Link{Delay: 200 * time.Millisecond}
			}
			return simnet.Link{}
		}})
		_, err := s.members[1].NewGroup("kept", node.GroupConfig{Replicas: 2})
		s.must(err)
		time.Sleep(20 * time.Millisecond)
		s.must(s.group(0, "kept").Set(s.t.Context(), key[0], node.Value{Data: []byte("2")}))
		s.want(2, "kept", key, "2")
	})
}

// n0 reads its clock during a pause, and so sees many short ones. n1 takes over meanwhile, and dies
// with its log.
func TestShortPausesInARowCountAsAnAbsence(t *testing.T) {
	play(t, 2, node.GroupConfig{}, func(s *script) {
		key, other := s.ownedBy(0)[:1], s.ownedBy(1)[0]
		const short, pauses = time.Second, 8
		s.pause(s.members[0], pause{lasts: pauses*short + short/2})
		var all sync.WaitGroup
		for i := range time.Duration(pauses) {
			all.Go(func() {
				time.Sleep((i + 1) * short)
				ctx, cancel := context.WithTimeout(s.t.Context(), time.Millisecond)
				defer cancel()
				_, _ = s.group(0, "kept").Get(ctx, other) // a miss reads the clock
			})
		}
		time.Sleep(5 * short)
		s.must(s.group(1, "loaded").Remove(s.t.Context(), key...))
		s.kill(s.members[1])
		all.Wait()
		time.Sleep(5 * time.Second)
		s.want(0, "loaded", key, "1")
	})
}

// judged runs a history with the groups of a seed. The model judges its answers.
func judged(t *testing.T, seed uint64, size int, run func(*simulation, []*member)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		s := newSimulation(t, seed)
		for i := range size {
			s.start(launch{name: fmt.Sprint("n", i), ip: ipOf(i)})
		}
		s.agree(30 * time.Second)
		time.Sleep(time.Minute) // the start explains nothing any more
		run(s, s.running())
		s.calm()
		for _, m := range s.running() {
			s.stop(m)
		}
		s.closing.Wait()
	})
}

// writeThrough sets or removes a key through a member, and tells the model.
func (s *simulation) writeThrough(m *member, k *key, remove bool) {
	s.t.Helper()
	next, g := k.next(remove && !k.group.origin, !remove), m.groups[k.group.index].Load()
	ctx, cancel := context.WithTimeout(s.t.Context(), patience)
	defer cancel()
	w := &write{began: s.now(), patience: patience}
	start := k.routeOf(m, w.began)
	if remove {
		w.err = g.Remove(ctx, k.name)
	} else {
		w.err = g.Set(ctx, k.name, k.value(next.number))
	}
	w.ended = s.now()
	k.tell(next, m, w, start, w.err == nil)
}

// Only the owner knows the removal, and it crashes before the partition ends. The value of the
// other side then returns, even at the member that has removed it: see "Split brain" in
// docs/trust.md.
func TestModelAllowsStaleValueIfAllWitnessesCrash(t *testing.T) {
	testenv.Long(t)
	judged(t, 7700240, 3, func(s *simulation, members []*member) {
		k := s.groups[1].keys[0]
		var ring []*member
		for _, o := range members[0].Owners(k.group.name, k.name, 3) {
			ring = append(ring, members[slices.IndexFunc(members, func(m *member) bool { return m.name == o.Name })])
		}
		owner, away, writer := ring[0], ring[1], ring[2]
		heal := s.begin(&trouble{what: "a partition", members: []netip.Addr{away.process.ip}, apart: true, link: func(p simnet.Path) simnet.Link {
			return simnet.Link{Cut: p.From == away.process.ip}
		}})
		time.Sleep(10 * time.Second)
		s.writeThrough(away, k, false)
		time.Sleep(time.Second)
		s.writeThrough(writer, k, true)
		s.kill(owner)
		heal()
		for range 60 {
			time.Sleep(time.Second)
			s.get(s.random(2), writer, k)
		}
		if _, err := writer.groups[1].Load().Get(s.t.Context(), k.name); err != nil {
			s.t.Errorf("the value has not returned, so the model needs no such exception: %v", err)
		}
	})
}

// The writes of one key fill its part of the table of lags: see keystate.lagsDivisor.
func TestModelAllowsDoubleLagIfLagTableIsFull(t *testing.T) {
	judged(t, 2401587, 1, func(s *simulation, members []*member) {
		k, random := s.groups[0].keys[0], s.random(2)
		for range 200 {
			s.writeThrough(members[0], k, true)
			for range 3 {
				time.Sleep(50 * time.Millisecond)
				s.get(random, members[0], k)
			}
		}
	})
}
