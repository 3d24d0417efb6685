//go:build unix && !aix && !solaris

package snapshot

import (
	"errors"
	"os"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/rs/zerolog"
)

func TestEitherLockKeepsANodeOut(t *testing.T) {
	for holder, loseOtherLock := range map[string]func(*dir) error{
		"another host on NFS":           func(d *dir) error { return d.dirLock.Close() },
		"a node whose file was removed": func(d *dir) error { return os.Remove(d.join(LockName)) },
	} {
		synctest.Test(t, func(t *testing.T) {
			first := &dir{path: t.TempDir()}
			second := &dir{path: first.path}
			if err := errors.Join(first.lock(), loseOtherLock(first)); err != nil {
				t.Fatal(err)
			}
			for range 2 { // a node that is refused must not remove the lock
				if err := second.lock(); !errors.Is(err, ErrInUse) {
					t.Errorf("beside %s: %v, want ErrInUse", holder, err)
				}
				second.unlock()
			}
			first.closeLocks() // as in a crash
			if err := second.lock(); err != nil {
				t.Errorf("after %s: %v", holder, err)
			}
			second.unlock()
			if left, _ := os.ReadDir(first.path); len(left) > 0 {
				t.Errorf("after %s: %v is left", holder, left)
			}
		})
	}
}

func TestLockFileOpenFailureWarns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log strings.Builder
		d := &dir{path: t.TempDir(), log: zerolog.New(&log)}
		if err := errors.Join(os.Mkdir(d.join(LockName), 0o700), d.lock()); err != nil {
			t.Fatal(err)
		}
		defer d.unlock()
		if !strings.Contains(log.String(), LockName) {
			t.Errorf("the log does not name the file: %q", &log)
		}
		if err := (&dir{path: d.path}).lock(); !errors.Is(err, ErrInUse) {
			t.Errorf("a second node: %v, want ErrInUse", err)
		}
	})
}
