//go:build linux

package scenario

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/p2pcache/p2pcache/scripts/chaos/internal/caller"
	"github.com/p2pcache/p2pcache/scripts/chaos/internal/cluster"
	"github.com/p2pcache/p2pcache/scripts/chaos/internal/history"
)

const (
	// addedNodes is the number of nodes that join and leave at once, in each of scaleCycles.
	addedNodes  = 12
	scaleCycles = 2
	// firstSessions is the number of sessions that are set before the first nodes join.
	firstSessions = 2000
	// scaledLoads is the largest number of loads per cached key, in all cycles together.
	scaledLoads = 0.01
	// minScalingCalls is the least number of answered calls of a workload while the ring changes.
	minScalingCalls = 30
)

// autoscale returns the scenario in which most nodes join at once, and leave at once.
//
// Each group has one replica, so only handoffs keep its values. Three workloads use the nodes that
// are up, as behind a load balancer:
//
//   - The load asks for the cached keys in turn, so that Gets meet keys that are being handed over.
//   - The callers of "order" send all kinds of commands to a few keys.
//   - Further callers set, get and add sessions. These have a group of their own, because the
//     callers of "order" purge theirs.
//
// A session counts as lost if its calls are not linearizable: a Get has missed it or has returned
// an older value, or an Add has succeeded. That includes sessions that are only missing for a
// moment.
func autoscale() Scenario {
	return Scenario{
		Name: "autoscale",
		About: "12 members join 3 at once and then leave at once by SIGTERM, twice, during reads and " +
			"writes with one replica: no failed Gets; the calls on each key are linearizable; no " +
			"session is lost; at most 0.01 loads per cached key in total",
		nodes: 3, noOrigin: true, noOriginIdle: true, memcached: true, sessions: true,
		sweep: true, writes: 20, after: 5 * time.Second, run: scaleOutAndIn,
	}
}

// scaling is the state of the scenario "autoscale".
type scaling struct {
	*Run
	added       []*cluster.Node
	sessions    *history.History
	changes     []interval // from each start or SIGTERM until all nodes agree
	longestExit time.Duration
	failedExits int
}

// interval is a part of the timeline.
type interval struct{ from, to time.Duration }

func scaleOutAndIn(r *Run) error {
	mix := r.callerConfig() // asks all nodes, so it must come before others are added
	s := &scaling{Run: r, added: r.addNodes(addedNodes)}
	mix = r.balanced(mix, noOriginGroup)
	sessions := r.balanced(mix, sessionGroup)
	s.sessions = sessions.History
	store := caller.NewSessionStore(sessions)
	if err := store.Fill(firstSessions); err != nil {
		return err
	}
	ctx, stop := context.WithCancel(r.ctx)
	var callers sync.WaitGroup
	callers.Go(func() { caller.Mix(ctx, mix) })
	callers.Go(func() { store.Run(ctx) })
	err := s.runCycles()
	stop()
	callers.Wait()
	if err != nil {
		return err
	}
	stoppedAt := r.timeline.Now()
	if err := errors.Join(store.ReadAll(), r.requestAll()); err != nil {
		return err
	}
	r.atMost("loads per cached key", ratio(r.allLoads(), r.Keys), scaledLoads)
	s.checkExits()
	s.checkCalls(mix.History.Calls(), sessions.History.Calls())
	return errors.Join(
		r.checkStoredSessions(sessions.History.Calls(), stoppedAt),
		r.checkOrder(mix.History.Calls()),
	)
}

// addNodes adds nodes whose seeds are the present ones, and does not start them.
func (r *Run) addNodes(count int) (added []*cluster.Node) {
	var seeds []string
	for _, n := range r.cluster.Nodes() {
		seeds = append(seeds, n.GossipAddr())
	}
	for range count {
		n := r.cluster.Add()
		n.Seeds = seeds
		added = append(added, n)
	}
	return added
}

// balanced returns cfg with a new history, for callers that use a group at all nodes that are up.
func (r *Run) balanced(cfg caller.Config, group string) caller.Config {
	nodes := r.cluster.Nodes()
	binary := cfg.Servers[0].Binary
	cfg.History = &history.History{}
	cfg.IsUp = func(server int) bool { return nodes[server].State() == cluster.Up }
	cfg.Servers = nil
	for _, n := range nodes {
		url := strings.TrimSuffix(n.GroupURL(group), "/")
		cfg.Servers = append(cfg.Servers, caller.Server{
			Name: n.Name, Memcached: n.MemcachedAddr(), Group: url, Binary: binary,
		})
	}
	return cfg
}

func (s *scaling) runCycles() error {
	for range scaleCycles {
		if err := s.change(s.startAdded); err != nil {
			return err
		}
		if err := s.change(s.terminateAdded); err != nil {
			return err
		}
	}
	return nil
}

// change takes a step that changes the members, waits until all agree, and lets the load run.
func (s *scaling) change(step func() error) error {
	began := s.timeline.Now()
	if err := step(); err != nil {
		return err
	}
	if err := s.awaitAgreement(); err != nil {
		return err
	}
	ended := s.timeline.Event("%d members have converged", len(s.cluster.Up()))
	s.changes = append(s.changes, interval{began, ended})
	s.runLoad()
	s.timeline.Event("so far %d loads, and %d calls that missed a session",
		s.allLoads(), misses(s.sessions.Calls()))
	return nil
}

func (s *scaling) startAdded() error {
	s.fault("start %d members", len(s.added))
	return s.start(s.added...)
}

// terminateAdded continues after an exit code other than 0, so that the run shows its cost.
func (s *scaling) terminateAdded() error {
	s.fault("SIGTERM %d members", len(s.added))
	began := time.Now()
	errs := make([]error, len(s.added))
	var exits sync.WaitGroup
	for i, n := range s.added {
		exits.Go(func() { errs[i] = n.Terminate() })
	}
	exits.Wait()
	s.longestExit = max(s.longestExit, time.Since(began))
	for _, err := range errs {
		if err != nil {
			s.timeline.Event("%v", err)
			s.failedExits++
		}
	}
	return context.Cause(s.ctx)
}

func (s *scaling) checkExits() {
	s.none("nonzero exit codes", s.failedExits)
	s.note("longest shutdown (s)", s.longestExit.Seconds())
	s.result.FalseDeaths = logged(s.cluster.Nodes(), memberExcluded)
	s.note("false failure detections", float64(s.result.FalseDeaths))
}

// checkCalls checks that both workloads have met the changes of the ring, and notes how they fared.
func (s *scaling) checkCalls(mix, sessions []history.Call) {
	during := min(answered(s.duringChanges(mix)), answered(s.duringChanges(sessions)))
	s.never("too few calls answered while the ring changed", during < minScalingCalls)
	var longestWrite time.Duration
	unknown := 0
	for _, c := range slices.Concat(mix, sessions) {
		if c.Op != history.Get {
			longestWrite = max(longestWrite, c.Ended-c.Began)
		}
		if c.Outcome == history.Unknown {
			s.timeline.Complain("%v", c)
			unknown++
		}
	}
	s.note("longest write (s)", longestWrite.Seconds())
	s.note("calls with an unknown outcome", float64(unknown))
}

// duringChanges returns the calls that began while the ring changed.
func (s *scaling) duringChanges(calls []history.Call) (during []history.Call) {
	for _, c := range calls {
		contains := func(i interval) bool { return i.from <= c.Began && c.Began <= i.to }
		if slices.ContainsFunc(s.changes, contains) {
			during = append(during, c)
		}
	}
	return during
}

// misses counts the Gets that have found no value, and the Adds that have succeeded.
func misses(calls []history.Call) (count int) {
	for _, c := range calls {
		added := c.Op == history.Add && c.Outcome == history.OK
		if added || c.Outcome == history.NotFound {
			count++
		}
	}
	return count
}

// checkStoredSessions checks the calls of a caller.SessionStore. Those from stoppedAt on are the
// last Gets of all sessions.
func (r *Run) checkStoredSessions(calls []history.Call, stoppedAt time.Duration) error {
	verdict, err := history.Check(calls, history.AllCalls, checkTimeout)
	r.showViolations(verdict)
	r.none(lostSessions, len(verdict.Violations))
	missed, added, gone := 0, 0, 0
	for _, c := range calls {
		switch {
		case c.Op == history.Add && c.Outcome == history.OK:
			added++
		case c.Outcome == history.NotFound && c.Began < stoppedAt:
			missed++
		case c.Outcome == history.NotFound:
			gone++
		}
	}
	r.note("sessions", float64(verdict.Keys))
	r.note("Gets that missed a session", float64(missed))
	r.note("Adds that replaced a session", float64(added))
	r.note("sessions missing in the end", float64(gone))
	return err
}
