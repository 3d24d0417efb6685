package origin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"math"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/descriptors"
	"github.com/p2pcache/p2pcache/node"
)

// files is a directory with a file for each key, or one such directory for each group.
type files struct {
	dir string // may contain the placeholder of the group
	now func() time.Time
}

func parseFile(dir string) (Origin, error) {
	if dir == "" {
		return nil, errors.New("no directory: want file:DIR, such as file:/srv/values or file:/srv/{group}")
	}
	if strings.Contains(dir, keyPlaceholder) {
		return nil, fmt.Errorf("%s in a directory: write file:DIR alone, each key is a file in it", keyPlaceholder)
	}
	return files{dir, time.Now}, nil
}

// Loader returns a loader that reads only files in the group's directory. It opens the directory
// for each load. So it notices if the directory was replaced, and if it is gone, loads fail instead
// of finding no keys.
func (f files) Loader(group string, maxValueBytes int) (node.Loader, error) {
	if strings.Contains(f.dir, groupPlaceholder) && !isName(group) {
		return nil, fmt.Errorf("group %q cannot be a directory's name", group)
	}
	dir := strings.ReplaceAll(f.dir, groupPlaceholder, group)
	root, err := os.OpenRoot(dir)
	if err != nil {
		return nil, err
	}
	root.Close()
	// Each load opens the directory and a file. Origin returns 0 if there is no limit.
	slots := semaphore.NewWeighted(cmp.Or(int64(descriptors.Origin()/2), math.MaxInt64))
	read := newMemory[fs.FileInfo](DefaultRevalidateBytes)
	return func(ctx context.Context, key string) (node.Value, error) {
		if err := slots.Acquire(ctx, 1); err != nil {
			return node.Value{}, err
		}
		defer slots.Release(1)
		root, err := os.OpenRoot(dir)
		if err != nil {
			return node.Value{}, err
		}
		defer root.Close()
		return f.readFile(ctx, root, key, maxValueBytes, read)
	}, nil
}

// readFile returns the content of the file named key. It finds nothing if key is not the shortest
// form of the path, so that no two keys mean the same file. It does not read a file again that has
// not changed.
func (f files) readFile(ctx context.Context, root *os.Root, key string, maxValueBytes int, read *memory[fs.FileInfo]) (node.Value, error) {
	name := filepath.FromSlash(key)
	if !filepath.IsLocal(name) || filepath.Clean(name) != name || strings.ContainsRune(name, 0) {
		return node.Value{}, node.ErrNotFound
	}
	// Check the type before opening: opening a named pipe would wait for a writer.
	info, err := root.Stat(name)
	if err != nil {
		return node.Value{}, fileError(err)
	} else if !info.Mode().IsRegular() {
		return node.Value{}, node.ErrNotFound
	}
	if data, before, ok := read.previous(ctx, key); ok && isUnchanged(before, info) {
		read.put(ctx, key, data, info, fileInfoBytes)
		return node.Value{}, node.ErrUnchanged
	}
	file, err := root.Open(name)
	if err != nil {
		return node.Value{}, fileError(err)
	}
	defer file.Close()
	opened := f.now()
	if info, err = file.Stat(); err != nil {
		return node.Value{}, err
	}
	data, err := readBounded(ctx, file, info.Size(), maxValueBytes)
	if err == nil && showsChanges(info, opened) {
		read.put(ctx, key, data, info, fileInfoBytes)
	}
	return node.Value{Data: data}, err
}

// fileInfoBytes is about what a fs.FileInfo takes.
const fileInfoBytes = 256

// isUnchanged reports whether a file is the same as before, with the same size and times. Programs
// such as "cp -p" set the modification time, but none can set the time of the last status change.
// Both infos are from this process, so it does not matter what other machines say about the file.
func isUnchanged(before, now fs.FileInfo) bool {
	return os.SameFile(before, now) && before.Size() == now.Size() && before.ModTime().Equal(now.ModTime()) &&
		changeTime(before).Equal(changeTime(now))
}

// showsChanges reports whether each change after a time makes a file's info differ from this one.
// A change shortly after another may get the same times. A change time in whole seconds may be a
// copy of the modification time, as in images and mounted object stores.
func showsChanges(info fs.FileInfo, after time.Time) bool {
	changed := changeTime(info)
	return changed.Nanosecond() != 0 && after.Sub(changed) >= minAgeOfChange && after.Sub(info.ModTime()) >= minAgeOfChange
}

// fileError returns node.ErrNotFound if no file with this name can exist, and err otherwise.
func fileError(err error) error {
	for _, absent := range []error{fs.ErrNotExist, syscall.ENOTDIR, syscall.ENAMETOOLONG} {
		if errors.Is(err, absent) {
			return node.ErrNotFound
		}
	}
	return err
}

// isName reports whether s is the name of a directory entry, not a longer path.
func isName(s string) bool {
	return filepath.IsLocal(s) && filepath.Base(s) == s && s != "." && !strings.ContainsRune(s, 0)
}
