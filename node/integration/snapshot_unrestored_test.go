package integration_test

import (
	"bytes"
	"context"
	"errors"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/internal/snapshot"
)

// wantUnrestored counts the files that the machine has set aside, and returns their paths.
func (m *machine) wantUnrestored(want int) []string {
	m.s.t.Helper()
	files, _ := filepath.Glob(m.file() + ".*" + snapshot.UnrestoredSuffix)
	if len(files) != want {
		m.s.t.Fatalf("%s has set aside %v, want %d files; its log:\n%s", m.name, files, want, m.logs)
	}
	return files
}

func TestSnapshotWithoutOriginHasNoMaxAgeByDefault(t *testing.T) {
	for _, members := range []int{1, 3} {
		simulate(t, func(t *testing.T, s simulation) {
			all, keys := s.machines(members, node.GroupConfig{}), testKeys(20)
			all[0].fill(keys)
			if err := all[0].g.Set(t.Context(), "brief", node.Value{Data: []byte("brief"), TTL: time.Hour}); err != nil {
				t.Fatal(err)
			}
			stopAll(all...)
			time.Sleep(72 * time.Hour)
			startAll(all...)
			all[0].wantFound(append(keys, "brief"), len(keys))
			time.Sleep(5 * time.Second)
			all[0].wantFiles(0)
		})
	}
}

func TestSnapshotWithOriginHasAMaxAgeByDefault(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		o := echo()
		m := s.machines(1, node.GroupConfig{Load: o.load})[0]
		m.fill([]string{"k"})
		stopAll(m)
		time.Sleep(node.DefaultSnapshotMaxAge)
		m.start(nil)
		if m.wantFound([]string{"k"}, 1); o.calls.Load() != 1 {
			t.Errorf("%d loads, want 1", o.calls.Load())
		}
		m.wantSnapshot(node.SnapshotDropped, "too old")
		m.wantFiles(0)
	})
}

// The other member has removed the keys in a process that it has forgotten since.
func TestSnapshotThatMayBeStaleStaysButIsNeverRestored(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		all, keys := s.machines(2, node.GroupConfig{}), testKeys(20)
		m, other := all[0], all[1]
		m.fill(keys)
		stopInTurn(other, m)
		saved, err := os.ReadFile(m.file())
		if err != nil {
			t.Fatal(err)
		}
		other.start(nil)
		other.remove(keys)
		for range 3 {
			stopAll(other)
			time.Sleep(2 * time.Hour)
			other.start(nil)
		}
		m.start(other)
		for range 2 {
			time.Sleep(5 * time.Second)
			m.wantFound(keys, 0)
			stopAll(all...)
			startAll(all...)
		}
		if kept, _ := os.ReadFile(m.wantUnrestored(1)[0]); !bytes.Equal(kept, saved) {
			t.Error("the file that stays is not the snapshot")
		}
	})
}

func TestSnapshotOfExpiredEntriesDoesNotStay(t *testing.T) {
	simulate(t, func(_ *testing.T, s simulation) {
		m := s.machines(1, node.GroupConfig{TTL: time.Minute})[0]
		m.fill(testKeys(20))
		stopAll(m)
		time.Sleep(time.Hour)
		m.start(nil, func(cfg *node.Config) { cfg.Cluster = "other" })
		m.wantFiles(0)
	})
}

func TestLeaveReportsLostEntriesEvenIfItsContextHasEnded(t *testing.T) {
	simulate(t, func(t *testing.T, s simulation) {
		ended, cancel := context.WithCancel(t.Context())
		cancel()
		for range 10 { // a select chooses at random
			m := s.machines(1, node.GroupConfig{})[0]
			m.fill(testKeys(1))
			if err := errors.Join(os.RemoveAll(m.dir), os.WriteFile(m.dir, nil, 0o600)); err != nil {
				t.Fatal(err)
			}
			if err := m.Leave(ended); !errors.Is(err, node.ErrEntriesLost) {
				t.Fatalf("Leave returns %v", err)
			}
		}
	})
}

func TestLeaveFailsIfEntriesWithoutOriginAreNotSaved(t *testing.T) {
	for _, load := range []node.Loader{nil, echo().load} {
		simulate(t, func(t *testing.T, s simulation) {
			m := s.machines(1, node.GroupConfig{Load: load})[0]
			m.fill(testKeys(20))
			if err := errors.Join(os.RemoveAll(m.dir), os.WriteFile(m.dir, nil, 0o600)); err != nil {
				t.Fatal(err)
			}
			err := m.Leave(t.Context())
			if wantsLoss := load == nil; errors.Is(err, node.ErrEntriesLost) != wantsLoss || (err != nil) != wantsLoss {
				t.Errorf("Leave returns %v; want ErrEntriesLost: %v", err, wantsLoss)
			}
		})
	}
}
