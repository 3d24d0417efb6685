package simulation_test

import (
	"fmt"
	"net/netip"
	"testing"
	"testing/synctest"
	"time"

	"github.com/p2pcache/p2pcache/internal/testenv"
	"github.com/p2pcache/p2pcache/membership/simnet"
	"github.com/p2pcache/p2pcache/node"
)

// These tests ask the model about wrong answers that a healthy cluster does not give. Each shows
// where an excuse applies, and where it ends.

// excuseExample is a cluster with one key that the model judges.
type excuseExample struct {
	*simulation
	key  *key
	ring []*member // the first members, in the order in which they own the key
}

// askModel runs an example on three members that have had the key's value for a minute. A group has
// an origin if cfg has a LoadTimeout. If skew is not 0, the members' clocks are that far apart.
func askModel(t *testing.T, cfg node.GroupConfig, skew time.Duration, run func(*excuseExample)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		s := newSimulation(t, 1)
		cfg.Replicas = max(cfg.Replicas, 1)
		g := &group{s: s, name: "g", cfg: cfg, variants: variants{cfg}, origin: cfg.LoadTimeout > 0, random: s.random(1)}
		g.makeKeys()
		s.groups, s.clocks = []*group{g}, skew > 0
		defer (&script{simulation: s}).stopAll()
		for i := range 3 {
			s.start(launch{name: fmt.Sprint("n", i), ip: ipOf(i), clockError: time.Duration(i) * skew / 2})
		}
		s.agree(30 * time.Second)
		defer s.watchRings()()
		e := &excuseExample{simulation: s, key: g.keys[1]}
		for _, owner := range s.running()[0].Owners(g.name, e.key.name, 3) {
			e.ring = append(e.ring, s.healthyNamed(owner.Name))
		}
		time.Sleep(settling)
		e.set(e.ring[0])
		time.Sleep(time.Minute)
		run(e)
	})
}

func (e *excuseExample) set(at *member) {
	e.t.Helper()
	e.writeThrough(at, e.key, false)
	if e.key.state().acked == 0 {
		e.t.Fatalf("the Set through %s has failed", at.name)
	}
}

// cutOff separates a member from the others, and returns when they have noticed.
func (e *excuseExample) cutOff(m *member) (heal func()) {
	ip := m.process.ip
	heal = e.begin(&trouble{
		what: m.name + " is cut off", members: []netip.Addr{ip}, apart: true, total: true,
		link: func(p simnet.Path) simnet.Link { return simnet.Link{Cut: p.From == ip || p.To == ip} },
	})
	time.Sleep(15 * time.Second)
	return heal
}

// settle waits until the cluster has settled. That must take less time than an excuse can last.
func (e *excuseExample) settle() {
	e.t.Helper()
	began := e.now()
	for len(e.settledWithin(began, e.now())) == 0 {
		if e.now() > began+settling-notice {
			e.t.Fatal("the cluster does not settle")
		}
		time.Sleep(100 * time.Millisecond)
	}
}

// getAt returns a Get of the key that ends a moment from now.
func (e *excuseExample) getAt(m *member) call {
	time.Sleep(time.Millisecond)
	return call{key: e.key, at: m, began: e.now(), ended: e.now(), patience: patience}
}

// wantStale checks the excuse for the value that the last write has replaced.
func (e *excuseExample) wantStale(at *member, want excuse) {
	e.t.Helper()
	c := e.getAt(at)
	newest, replaced, _ := e.key.confirmedBefore(c)
	if got := e.whyStale(newest, replaced, c); got != want {
		e.t.Errorf("the excuse for a stale value at %s is %q, want %q", at.name, got, want)
	}
}

// wantLost checks the excuse for not finding the value of the last Set.
func (e *excuseExample) wantLost(at *member, want excuse) {
	e.t.Helper()
	c := e.getAt(at)
	newest, _, _ := e.key.confirmedBefore(c)
	if got := e.whyLost(newest, c); got != want {
		e.t.Errorf("the excuse for a lost value at %s is %q, want %q", at.name, got, want)
	}
}

func (e *excuseExample) wantReload(want excuse) {
	e.t.Helper()
	if got, loaded := e.key.whyReload(e.getAt(e.ring[0])); got != want || !loaded {
		e.t.Errorf("the excuse for a second load is %q, want %q; loaded before: %v", got, want, loaded)
	}
}

// The excuse applies to the side opposite the writer.
func TestPartitionExcusesStaleValueUntilHealed(t *testing.T) {
	askModel(t, node.GroupConfig{}, 0, func(e *excuseExample) {
		heal := e.cutOff(e.ring[0])
		e.set(e.ring[0])
		e.wantStale(e.ring[0], none)
		e.wantStale(e.ring[1], "partition, other side")
		heal()
		e.wantStale(e.ring[1], "partition, other side")
		e.settle()
		e.wantStale(e.ring[1], none)
		e.kill(e.ring[0])
		e.cutOff(e.ring[1])
		e.wantStale(e.ring[1], none)
	})
}

func TestWriterCrashBeforeHealExcusesStaleValue(t *testing.T) {
	askModel(t, node.GroupConfig{}, 0, func(e *excuseExample) {
		heal := e.cutOff(e.ring[2])
		e.set(e.ring[2])
		e.kill(e.ring[2])
		heal()
		e.settle()
		e.wantStale(e.ring[1], "partition, other side")
	})
}

func TestAMemberThatJoinsTheWritersSideKnowsItsWrites(t *testing.T) {
	askModel(t, node.GroupConfig{}, 0, func(e *excuseExample) {
		heal := e.cutOff(e.ring[0])
		joined := e.start(launch{name: "n3", ip: ipOf(3)})
		time.Sleep(2 * notice)
		e.set(e.ring[1])
		e.wantStale(joined, none)
		heal()
		e.wantStale(joined, none)
		e.settle()
		e.wantStale(joined, none)
	})
}

func TestJoinerMayReadStaleFromOwnerDuringHeal(t *testing.T) {
	askModel(t, node.GroupConfig{}, 0, func(e *excuseExample) {
		heal := e.cutOff(e.ring[0])
		e.set(e.ring[1])
		heal()
		joined := e.start(launch{name: "n3", ip: ipOf(3)})
		e.wantStale(joined, "partition, sides are meeting")
		e.settle()
		e.wantStale(joined, none)
	})
}

func TestClockSkewExcusesOnlyOtherSidesCloseSets(t *testing.T) {
	askModel(t, node.GroupConfig{}, 4*time.Second, func(e *excuseExample) {
		fast, writer := e.healthyNamed("n2"), e.healthyNamed("n0")
		e.cutOff(fast)
		e.set(writer)
		time.Sleep(time.Millisecond)
		e.set(fast)
		e.wantStale(fast, none)
		time.Sleep(time.Millisecond)
		e.set(writer)
		e.wantStale(writer, "partition, clocks differ")
		e.set(writer)
		e.wantStale(writer, none)
		e.set(fast)
		time.Sleep(5 * time.Second)
		e.set(writer)
		e.wantStale(writer, none)
	})
}

func TestDetectedPauseExcusesNoLossOfLaterSet(t *testing.T) {
	for _, c := range []struct {
		pause pause
		want  excuse
	}{
		{pause{lasts: time.Second}, none},
		{pause{lasts: time.Second, frozen: true, deaf: true}, "pause"},
	} {
		askModel(t, node.GroupConfig{}, 0, func(e *excuseExample) {
			e.pause(e.ring[0], c.pause)
			time.Sleep(3 * time.Second)
			e.set(e.ring[1])
			e.wantLost(e.ring[2], c.want)
		})
	}
}

// It is no excuse at the owner.
func TestLoadInPauseExcusesStaleValueOnlyBriefly(t *testing.T) {
	const lasts = 4 * time.Second
	for i, want := range []excuse{none, "loaded in a pause"} {
		askModel(t, node.GroupConfig{LoadTimeout: loadTimeout}, 0, func(e *excuseExample) {
			paused, writer := e.ring[2*i], e.ring[1]
			e.pause(paused, pause{lasts: lasts, deaf: true})
			end := e.now() + lasts
			l := &load{at: paused, began: e.now(), number: e.key.state().number, ok: true}
			e.key.beginRead(l)()
			e.key.addLoad(l, e.now())
			e.writeThrough(writer, e.key, true)
			time.Sleep(end - e.now())
			e.wantStale(paused, want)
			e.wantStale(writer, none)
			time.Sleep(inPlaceFor)
			e.wantStale(paused, none)
		})
	}
}

func TestAnUnreachedMemberIsExcusedOnlyWhileItIsAlone(t *testing.T) {
	askModel(t, node.GroupConfig{}, 0, func(e *excuseExample) {
		silent := netip.AddrPortFrom(silentHost, httpPort).String()
		unreached := e.start(launch{name: "n3", ip: ipOf(3), advertise: silent, wrong: "at a silent address"})
		time.Sleep(2 * notice)
		e.kill(e.ring[2])
		e.set(e.ring[1])
		e.wantStale(unreached, none)
		e.set(unreached)
		e.wantStale(e.ring[1], none)
		e.cutOff(unreached)
		e.wantStale(unreached, "unreached member alone")
	})
}

func TestUnreachedMemberMustFindClusterWhileItKnowsAMember(t *testing.T) {
	askModel(t, node.GroupConfig{}, 0, func(e *excuseExample) {
		silent := netip.AddrPortFrom(silentHost, httpPort).String()
		how := launch{name: "n3", ip: ipOf(3), advertise: silent, wrong: "at a silent address"}
		unreached := e.start(how)
		for _, m := range e.ring {
			if e.cannotFindCluster(unreached) {
				t.Errorf("it need not find the cluster, although its seed %s runs", m.name)
			}
			e.kill(m)
		}
		e.start(launch{name: "n4", ip: ipOf(4)})
		if !e.cannotFindCluster(unreached) {
			t.Error("it must find a member that it has never heard of")
		}
	})
}

func TestOriginLagExcusesOnlyLoadsAfterWrite(t *testing.T) {
	const lag = 3 * time.Second
	askModel(t, node.GroupConfig{LoadTimeout: loadTimeout, OriginLag: lag}, 0, func(e *excuseExample) {
		owner := e.ring[0]
		e.writeThrough(owner, e.key, true)
		e.wantStale(owner, none)
		e.get(e.random(2), owner, e.key) // so soon, the origin still has the old value
		e.wantStale(owner, "OriginLag")
		time.Sleep(lag)
		e.wantStale(owner, none)
	})
}

// The excuse ends when the cluster settles.
func TestPartitionExcusesLossOnlyAwayFromOwner(t *testing.T) {
	askModel(t, node.GroupConfig{}, 0, func(e *excuseExample) {
		heal := e.cutOff(e.ring[2])
		e.wantLost(e.ring[1], none)
		e.wantLost(e.ring[2], "partition")
		heal()
		e.wantLost(e.ring[1], none)
		e.wantLost(e.ring[2], "partition")
		e.settle()
		e.wantLost(e.ring[2], none)
	})
}

func TestMinorityOwnerMayHideValuesOnlyOnHeal(t *testing.T) {
	askModel(t, node.GroupConfig{}, 0, func(e *excuseExample) {
		heal := e.cutOff(e.ring[0])
		e.wantLost(e.ring[0], none)
		heal()
		e.wantLost(e.ring[0], "partition")
	})
}

func TestOnlyThePauseOfItsOwnerExcusesALostValue(t *testing.T) {
	askModel(t, node.GroupConfig{}, 0, func(e *excuseExample) {
		for i, want := range []excuse{"pause", none} {
			e.pause(e.ring[i], pause{lasts: time.Second})
			time.Sleep(2 * time.Second)
			e.wantLost(e.ring[2], want)
			e.settle()
			e.set(e.ring[2])
		}
	})
}

func TestOnlyTheCrashOfItsHolderExcusesALostValue(t *testing.T) {
	askModel(t, node.GroupConfig{}, 0, func(e *excuseExample) {
		e.kill(e.ring[1])
		e.wantLost(e.ring[2], none)
		e.kill(e.ring[0])
		e.wantLost(e.ring[2], "crashes")
	})
}

func TestCrashesCountTogetherOnlyUntilTheClusterSettles(t *testing.T) {
	testenv.Long(t)
	for want, between := range map[excuse]func(*excuseExample){"crashes": func(*excuseExample) {}, none: (*excuseExample).settle} {
		askModel(t, node.GroupConfig{Replicas: 2}, 0, func(e *excuseExample) {
			e.kill(e.ring[0])
			between(e)
			e.kill(e.ring[1])
			e.wantLost(e.ring[2], want)
		})
	}
}

func TestOnlyAFaultOfItsOwnerExcusesASecondLoad(t *testing.T) {
	askModel(t, node.GroupConfig{LoadTimeout: loadTimeout}, 0, func(e *excuseExample) {
		e.writeThrough(e.ring[0], e.key, true)
		time.Sleep(2 * slack)
		e.get(e.random(2), e.ring[0], e.key)
		e.kill(e.ring[2])
		e.wantReload(none)
		e.pause(e.ring[0], pause{lasts: time.Second})
		e.wantReload("fault")
	})
}
