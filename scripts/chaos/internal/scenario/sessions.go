//go:build linux

package scenario

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/p2pcache/p2pcache/scripts/chaos/internal/caller"
)

// minRequests is the least number of requests that raise a counter before the restarts, and again
// after them.
const minRequests = 300

// sessions returns the scenario in which the cluster stores the sessions of web servers.
//
// Twelve callers do what PHP's session handler does, in the binary protocol. A request adds a lock,
// gets the session, sets it with its counter raised by one, and deletes the lock. Meanwhile 3 nodes
// with replicas=2 restart in turn, with 0, 2 and 20 ms between members. Each Get must return the
// last confirmed counter. No lock may have two holders, vanish while it is held, or stay taken
// after its release. After a write with an unknown outcome, a session gets no more requests. In the
// end, it must have its last confirmed counter or the unconfirmed one.
func sessions() Scenario {
	return Scenario{
		Name: "sessions",
		About: "callers lock, read, write and unlock sessions in memcached's binary protocol, as " +
			"PHP does, through a rolling restart with replicas=2 and no origin: no session is " +
			"lost or goes back; no lock has two holders, is lost, or stays taken",
		nodes: 3, replicas: 2, noOrigin: true, noOriginIdle: true, quiet: true, relayed: true,
		after: 2 * time.Second, run: keepSessions,
	}
}

func keepSessions(r *Run) error {
	cfg := r.callerConfig()
	if !cfg.Servers[0].Binary {
		return errors.New("this scenario needs the binary protocol")
	}
	work := caller.NewSessions(cfg)
	ctx, stop := context.WithCancel(r.ctx)
	var callers sync.WaitGroup
	callers.Go(func() { work.Run(ctx) })
	err := r.restartDuringRequests(work)
	stop()
	callers.Wait()
	if err == nil {
		err = work.Verify()
	}
	r.checkSessions(work.Figures())
	return err
}

func (r *Run) restartDuringRequests(work *caller.Sessions) error {
	if err := r.awaitRequests(work); err != nil {
		return err
	}
	before := work.Figures()
	r.none("unknown outcomes before the restarts", before.Unknown)
	if err := r.restartWithEachDelay(); err != nil {
		return err
	}
	during := work.Figures().Requests - before.Requests
	r.note("requests during restarts", float64(during))
	r.never("too few requests during restarts", during < minRestartCalls)
	r.setDelay(0)
	return r.awaitRequests(work)
}

func (r *Run) awaitRequests(work *caller.Sessions) error {
	want := work.Figures().Requests + minRequests
	return r.repeatUntil(
		func() { r.sleep(100 * time.Millisecond) },
		func() bool { return work.Figures().Requests >= want },
	)
}

func (r *Run) checkSessions(f caller.SessionFigures) {
	for _, fault := range f.Faults[:min(len(f.Faults), shownViolations)] {
		r.timeline.Event("%s", fault)
	}
	r.none(lostSessions, f.Lost)
	r.none(twoHolders, f.TwoHolders)
	r.none(lostLocks, f.LostLocks)
	r.none(stuckLocks, f.Stuck)
	r.never("no lock was contended", f.Contended == 0)
	r.note("sessions", float64(f.Sessions))
	r.note("requests", float64(f.Requests))
	r.note("attempts that found the lock taken", float64(f.Contended))
	r.note("calls with an unknown outcome", float64(f.Unknown))
}
