package simulation_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/p2pcache/p2pcache/internal/hook"
	"github.com/p2pcache/p2pcache/internal/testenv"
	"github.com/p2pcache/p2pcache/membership/simnet"
	"github.com/p2pcache/p2pcache/node"
)

// These histories are written out. They check what the random ones allow in doubt: how many values
// a fault costs, and that no old one is served right after it.

// script is a cluster with a group that has an origin, and one that has none.
type script struct {
	*simulation
	members []*member
	keys    []string
	state   atomic.Int64 // what the origin has for all keys
}

// emptyOrigin is the state of an origin that has no value for any key.
const emptyOrigin = -1

// play runs a script on members that hold all keys in both groups, with the value "0".
func play(t *testing.T, size int, cfg node.GroupConfig, run func(*script)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		s := &script{simulation: newSimulation(t, 1)}
		s.groups = nil
		for i := range size {
			s.add(launch{name: fmt.Sprint("n", i), ip: ipOf(i), clockError: time.Duration(size-i) * time.Minute}, cfg)
		}
		s.fill()
		defer s.stopAll()
		run(s)
	})
}

// fill gives all keys the value "0" in both groups. The origin has "1" afterwards.
func (s *script) fill() {
	s.agree(30 * time.Second)
	time.Sleep(time.Minute) // nobody asks previous owners any more
	for i := range 300 {
		s.keys = append(s.keys, fmt.Sprintf("key/%03d", i))
		s.must(s.group(0, "kept").Set(s.t.Context(), s.keys[i], node.Value{Data: []byte("0")}))
	}
	s.want(0, "loaded", s.keys, "0")
	s.state.Store(1)
}

func (s *script) add(how launch, cfg node.GroupConfig) {
	m := s.start(how)
	s.members = append(s.members, m)
	_, err := m.NewGroup("kept", cfg)
	s.must(err)
	cfg.Load = func(context.Context, string) (node.Value, error) {
		state := s.state.Load()
		if state == emptyOrigin {
			return node.Value{}, node.ErrNotFound
		}
		return node.Value{Data: fmt.Append(nil, state)}, nil
	}
	_, err = m.NewGroup("loaded", cfg)
	s.must(err)
}

func (s *script) must(err error) {
	s.t.Helper()
	if err != nil {
		s.t.Fatal(err)
	}
}

func (s *script) group(member int, name string) *node.Group {
	g, _ := s.members[member].Group(name)
	return g
}

// want checks the values of keys at a member. An empty value stands for none.
func (s *script) want(member int, group string, keys []string, want string) {
	s.t.Helper()
	for _, key := range keys {
		v, err := s.group(member, group).Get(s.t.Context(), key)
		if v.String() != want || err != nil && !errors.Is(err, node.ErrNotFound) {
			s.t.Fatalf("Get(%s %q) at n%d = %q, %v; want %q", group, key, member, v, err, want)
		}
	}
}

// ownedBy returns the keys that a member owns in both groups.
func (s *script) ownedBy(member int) []string {
	m := s.members[member]
	return slices.DeleteFunc(slices.Clone(s.keys), func(key string) bool {
		return m.Owners("loaded", key, 1)[0].Name != m.name || m.Owners("kept", key, 1)[0].Name != m.name
	})
}

// both calls a function with both groups of a member.
func (s *script) both(member int, write func(*node.Group) error) {
	s.t.Helper()
	s.must(errors.Join(write(s.group(member, "kept")), write(s.group(member, "loaded"))))
}

// long is longer than members that seem dead are sent writes.
const long = 40 * time.Second

func TestPauseCostsOnlyKeysWrittenMeanwhile(t *testing.T) {
	for _, p := range testenv.First(1, []pause{{}, {deaf: true}, {frozen: true, deaf: true}}) {
		t.Run(p.String(), func(t *testing.T) {
			play(t, 3, node.GroupConfig{}, func(s *script) {
				p.lasts = long + 10*time.Second
				s.pause(s.members[0], p)
				woke := time.After(p.lasts + time.Millisecond)
				time.Sleep(long)
				s.both(1, func(g *node.Group) error { return g.RemovePrefix(s.t.Context(), "key/0") })
				s.both(2, func(g *node.Group) error { return g.Remove(s.t.Context(), s.keys[100:150]...) })
				for _, key := range s.keys[150:200] {
					s.both(1, func(g *node.Group) error { return g.Set(s.t.Context(), key, node.Value{Data: []byte("set")}) })
				}
				if <-woke; p.frozen {
					time.Sleep(10 * time.Second) // until gossip has found it, and it is told
				}
				s.want(0, "loaded", s.keys[:150], "1")
				s.want(0, "kept", s.keys[:150], "")
				s.want(0, "kept", s.keys[150:200], "set")
				s.want(0, "kept", s.keys[200:], "0")
				s.want(0, "loaded", s.keys[200:], "0")
			})
		})
	}
}

func TestMembersThatArePausedInTurnServeNothingOld(t *testing.T) {
	play(t, 2, node.GroupConfig{}, func(s *script) {
		own := s.ownedBy(1)
		s.pause(s.members[0], pause{lasts: long, deaf: true})
		time.Sleep(long - time.Second)
		s.pause(s.members[1], pause{lasts: long + 5*time.Second, deaf: true})
		woke := time.After(long + 5*time.Second + time.Millisecond)
		time.Sleep(long)
		s.both(0, func(g *node.Group) error { return g.Remove(s.t.Context(), own[:20]...) })
		<-woke
		s.want(1, "loaded", own[:20], "1")
		s.want(1, "kept", own[:20], "")
		s.want(1, "kept", own[20:], "0")
	})
}

func TestPausedMemberDelaysOtherKeysOnlyAtFirst(t *testing.T) {
	play(t, 3, node.GroupConfig{}, func(s *script) {
		key := s.ownedBy(0)[0]
		s.pause(s.members[2], pause{lasts: long})
		time.Sleep(4 * time.Second)
		var waited time.Duration
		for range 400 {
			began := time.Now()
			s.must(s.group(0, "kept").Remove(s.t.Context(), key))
			waited += time.Since(began)
			time.Sleep(50 * time.Millisecond)
		}
		if waited > 2*time.Second {
			s.t.Errorf("the writes have waited for %v in all", waited)
		}
	})
}

// The member hides its copy of the key, and neither the owner nor its log comes.
func TestAGetAfterAPauseKeepsTimeForTheOrigin(t *testing.T) {
	play(t, 2, node.GroupConfig{Replicas: 2, LoadTimeout: 2 * time.Second}, func(s *script) {
		s.pause(s.members[0], pause{lasts: 3 * time.Second})
		s.pause(s.members[1], pause{lasts: long})
		key := s.ownedBy(1)[0]
		time.Sleep(3*time.Second + time.Millisecond)
		s.want(0, "loaded", []string{key}, "1")
	})
}

// Two logs are missing, so the owner hides its values for minutes. Its replica was there all along.
func TestAnOwnerThatHidesAValueAsksItsReplica(t *testing.T) {
	testenv.Long(t)
	play(t, 4, node.GroupConfig{Replicas: 2}, func(s *script) {
		own := slices.DeleteFunc(s.ownedBy(0), func(key string) bool {
			return s.members[0].Owners("kept", key, 2)[1].Name != "n1"
		})
		s.pause(s.members[0], pause{lasts: 10 * time.Second, deaf: true})
		time.Sleep(5 * time.Second)
		for _, m := range s.members[2:] {
			s.pause(m, pause{lasts: 4 * long, deaf: true})
		}
		time.Sleep(2 * long)
		if _, served := hook.Of(s.group(0, "kept")).Held(own[0]); served {
			s.t.Fatal("the owner hides nothing")
		}
		s.want(0, "kept", own, "0")
	})
}

// The member doubts its older values while the other one is silent, and drops them when that dies.
func TestLostJournalSparesSetsAfterPause(t *testing.T) {
	play(t, 2, node.GroupConfig{}, func(s *script) {
		own := s.ownedBy(0)
		s.pause(s.members[0], pause{lasts: 10 * time.Second})
		time.Sleep(9 * time.Second)
		s.pause(s.members[1], pause{lasts: long})
		time.Sleep(10 * time.Second)
		s.must(s.group(0, "kept").Set(s.t.Context(), own[0], node.Value{Data: []byte("set")}))
		time.Sleep(time.Second)
		s.kill(s.members[1])
		time.Sleep(6 * time.Minute)
		s.want(0, "kept", own[:1], "set")
		s.want(0, "kept", own[1:], "")
	})
}

// The owner lacks two journals for its first pause. Those members stay away, so a second pause must
// not cost what was set in between: neither while the owner waits, nor when it gives up.
func TestSecondPauseSparesSetsDuringADoubt(t *testing.T) {
	testenv.Long(t)
	play(t, 4, node.GroupConfig{}, func(s *script) {
		old, set, removed := s.setDuringDoubt(time.Hour)
		s.pause(s.members[0], pause{lasts: 10 * time.Second, deaf: true})
		time.Sleep(8 * time.Second)
		s.must(s.group(1, "kept").Remove(s.t.Context(), removed...))
		for _, wait := range []time.Duration{10 * time.Second, 6 * time.Minute} {
			time.Sleep(wait)
			s.want(0, "kept", set, "set")
			s.want(0, "kept", removed, "")
			s.want(0, "kept", old, "")
		}
	})
}

// In the second pause, the two members return, take a write, and crash. The owner may find them
// gone before it hears that they were back.
func TestSecondPauseHidesSetsIfTheLostMembersWereBack(t *testing.T) {
	testenv.Long(t)
	play(t, 4, node.GroupConfig{}, func(s *script) {
		_, _, removed := s.setDuringDoubt(2 * long)
		s.pause(s.members[0], pause{lasts: 3 * long, deaf: true})
		time.Sleep(2 * long)
		s.must(s.group(2, "kept").Remove(s.t.Context(), removed...))
		for _, m := range s.members[2:] {
			s.kill(m)
		}
		time.Sleep(2 * long)
		s.want(0, "kept", removed, "")
	})
}

// setDuringDoubt makes n0 doubt its values, because n2 and n3 go away for some time during its
// pause. It returns keys of n0: the old ones, and two lists of those that it has set since.
func (s *script) setDuringDoubt(away time.Duration) (old, set, alsoSet []string) {
	own := s.ownedBy(0)
	s.pause(s.members[0], pause{lasts: 10 * time.Second, deaf: true})
	time.Sleep(5 * time.Second)
	for _, m := range s.members[2:] {
		s.pause(m, pause{lasts: away, deaf: true})
	}
	time.Sleep(long)
	old, set = own[:2], own[2:]
	for _, key := range set {
		s.must(s.group(0, "kept").Set(s.t.Context(), key, node.Value{Data: []byte("set")}))
	}
	s.want(0, "kept", old, "")
	return old, set[:2], set[2:]
}

func TestAPauseOfAllCostsNoLoad(t *testing.T) {
	play(t, 5, node.GroupConfig{}, func(s *script) {
		for i, m := range s.members {
			s.pause(m, pause{lasts: 8*time.Second + time.Duration(i)*100*time.Millisecond})
		}
		time.Sleep(9 * time.Second)
		for i := range s.members {
			s.want(i, "loaded", s.keys, "0")
			s.want(i, "kept", s.keys, "0")
		}
	})
}

func TestPausedMemberServesNothingStaleIfOwnerDies(t *testing.T) {
	for size, untouched := range map[int]string{2: "1", 3: "0"} { // the third member is a witness
		t.Run(fmt.Sprint(size, " members"), func(t *testing.T) {
			play(t, size, node.GroupConfig{}, func(s *script) {
				own := s.ownedBy(0)
				s.pause(s.members[0], pause{lasts: long + 5*time.Second})
				woke := time.After(long + 5*time.Second + time.Millisecond)
				time.Sleep(long)
				s.both(1, func(g *node.Group) error { return g.Remove(s.t.Context(), own[:20]...) })
				s.kill(s.members[1])
				<-woke
				s.want(0, "loaded", own[:20], "1")
				s.want(0, "kept", own[:20], "")
				s.want(0, "loaded", own[20:], untouched)
			})
		})
	}
}

func TestTheLogOutlivesARollingRestartDuringAPause(t *testing.T) {
	play(t, 2, node.GroupConfig{}, func(s *script) {
		own := s.ownedBy(0)
		s.pause(s.members[0], pause{lasts: 2 * long, deaf: true})
		woke := time.After(2*long + time.Millisecond)
		time.Sleep(long)
		s.both(1, func(g *node.Group) error { return g.Remove(s.t.Context(), own[:20]...) })
		for i := 2; i < 4; i++ {
			s.add(launch{name: fmt.Sprint("n", i), ip: ipOf(i)}, node.GroupConfig{})
			time.Sleep(5 * time.Second)
			s.leave(s.members[i-1])
		}
		<-woke
		s.agree(time.Minute)
		time.Sleep(5 * time.Second)
		s.want(0, "kept", own[:20], "")
		s.want(0, "kept", own[20:], "0")
	})
}

// The third member belongs to another service, so its journals have no writes of these groups.
func TestAMemberDoesNotVouchForAGroupThatItLacks(t *testing.T) {
	testenv.Long(t)
	for name, stop := range map[string]func(*simulation, *member){"leave": (*simulation).leave, "kill": (*simulation).kill} {
		t.Run(name, func(t *testing.T) {
			play(t, 2, node.GroupConfig{}, func(s *script) {
				own := s.ownedBy(0)
				s.start(launch{name: "n2", ip: ipOf(2)})
				private, err := s.members[0].NewGroup("private", node.GroupConfig{})
				s.must(err)
				s.must(private.Set(s.t.Context(), own[0], node.Value{Data: []byte("0")}))
				time.Sleep(long)
				s.pause(s.members[0], pause{lasts: long})
				time.Sleep(long / 2)
				s.both(1, func(g *node.Group) error { return g.Remove(s.t.Context(), own...) })
				stop(s.simulation, s.members[1])
				s.add(launch{name: "n3", ip: ipOf(3)}, node.GroupConfig{})
				time.Sleep(long)
				s.want(0, "kept", own, "")
				s.want(0, "loaded", own, "1")
				s.want(0, "private", own[:1], "0")
			})
		})
	}
}

// The replica sees the owner leave, and sends its entries to the next replica. The owner's last
// removals reach it only then.
func TestReplicaForwardsWriteToHandoffTarget(t *testing.T) {
	play(t, 3, node.GroupConfig{Replicas: 2}, func(s *script) {
		own := slices.DeleteFunc(s.ownedBy(0), func(key string) bool {
			return s.members[0].Owners("kept", key, 2)[1].Name != "n1"
		})
		s.begin(&trouble{what: "slow requests from n0 to n1", link: func(p simnet.Path) simnet.Link {
			if p.From == ipOf(0) && p.To == ipOf(1) && p.Port == httpPort {
				return simnet.Link{Delay: 200 * time.Millisecond}
			}
			return simnet.Link{}
		}})
		removed := make(chan error)
		go func() { removed <- s.group(0, "kept").Remove(s.t.Context(), own[:10]...) }()
		time.Sleep(10 * time.Millisecond)
		s.leave(s.members[0])
		s.must(<-removed)
		s.want(2, "kept", own[:10], "")
	})
}

// The joiner knows of no earlier write, so it would take any value that is handed over to it.
func TestReturningMemberGivesJoinerNothingStale(t *testing.T) {
	play(t, 2, node.GroupConfig{}, func(s *script) {
		own := s.ownedBy(0)
		s.pause(s.members[0], pause{lasts: 2 * long, deaf: true, frozen: true})
		woke := time.After(2*long + time.Millisecond)
		time.Sleep(long)
		s.both(1, func(g *node.Group) error { return g.Remove(s.t.Context(), own...) })
		s.add(launch{name: "n2", ip: ipOf(2)}, node.GroupConfig{})
		s.begin(s.unevenDelay(50 * time.Millisecond))
		<-woke
		s.agree(time.Minute)
		time.Sleep(5 * time.Second)
		s.want(2, "kept", own, "")
		s.want(2, "loaded", own, "1")
	})
}

func TestALogThatOverflowsDropsOlderValues(t *testing.T) {
	play(t, 2, node.GroupConfig{MaxBytes: 1 << 20, MaxKeyBytes: 4096}, func(s *script) {
		s.pause(s.members[0], pause{lasts: long + time.Second})
		time.Sleep(long)
		s.both(1, func(g *node.Group) error { return g.Remove(s.t.Context(), s.keys...) })
		for i := range 500 {
			s.both(1, func(g *node.Group) error { return g.Remove(s.t.Context(), fmt.Sprintf("%4000d", i)) })
		}
		time.Sleep(2 * time.Second)
		s.want(0, "loaded", s.keys, "1")
		s.want(0, "kept", s.keys, "")
	})
}

func TestNoValueSurvivesThatTheOtherSideHasRemoved(t *testing.T) {
	play(t, 4, node.GroupConfig{Replicas: 2}, func(s *script) {
		side := func(p simnet.Path) bool { return p.From == ipOf(0) || p.From == ipOf(1) }
		heal := s.begin(&trouble{what: "a partition", link: func(p simnet.Path) simnet.Link {
			return simnet.Link{Cut: side(p) != side(simnet.Path{From: p.To})}
		}})
		time.Sleep(long)
		s.both(0, func(g *node.Group) error { return g.Remove(s.t.Context(), s.keys[:100]...) })
		s.both(3, func(g *node.Group) error { return g.Remove(s.t.Context(), s.keys[100:200]...) })
		heal()
		s.agree(time.Minute)
		time.Sleep(time.Second)
		for i := range s.members {
			s.want(i, "loaded", s.keys[:200], "1")
			s.want(i, "kept", s.keys[:200], "")
			s.want(i, "loaded", s.keys[200:], "0")
			s.want(i, "kept", s.keys[200:], "0")
		}
	})
}

func TestMemberWithFrozenClockReadsOwnWrite(t *testing.T) {
	play(t, 2, node.GroupConfig{}, func(s *script) {
		key := s.ownedBy(1)[:1]
		for range 3 {
			s.want(0, "loaded", key, "0")
		}
		s.pause(s.members[0], pause{lasts: 700 * time.Millisecond, frozen: true})
		s.must(s.group(0, "loaded").Remove(s.t.Context(), key...))
		s.want(0, "loaded", key, "1")
	})
}

func TestMembersAloneOnRingsExchangeWrites(t *testing.T) {
	play(t, 2, node.GroupConfig{}, func(s *script) {
		key := s.ownedBy(0)[:1]
		s.begin(&trouble{what: "no gossip", link: func(p simnet.Path) simnet.Link { return simnet.Link{Cut: p.Port != httpPort} }})
		time.Sleep(10 * time.Second)
		s.must(s.group(1, "loaded").Set(s.t.Context(), key[0], node.Value{Data: []byte("0")}))
		s.must(s.group(0, "loaded").Remove(s.t.Context(), key...))
		s.want(1, "loaded", key, "1")
	})
}
