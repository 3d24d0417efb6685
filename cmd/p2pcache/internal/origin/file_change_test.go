//go:build linux || darwin

package origin_test

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/origin"
	"github.com/p2pcache/p2pcache/node"
)

// deploy writes a file with a fixed modification time, like "cp -p" after a reproducible build. It
// repeats that until the file system's clock, which may be coarse, has advanced.
func deploy(t *testing.T, dir, name, content string) {
	t.Helper()
	path, built := filepath.Join(dir, name), time.Unix(315532800, 0)
	var first time.Time
	for {
		write(t, dir, name, content)
		err := os.Chtimes(path, built, built)
		info, statErr := os.Stat(path)
		if err := errors.Join(err, statErr); err != nil {
			t.Fatal(err)
		}
		if changed := origin.ChangeTime(info); first.IsZero() {
			first = changed
		} else if !changed.Equal(first) {
			return
		}
	}
}

// loadAround loads the key k before and after a change, with a clock that stands at now. It returns
// the second value, and whether the file was read for it.
func loadAround(t *testing.T, dir string, now time.Time, change func()) (value string, read bool) {
	t.Helper()
	fromFile, err := origin.FilesAt(dir, now).Loader("g", limit)
	if err != nil {
		t.Fatal(err)
	}
	load := kept(t, func(ctx context.Context, key string) (node.Value, error) {
		v, err := fromFile(ctx, key)
		read = !errors.Is(err, node.ErrUnchanged)
		return v, err
	})
	_, firstErr := load(t.Context(), "k")
	change()
	v, err := load(t.Context(), "k")
	if err := errors.Join(firstErr, err); err != nil {
		t.Fatal(err)
	}
	return v.String(), read
}

func TestAChangeThatKeepsSizeAndTimeIsSeen(t *testing.T) {
	for how, change := range map[string]func(dir string) error{
		"overwritten": func(dir string) error { deploy(t, dir, "a", "new"); return nil },
		"renamed over": func(dir string) error {
			return os.Rename(filepath.Join(dir, "b"), filepath.Join(dir, "a"))
		},
		"removed and created": func(dir string) error { // it may get the same inode
			err := os.Remove(filepath.Join(dir, "a"))
			deploy(t, dir, "a", "new")
			return err
		},
		"link swapped": func(dir string) error {
			return errors.Join(os.Remove(filepath.Join(dir, "k")), os.Symlink("b", filepath.Join(dir, "k")))
		},
	} {
		dir := t.TempDir()
		deploy(t, dir, "a", "old")
		deploy(t, dir, "b", "new")
		err := os.Symlink("a", filepath.Join(dir, "k"))
		got, _ := loadAround(t, dir, time.Now().Add(time.Hour), func() { err = errors.Join(err, change(dir)) })
		if got != "new" || err != nil {
			t.Errorf("%s: %q, error %v; want new", how, got, err)
		}
	}
}

func TestAFileIsReadAgainOnlyIfItMayHaveChanged(t *testing.T) {
	for age, want := range map[time.Duration]bool{0: true, time.Hour: false} {
		dir, now := t.TempDir(), time.Now().Add(age)
		deploy(t, dir, "k", "old")
		if got, read := loadAround(t, dir, now, func() {}); got != "old" || read != want {
			t.Errorf("%v after a change: %q, read again: %v; want old, %v", age, got, read, want)
		}
	}
}
