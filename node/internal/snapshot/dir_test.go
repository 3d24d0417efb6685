package snapshot

import (
	"os"
	"strings"
	"syscall"
	"testing"

	"github.com/rs/zerolog"
)

func TestADirectoryThatCannotBeSyncedCostsOneWarning(t *testing.T) {
	var log strings.Builder
	d := &dir{path: t.TempDir(), log: zerolog.New(&log), sync: func(string) error { return syscall.EINVAL }}
	file, err := d.create()
	if err != nil || file.close() != nil {
		t.Fatal(err)
	}
	if err := d.rename(file.name, FileName); err != nil {
		t.Fatalf("the snapshot is not saved: %v", err)
	}
	name, err := d.markInUse()
	if _, missing := os.Stat(d.join(name)); err != nil || missing != nil {
		t.Errorf("the snapshot is not used: %v, %v", err, missing)
	}
	if strings.Count(log.String(), "cannot sync") != 1 {
		t.Errorf("want one warning:\n%s", &log)
	}
}
