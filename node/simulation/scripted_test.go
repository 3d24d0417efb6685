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
		return node.Value{Data: fmt.Append(nil, s.state.Load())}, nil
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

// long is longer than any timeout of the views.
const long = 20 * time.Second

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
			})
		})
	}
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

// The member has a replica of the key, but gets no lease.
func TestAGetAfterAPauseKeepsTimeForTheOrigin(t *testing.T) {
	play(t, 2, node.GroupConfig{Replicas: 2, LoadTimeout: 2 * time.Second}, func(s *script) {
		s.pause(s.members[0], pause{lasts: 3 * time.Second})
		s.pause(s.members[1], pause{lasts: long})
		key := s.ownedBy(1)[0]
		time.Sleep(3*time.Second + time.Millisecond)
		s.want(0, "loaded", []string{key}, "1")
	})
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

// A value that is loaded within OriginLag is not handed off, and no later write would reach it.
func TestAFormerOwnerDropsWhatItHasLoadedWithinTheLag(t *testing.T) {
	cfg := node.GroupConfig{OriginLag: time.Minute}
	play(t, 1, cfg, func(s *script) {
		s.must(s.group(0, "loaded").Remove(s.t.Context(), s.keys...))
		s.want(0, "loaded", s.keys, "1")
		s.add(launch{name: "n1", ip: ipOf(1)}, cfg)
		s.agree(time.Minute)
		moved := s.ownedBy(1)[:1]
		s.must(s.group(1, "loaded").Set(s.t.Context(), moved[0], node.Value{Data: []byte("set")}))
		s.want(0, "loaded", moved, "set")
	})
}
