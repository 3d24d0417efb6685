package integration_test

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/internal/hook"
	"github.com/p2pcache/p2pcache/internal/testenv"
	"github.com/p2pcache/p2pcache/node"
)

// wantSnapshot checks the state of the group's snapshot, whom it waits for, and a part of the
// reason. If that is empty, there must be none.
func (m *machine) wantSnapshot(state node.SnapshotState, reason string, waitingFor ...string) node.SnapshotStatus {
	m.s.t.Helper()
	settle()
	got := m.g.Stats().Snapshot
	if got.State != state || !strings.Contains(got.Reason, reason) || reason == "" && got.Reason != "" ||
		fmt.Sprint(got.WaitingFor) != fmt.Sprint(waitingFor) || got.Since.IsZero() != (state == "") {
		m.s.t.Errorf("the snapshot of %s is %+v, want %q, %q, %v", m.name, got, state, reason, waitingFor)
	}
	return got
}

// stopped returns machines that have stopped together, each with ten entries.
func (s simulation) stopped(n int) []*machine {
	all := s.machines(n, node.GroupConfig{})
	for _, m := range all {
		m.fill(ownedBy(m.Node, "g", 10))
	}
	stopApart(all...)
	return all
}

func TestSnapshotShowsAwaitedMembers(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		all := s.stopped(3)
		all[0].start(nil)
		first := all[0].wantSnapshot(node.SnapshotWaiting, "", "m1", "m2")
		all[1].start(all[0])
		time.Sleep(time.Minute)
		all[0].remove(ownedBy(all[0].Node, "g", 1))
		if got := all[0].wantSnapshot(node.SnapshotWaiting, "", "m2"); got.Entries != 10 || got.Restored != 0 || got.Since != first.Since {
			t.Errorf("%+v, after %+v", got, first)
		}
		all[2].start(all[0])
		time.Sleep(5 * time.Second)
		var restored int64
		for _, m := range all {
			got := m.g.Stats().Snapshot
			restored += m.wantSnapshot(node.SnapshotRestored, map[int64]string{9: "skipped entries: 1 invalidated"}[got.Restored]).Restored
		}
		if restored != 29 {
			t.Errorf("%d entries are restored", restored)
		}
	})
}

func TestSnapshotIsRestoringUntilHandoffCompletes(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		all := s.stopped(2)
		for _, m := range all {
			m.group.Replicas = 2
			m.start(nil)
		}
		s.delayRequestsTo(all[1].Node, 50*time.Millisecond)
		all[1].join(all[0])
		wasRestoring := false
		for got := all[0].g.Stats().Snapshot; got.State != node.SnapshotRestored; got = all[0].g.Stats().Snapshot {
			wasRestoring = wasRestoring || got.State == node.SnapshotRestoring && got.Restored == 10
			time.Sleep(10 * time.Millisecond)
		}
		for _, key := range ownedBy(all[0].Node, "g", 10) {
			if _, held := hook.Of(all[1].g).Held(key); !held || !wasRestoring {
				t.Fatalf("the replica has %s: %v; it was restoring: %v", key, held, wasRestoring)
			}
		}
	})
}

func TestSnapshotShowsWhyItIsNotRestored(t *testing.T) {
	for name, test := range testenv.Only(map[string]func(m, other *machine){
		"a member is back empty, and time runs out": func(m, other *machine) {
			os.RemoveAll(other.dir)
			startAll(m, other)
			time.Sleep(5 * time.Second)
			m.wantSnapshot(node.SnapshotWaiting, "m1 restarted without its snapshot, so the restore cannot finish", "m1")
			stuck := node.Problem{Kind: node.ProblemSnapshotStuck, Subject: m.g.Name(), Message: "m1 restarted without its snapshot"}
			wantListed(m.s.t, m.Node, stuck)
			other.wantSnapshot("", "")
			time.Sleep(time.Hour)
			m.wantSnapshot(node.SnapshotDropped, "while waiting for m1")
			m.wantUnrestored(1)
			wantNotListed(m.s.t, m.Node, stuck.Kind)
		},
		"a member stays away": func(m, _ *machine) {
			m.start(nil)
			time.Sleep(5 * time.Second)
			wantNotListed(m.s.t, m.Node, node.ProblemSnapshotStuck)
			time.Sleep(time.Minute)
			wantListed(m.s.t, m.Node, node.Problem{Kind: node.ProblemSnapshotStuck, Subject: m.g.Name(), Message: "waiting for m1"})
		},
		"a log is lost": func(m, other *machine) {
			other.start(nil)
			other.remove([]string{"z"})
			other.g.Close()
			other.g = newGroup(m.s.t, other.Node, "g", other.group)
			other.wantSnapshot(node.SnapshotDropped, "the group was closed before")
			m.start(other)
			time.Sleep(5 * time.Second)
			m.wantSnapshot(node.SnapshotDropped, "write journal overflowed")
		},
		"a crash": func(m, _ *machine) {
			os.Rename(m.file(), m.file()+".0123456789abcdef")
			m.start(nil)
			m.wantSnapshot(node.SnapshotDropped, "did not shut down cleanly")
			time.Sleep(2 * time.Minute)
			m.wantSnapshot(node.SnapshotDropped, "did not shut down cleanly")
			m.g = newGroup(m.s.t, m.Node, "later", m.group)
			m.wantSnapshot("", "")
		},
		"one of two files is missing": func(m, other *machine) {
			m.start(nil)
			m.fill([]string{"new"})
			stopAll(m)
			m.wantSnapshot(node.SnapshotWaiting, "stay on disk")
			kept, _ := filepath.Glob(m.file() + ".*")
			os.Remove(kept[0])
			startAll(m, other)
			time.Sleep(5 * time.Second)
			m.wantSnapshot(node.SnapshotRestored, "part of the snapshot was dropped")
		},
		"the group is made too late": func(m, _ *machine) {
			n, err := node.New(node.Config{Name: m.name, SnapshotDir: m.dir})
			if err != nil {
				m.s.t.Fatal(err)
			}
			defer n.Close()
			time.Sleep(time.Hour + time.Second)
			m.g = newGroup(m.s.t, n, "g", m.group)
			m.wantSnapshot(node.SnapshotDropped, "not created in time")
			m.wantUnrestored(1)
		},
	}, "a member stays away", "a log is lost", "a crash", "one of two files is missing") {
		t.Run(name, func(t *testing.T) {
			simulate(t, func(_ *testing.T, s simulation) {
				all := s.stopped(2)
				test(all[0], all[1])
			})
		})
	}
}

func TestSnapshotShowsWhyEntriesAreLeftOut(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		m := s.machines(1, node.GroupConfig{Load: echo().load, OriginID: "a"})[0]
		restart := func(origin string) {
			m.found([]string{"loaded"})
			stopAll(m)
			m.group.OriginID, m.group.MaxValueBytes = origin, 10
			m.start(nil)
		}
		m.fill([]string{"set", "a long value"})
		m.g.Set(t.Context(), "brief", node.Value{TTL: time.Second / 2})
		restart("b")
		m.wantSnapshot(node.SnapshotRestored, "1 loaded from a different origin, 1 expired, 1 too large")
		m.remove([]string{"set"})
		restart("c")
		m.wantSnapshot(node.SnapshotDropped, "1 loaded from a different origin")
	})
}

func TestSnapshotWithoutEntriesIsNotShown(t *testing.T) {
	simulate(t, func(_ *testing.T, s simulation) {
		all := s.machines(2, node.GroupConfig{})
		stopAll(all...)
		all[0].start(nil)
		all[0].wantSnapshot("", "")
	})
}
