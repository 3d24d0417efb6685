package integration_test

import (
	"errors"
	"os"
	"syscall"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/node"
)

// limitDisk gives a machine a directory with little room, or skips the test.
func (m *machine) limitDisk(t *testing.T, size string) {
	if err := syscall.Mount("tmpfs", m.dir, "tmpfs", 0, "size="+size); os.IsPermission(err) {
		t.Skip("mounting a small file system takes root")
	} else if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := syscall.Unmount(m.dir, syscall.MNT_DETACH); err != nil {
			t.Error(err)
		}
	})
}

func TestAFullDiskCostsOnlyTheValuesThatDoNotFit(t *testing.T) {
	for _, c := range []struct {
		disk   string
		inTurn bool
		says   string
	}{{"1200k", true, "cannot save evicted entries"}, {"200k", false, "cannot save entries in the snapshot"}} {
		simulate(t, func(t *testing.T, s simulation) {
			all, keys := s.machines(2, node.GroupConfig{MaxBytes: 1 << 20, HotTTL: -1}), testKeys(700)
			all[1].limitDisk(t, c.disk)
			all[0].fillWith(keys, 2000)
			errs := make(chan error, 1)
			if c.inTurn {
				stopAll(all[0])
			}
			go func() { errs <- all[1].Leave(t.Context()) }()
			stopAll(all[0])
			if err := <-errs; !errors.Is(err, node.ErrEntriesLost) {
				t.Errorf("Leave returns %v with a disk of %s, want ErrEntriesLost", err, c.disk)
			}
			all[1].wantLogged(c.says)
			startAll(all...)
			time.Sleep(10 * time.Second)
			// If both leave at once, one may get a batch of entries before it is seen to leave.
			if found, _ := all[0].g.GetMany(t.Context(), keys); len(found) < 150 || len(found) == len(keys) {
				t.Errorf("%d values are back with a disk of %s, want about half; a log:\n%s", len(found), c.disk, all[1].logs)
			}
		})
	}
}
