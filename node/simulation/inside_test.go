package simulation_test

import (
	"fmt"
	"slices"
	"testing/synctest"
	"time"

	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/internal/inspect"
)

// This file checks invariants inside the nodes. So a fault shows when it arises, and not only if a
// Get meets it:
//
//   - The lender of a copy has the borrower in its directory for as long as the lease holds.
//   - Two members order the writes of a key only if one has left out the other.
//   - A write of a key would reach each member that may serve it.
//
// The last two hold only between members that can reach each other.

// inspectEvery is the longest time between two checks. Each write is followed by one, too.
const inspectEvery = 200 * time.Millisecond

// inside is a group on one member.
type inside struct {
	inspect.Probe
	*member
}

// holding names the entry of a key on a member.
type holding struct {
	at         *member
	group, key string
}

// inspector checks the invariants again and again.
type inspector struct {
	*simulation
	processes map[uint64]*member // by their IDs

	// These say since when the owners would not have told of a write: by the last check, and by this
	// one.
	missingBefore, missing map[holding]time.Duration
}

// watchInside checks the invariants until stop is called.
func (s *simulation) watchInside() (stop func()) {
	in := &inspector{simulation: s, processes: make(map[uint64]*member)}
	tick, stopped := time.NewTicker(inspectEvery), make(chan struct{})
	go func() {
		for !s.t.Failed() {
			select {
			case <-tick.C:
			case <-s.written:
			case <-stopped:
				return
			}
			synctest.Wait() // from here on, no other goroutine runs
			in.checkAll()
		}
	}()
	return func() { tick.Stop(); close(stopped) }
}

func (in *inspector) checkAll() {
	in.missingBefore, in.missing = in.missing, make(map[holding]time.Duration)
	for _, g := range in.groups {
		all := in.insides(func(m *member) *node.Group { return m.groups[g.index].Load() })
		for _, k := range g.keys {
			if err := in.check(all, g.name, k.name); err != nil {
				in.broken("inside, %s %q at %.4f: %v\n%s%s", g.name, k.name, in.now().Seconds(), err, k.history(), in.holders(k))
			}
		}
	}
	for _, g := range in.shared {
		all := in.insides(func(m *member) *node.Group { return m.shared[g.index].Load() })
		for _, key := range sharedKeys {
			if err := in.check(all, g.name, key); err != nil {
				in.broken("inside, %s %q at %.4f: %v", g.name, key, in.now().Seconds(), err)
			}
		}
	}
}

// insides returns a group on all members that have it, also on those that are leaving.
func (in *inspector) insides(groupOf func(*member) *node.Group) (all []inside) {
	in.mu.Lock()
	defer in.mu.Unlock()
	for _, m := range in.members {
		if g := groupOf(m); g != nil && !m.process.isDead() {
			one := inside{inspect.Of(g), m}
			all, in.processes[one.Process] = append(all, one), m
		}
	}
	return all
}

// check returns the first invariant that is broken for a key.
func (in *inspector) check(all []inside, group, key string) error {
	owners := slices.DeleteFunc(slices.Clone(all), func(m inside) bool { return !m.Orders(key) })
	if err := in.checkExclusions(all, owners, key); err != nil {
		return err
	}
	for i, a := range owners {
		for _, b := range owners[:i] {
			if in.inTouch(a, b) {
				return fmt.Errorf("%s and %s both order its writes, and neither has left out the other", a.name, b.name)
			}
		}
	}
	for _, m := range all {
		kind, lender := m.Entry(key)
		if kind == inspect.None || m.ending.Load() {
			continue
		}
		var err error
		if kind == inspect.Leased {
			err = in.checkCopy(all, owners, m, lender, key)
		} else {
			err = in.checkTold(all, owners, m, kind, holding{m.member, group, key})
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// checkExclusions checks what a quorum promises in any partition. A paused member learns of the end
// of its lease only when it runs again, and so seems to order writes.
func (in *inspector) checkExclusions(all, owners []inside, key string) error {
	if now := in.now(); !in.isQuorate(now, now) {
		return nil
	}
	for _, owner := range owners {
		for _, m := range all {
			if m.member == owner.member || owner.pausing.Load() || m.pausing.Load() || m.ending.Load() {
				continue
			}
			if m.Orders(key) {
				return fmt.Errorf("%s and %s both order its writes, with a quorum", owner.name, m.name)
			}
			if kind, _ := m.Entry(key); kind != inspect.None && !owner.knows(m.member) {
				return fmt.Errorf("%s may serve it, and its owner %s has gone on without that member", m.name, owner.name)
			}
		}
	}
	return nil
}

// checkCopy checks the copy that a member has on lease from a process.
func (in *inspector) checkCopy(all, owners []inside, m inside, lender uint64, key string) error {
	from := in.processes[lender]
	if from == nil || in.lately(func(t *trouble) bool { return t.pauses() && t.pause.frozen && t.concerns(m.process.ip) }) {
		return nil // a lease lasts longer if the borrower's clock has stood still
	}
	i := slices.IndexFunc(all, func(other inside) bool { return other.member == from })
	if i >= 0 && !from.ending.Load() && !all[i].Revokes(key, m.Process) {
		return fmt.Errorf("%s may serve a copy from %s, whose directory does not name it", m.name, from.name)
	}
	for _, owner := range owners {
		if owner.member == from || owner.member == m.member || !in.inTouch(owner, m) || in.mayBeApart(from) {
			continue
		}
		// A member that has ended is always left out, and the owner must wait for its leases. But
		// the owner may have left it out before, if messages were lost.
		if owner.HasLeftOut(lender) && (!from.ending.Load() || in.lately(func(t *trouble) bool { return t.link != nil && !t.harmless })) {
			continue
		}
		if !reaches(all, owner, m, key) {
			return fmt.Errorf("%s may serve a copy from %s, and %s orders the writes", m.name, from.name, owner.name)
		}
	}
	return nil
}

// checkTold checks an entry that needs the writes of its key. The owner must know a replica that
// has the same ring at all times. It may learn of other entries later: a member may return an older
// value for some seconds if it does not reach the owner.
func (in *inspector) checkTold(all, owners []inside, m inside, kind inspect.Entry, h holding) error {
	for _, owner := range owners {
		if owner.member == m.member || reaches(all, owner, m, h.key) || !in.inTouch(owner, m) {
			continue
		}
		if kind == inspect.Held && owner.Ring() == m.Ring() {
			return fmt.Errorf("%s may serve it as a replica, and its owner %s would not tell it of a write", m.name, owner.name)
		}
		since, ok := in.missingBefore[h]
		if !ok {
			since = in.now()
		}
		if in.missing[h] = since; in.now()-since > in.notice+inspectEvery {
			return fmt.Errorf("%s may serve it (as a replica: %v), and since %.4f its owner %s would not tell it of a write",
				m.name, kind == inspect.Held, since.Seconds(), owner.name)
		}
	}
	return nil
}

// reaches reports whether a write would get from its owner to a member, directly or through others.
func reaches(all []inside, owner, to inside, key string) bool {
	told := owner.Tells(key, func(name string) bool {
		return slices.ContainsFunc(all, func(m inside) bool { return m.name == name })
	})
	for i := 0; i < len(told) && !slices.Contains(told, to.name); i++ {
		for _, m := range all {
			if m.name == told[i] && !slices.Contains(told[:i], m.name) {
				told = append(told, m.PassesOn(key)...)
			}
		}
	}
	return slices.Contains(told, to.name)
}

// inTouch reports whether two members must know of each other's claims. A member that sees no other
// one serves alone, like one side of a partition.
func (in *inspector) inTouch(a, b inside) bool {
	return !a.HasLeftOut(b.Process) && !b.HasLeftOut(a.Process) && !a.IsAlone() && !b.IsAlone() &&
		!in.mayBeApart(a.member) && !in.mayBeApart(b.member)
}

// mayBeApart reports whether a member may be on another side of a partition, or was so lately. That
// includes one that has joined during a partition, because it may have met only the other side.
func (in *inspector) mayBeApart(m *member) bool {
	met := time.Duration(m.met.Load())
	return m.wrong != "" || met == 0 || in.lately(func(t *trouble) bool {
		return t.apart && (t.concerns(m.process.ip) || t.during(m.from-in.settling, met))
	})
}

// lately reports whether a trouble of a kind may still be felt.
func (in *inspector) lately(kind func(*trouble) bool) bool {
	return in.any(in.now()-in.settling, in.now(), kind)
}
