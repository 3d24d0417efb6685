//go:build linux

package scenario

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/p2pcache/p2pcache/scripts/chaos/internal/caller"
	"github.com/p2pcache/p2pcache/scripts/chaos/internal/history"
	"github.com/p2pcache/p2pcache/scripts/chaos/internal/network"
)

const (
	// minCalls is the least number of answered calls with each delay. A slow machine takes longer.
	minCalls = caller.CycleCalls
	// minRestartCalls is the least number of answered calls during the restarts.
	minRestartCalls = 30
	// minReleases is how often each way to release a lock is used at least with each delay.
	minReleases = 2
	// checkTimeout limits the check of a history, which usually takes less than a second.
	checkTimeout = time.Minute
	// shownViolations is the number of keys whose calls are printed.
	shownViolations = 3
)

// delays are the times that bytes take from one member to another.
var delays = []time.Duration{0, 2 * time.Millisecond, 20 * time.Millisecond}

// concurrentWrites returns the scenarios in which many callers write the same keys.
//
// In "order" and "lock", callers mix HTTP with memcached's text, meta and binary protocols, quiet
// commands included. A binary reply with the status 0x84 (internal error) or 0x85 (busy) counts as
// an unknown outcome.
//
// Like "sessions", they delay the requests between members with a TCP relay, and need no
// privileges. They fail if a node lacks the binary protocol.
func concurrentWrites() []Scenario {
	base := Scenario{nodes: 3, noOrigin: true, noOriginIdle: true, quiet: true, relayed: true, after: 5 * time.Second}
	order, lock := base, base
	order.Name, order.run = "order", mixCalls
	order.About = "nine callers send all kinds of commands to three keys, and in turn mostly Gets" +
		" to one, by HTTP and memcached's text and binary protocols, with 0, 2 and 20 ms of latency between " +
		"members, and then through a rolling restart: the calls on each key are " +
		"linearizable, including near-cache hits; no write rejected before the restart"
	lock.Name, lock.run = "lock", takeLocks
	lock.About = "callers take locks and release them in all ways and protocols while others touch or read " +
		"them, with 0, 2 and 20 ms of latency between members: never two holders; a released lock " +
		"can be taken; the calls on each lock are linearizable, Gets of copies " +
		"included; no write rejected"
	all := slices.Concat(withReplicas(order), withReplicas(lock))
	for i := range all {
		if all[i].replicas > 1 {
			all[i].About += ", but Gets may see the old and the new value until a write returns"
		}
	}
	return append(all, sessions())
}

// startRelays makes the members reach each node through a relay. Clients and gossip do not use it.
func (r *Run) startRelays() error {
	for _, n := range r.cluster.Nodes() {
		relay, err := network.NewRelay(n.RelayAddr(), n.HTTPAddr())
		if err != nil {
			return err
		}
		r.relays = append(r.relays, relay)
		n.Flags = append(n.Flags, "--advertise", relay.Addr())
	}
	return nil
}

func (r *Run) setDelay(d time.Duration) {
	r.fault("%v of latency between members", d)
	for _, relay := range r.relays {
		relay.SetDelay(d)
	}
}

// callerConfig also checks that the nodes speak binary. If they do not, the scenario fails, but it
// goes on with the other protocols. So it still shows the other faults of a --binary.
func (r *Run) callerConfig() caller.Config {
	cfg := caller.Config{History: &history.History{}, Now: r.timeline.Now, Seed: r.Seed}
	textOnly := 0
	for _, n := range r.cluster.Nodes() {
		url := strings.TrimSuffix(n.GroupURL(noOriginGroup), "/")
		err := caller.ProbeBinary(n.MemcachedAddr())
		if err != nil {
			r.timeline.Complain("%s does not support memcached's binary protocol: %v", n.Name, err)
			textOnly++
		}
		cfg.Servers = append(cfg.Servers, caller.Server{
			Name: n.Name, Memcached: n.MemcachedAddr(), Group: url, Binary: err == nil,
		})
	}
	r.none("members without the binary protocol", textOnly)
	return cfg
}

// repeatUntil calls step for the scenario's duration, and then until enough has happened.
func (r *Run) repeatUntil(step func(), enough func() bool) error {
	for began := time.Now(); time.Since(began) < r.Duration || !enough(); step() {
		if r.ctx.Err() != nil {
			return context.Cause(r.ctx)
		}
		if time.Since(began) > r.Duration+stepTimeout {
			return fmt.Errorf("too few calls have succeeded in %v", r.Duration+stepTimeout)
		}
	}
	return nil
}

func mixCalls(r *Run) error {
	cfg := r.callerConfig()
	ctx, stop := context.WithCancel(r.ctx)
	var callers sync.WaitGroup
	callers.Go(func() { caller.Mix(ctx, cfg) })
	err := r.mixWithEachDelay(cfg.History)
	calm := len(cfg.History.Calls())
	if err == nil {
		err = r.checkCopiesServed() // before the restarts reset the counters
	}
	if err == nil {
		err = r.restartWithEachDelay()
	}
	stop()
	callers.Wait()
	if err != nil {
		return err
	}
	calls := cfg.History.Calls()
	r.checkAnswered(calls[:calm])
	r.note("calls during restarts", float64(len(calls)-calm))
	r.note("calls during restarts with an unknown outcome", float64(len(calls)-calm-answered(calls[calm:])))
	r.never("too few calls answered during restarts", answered(calls[calm:]) < minRestartCalls)
	return r.checkOrder(calls)
}

func (r *Run) mixWithEachDelay(h *history.History) error {
	for _, delay := range delays {
		r.setDelay(delay)
		before := answered(h.Calls())
		err := r.repeatUntil(func() { r.sleep(100 * time.Millisecond) }, func() bool { return answered(h.Calls()) >= before+minCalls })
		if err != nil {
			return err
		}
	}
	return nil
}

func (r *Run) restartWithEachDelay() error {
	for i, n := range r.cluster.Nodes() {
		r.setDelay(delays[i%len(delays)])
		if err := r.restartNode(n); err != nil {
			return err
		}
	}
	return nil
}

func takeLocks(r *Run) error {
	cfg := r.callerConfig()
	locks := caller.NewLocks(cfg)
	defer locks.Close()
	for _, delay := range delays {
		r.setDelay(delay)
		before := locks.Figures().Releases
		enough := func() bool {
			now := locks.Figures().Releases
			return !slices.ContainsFunc(slices.Collect(maps.Keys(now)), func(way string) bool { return now[way] < before[way]+minReleases })
		}
		if err := r.repeatUntil(func() { locks.Round(r.ctx) }, enough); err != nil {
			return err
		}
	}
	figures, calls := locks.Figures(), cfg.History.Calls()
	r.note("locks taken", float64(figures.Taken))
	r.none(twoHolders, figures.TwoHolders)
	r.none(stuckLocks, figures.Stuck)
	r.checkAnswered(calls)
	return errors.Join(r.checkCopiesServed(), r.checkOrder(calls))
}

func answered(calls []history.Call) (count int) {
	for _, c := range calls {
		if c.Outcome != history.Unknown {
			count++
		}
	}
	return count
}

// checkAnswered checks calls that were made while nothing was wrong.
func (r *Run) checkAnswered(calls []history.Call) {
	gets, writes := 0, 0
	for _, c := range calls {
		if c.Outcome != history.Unknown {
			continue
		}
		r.timeline.Complain("%v", c)
		if c.Op == history.Get {
			gets++
		} else {
			writes++
		}
	}
	r.none("writes rejected", writes)
	r.none("Gets failed", gets)
}

// checkCopiesServed checks that copies have answered Gets. Otherwise a valid history would say
// nothing about them. With replicas, few members are left that need a copy, so there is no limit.
func (r *Run) checkCopiesServed() error {
	served := 0.0
	for _, n := range r.cluster.Up() {
		m, err := n.Metrics(r.ctx)
		if err != nil {
			return err
		}
		served += m.Sum("p2pcache_gets_total", "group", noOriginGroup, "source", "hot")
	}
	r.note("near-cache hits", served)
	if r.scenario.replicas == 1 {
		r.never("the near cache had no hits", served == 0)
	}
	return nil
}

// checkOrder checks that the calls on each key are linearizable. A check that does not end in time
// is an error, which no slow machine excuses.
func (r *Run) checkOrder(calls []history.Call) error {
	rule := history.AllCalls
	if r.scenario.replicas > 1 {
		rule = history.ExceptOverlappingGets
	}
	verdict, err := history.Check(calls, rule, checkTimeout)
	r.showViolations(verdict)
	r.none(unorderedKeys, len(verdict.Violations))
	r.note("keys checked", float64(verdict.Keys))
	r.note("calls", float64(len(calls)))
	return err
}

func (r *Run) showViolations(verdict history.Verdict) {
	for _, violation := range verdict.Violations[:min(len(verdict.Violations), shownViolations)] {
		r.timeline.Event("%s", violation)
	}
}
