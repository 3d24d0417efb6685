package snapshot

import (
	"errors"
	"os"
	"strings"
	"syscall"
	"testing"

	"github.com/rs/zerolog"
)

func TestDirectorySyncFailureWarnsOnce(t *testing.T) {
	var log strings.Builder
	d := &dir{path: t.TempDir(), log: zerolog.New(&log), sync: func(string) error { return syscall.EINVAL }}
	file, err := d.create()
	if err != nil || file.close() != nil {
		t.Fatal(err)
	}
	if err := d.rename(file.name, FileName); err != nil {
		t.Fatalf("the snapshot is not saved: %v", err)
	}
	name, err := d.claim()
	if _, missing := os.Stat(d.join(name)); err != nil || missing != nil {
		t.Errorf("the snapshot is not used: %v, %v", err, missing)
	}
	if strings.Count(log.String(), "cannot sync") != 1 {
		t.Errorf("want one warning:\n%s", &log)
	}
}

func TestSnapshotIsKeptIfMarkingInUseFails(t *testing.T) {
	// The name of the snapshot fits into a path, but the longer one of a file in use does not.
	d := &dir{path: t.TempDir(), sync: syncDir}
	for os.WriteFile(d.join(newName()), nil, 0o600) == nil {
		d.path = d.join("deeper")
		if err := os.Mkdir(d.path, 0o700); err != nil {
			t.Skip(err)
		}
	}
	if err := os.WriteFile(d.join(FileName), []byte("entries"), 0o600); err != nil {
		t.Skip(err)
	}
	_, err := d.claim()
	if left, _ := os.ReadFile(d.join(FileName)); err == nil || string(left) != "entries" {
		t.Errorf("%v, and the file has %q", err, left)
	}
}

func TestAFileThatIsSetAsideSurvivesAFailedLink(t *testing.T) {
	d := &dir{path: t.TempDir()}
	d.locked.Store(true)
	name := newName()
	if err := os.Mkdir(d.join(name), 0o700); err != nil { // a directory can have no hard link
		t.Fatal(err)
	}
	d.setAside(name)
	if _, err := os.Stat(d.join(name)); err != nil {
		t.Errorf("other groups cannot use the file: %v", err)
	}
	d.remove(name)
	if _, err := os.Stat(d.join(name + UnrestoredSuffix)); err != nil {
		t.Errorf("the file is lost: %v", err)
	}
}

// failingDisk fails each read.
type failingDisk struct{}

func (failingDisk) ReadAt([]byte, int64) (int, error) { return 0, syscall.EIO }

func TestAReadErrorIsNotTakenForCorruption(t *testing.T) {
	if _, err := newReader(failingDisk{}, 1000); !errors.Is(err, syscall.EIO) {
		t.Errorf("got %v, want the error of the disk", err)
	}
}
