//go:build linux

package scenario

import (
	"fmt"
	"os"
	"time"

	"github.com/p2pcache/p2pcache/scripts/chaos/internal/cluster"
	"github.com/p2pcache/p2pcache/scripts/chaos/internal/load"
)

const (
	// Limits of the time between the starts of two nodes. Six nodes are back well within the 8s
	// for which Gets wait for a snapshot.
	minStartGap, maxStartGap = 100 * time.Millisecond, 800 * time.Millisecond

	// readersAtOnce is how many keys are read at a time after the restart.
	readersAtOnce = 32

	// restoredLine is in the line that a node logs for each group that it has restored.
	restoredLine = "restored the snapshot"
)

// restartOfAll returns the scenario in which all nodes leave together. It has many written keys, so
// that an old value is not written again before it is read.
func restartOfAll() Scenario {
	return Scenario{
		Name: "restart-all",
		About: "all 6 members get SIGTERM together, save snapshots, and start in any order within 4s, during writes: no stale read; " +
			"no value lost without an origin, unless it was written meanwhile; at most 0.05 loads per key that was not requested during the restart",
		nodes: 6, snapshots: true, noOrigin: true, writes: 200, written: 2000, run: restartAll,
	}
}

// snapshotDir returns the directory for a node's snapshots.
func (r *Run) snapshotDir(n *cluster.Node) string { return r.path(n.Name + ".snapshots") }

// giveSnapshotDirs gives each node an empty directory. An earlier run may have left a snapshot.
func (r *Run) giveSnapshotDirs() error {
	for _, n := range r.cluster.Nodes() {
		if err := r.giveSnapshotDir(n); err != nil {
			return err
		}
	}
	return nil
}

func (r *Run) giveSnapshotDir(n *cluster.Node) error {
	n.Flags = append(n.Flags, "--snapshot-dir", r.snapshotDir(n))
	return os.RemoveAll(r.snapshotDir(n))
}

// restartAll stops all nodes together with snapshots, and starts them in random order. Each of two
// groups, one of them without an origin, takes up to 200 writes a second. Afterwards every key is
// read.
func restartAll(r *Run) error {
	nodes, before := r.shuffledNodes(), r.noOrigin.Versions()
	r.fault("SIGTERM of all members")
	// Without an origin, a value is out of reach while its owner is away.
	r.noOrigin.ExcuseFailures(time.Now().Add(stepTimeout))
	if err := cluster.Each(nodes, (*cluster.Node).Terminate); err != nil {
		return err
	}
	if err := r.startInTurn(nodes); err != nil {
		return err
	}
	unasked := r.unasked()
	if err := r.agree(10 * time.Second); err != nil {
		return err
	}
	// A value that was written meanwhile may be lost, so "not found" is excused for written keys.
	after := r.noOrigin.Versions()
	r.noOrigin.ExcuseFailures(time.Time{})
	r.noOrigin.ExcuseNotFound(stepTimeout)
	r.readEach(r.load, group, r.Keys, r.scenario.written) // so that any old value is seen
	r.checkUnwritten(before, after)
	r.runLoad()
	r.allServed()
	loads, _ := r.loads(unasked)
	r.atMost(fmt.Sprintf("loads per key (%d keys not requested during the restart)", len(unasked)), ratio(loads, len(unasked)), 0.05)
	r.never("every key was requested during the restart, so none could be checked", len(unasked) == 0)
	r.note("groups restored", float64(logged(nodes, restoredLine)))
	return nil
}

// startInTurn starts nodes with random gaps. None waits until an earlier one is ready.
func (r *Run) startInTurn(nodes []*cluster.Node) error {
	delays, delay := map[*cluster.Node]time.Duration{}, time.Duration(0)
	for _, n := range nodes {
		delays[n] = delay
		delay += randomDuration(r.random, minStartGap, maxStartGap)
	}
	return cluster.Each(nodes, func(n *cluster.Node) error {
		r.sleep(delays[n])
		r.fault("start %s", n.Name)
		return r.start(n)
	})
}

// unasked returns the counted keys that nobody has asked for since the fault.
func (r *Run) unasked() (keys []int) {
	for key := range r.Keys {
		if !r.load.Asked(key) {
			keys = append(keys, key)
		}
	}
	return keys
}

// checkUnwritten reads each key without an origin once. Those that had the same version before and
// after the restart must be found.
func (r *Run) checkUnwritten(before, after []uint64) {
	var written, lost, lostWritten int
	for key, failed := range r.readEach(r.noOrigin, noOriginGroup, 0, len(before)) {
		switch {
		case before[key] != after[key]:
			if written++; failed {
				lostWritten++
			}
		case failed:
			lost++
		}
	}
	r.none(fmt.Sprintf("values lost of %d", len(before)-written), lost)
	r.never("nothing was written during the restart", written == 0)
	r.note(fmt.Sprintf("values lost of %d that were written meanwhile", written), float64(lostWritten))
}

// readEach reads count keys of a group from the first on, and returns for each whether that failed.
// The Gets are recorded.
func (r *Run) readEach(l *load.Load, name string, first, count int) (failed []bool) {
	targets, failed := r.cluster.Targets(name), make([]bool, count)
	_ = r.parallel(readersAtOnce, count, func(i int) error {
		failed[i] = l.Get(r.ctx, targets[i%len(targets)], first+i) != nil
		return nil
	})
	return failed
}
