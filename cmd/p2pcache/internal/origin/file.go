package origin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"iter"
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
		return nil, errors.New("missing directory; use file:DIR, such as file:/srv/values or file:/srv/{group}")
	}
	if strings.Contains(dir, keyPlaceholder) {
		return nil, fmt.Errorf("the path of a file origin must not contain %s; use file:DIR, where each cache key names a file in DIR", keyPlaceholder)
	}
	return files{dir, time.Now}, nil
}

// directory is the directory of one group. It is opened for each load. So a load notices if it was
// replaced, and if it is gone, loads fail instead of finding no keys.
type directory struct {
	path  string
	slots *semaphore.Weighted // of loads, each of which opens the directory and a file
}

func (f files) directory(group string) (*directory, error) {
	if strings.Contains(f.dir, groupPlaceholder) && !isName(group) {
		return nil, fmt.Errorf("group name %q is not a valid directory name", group)
	}
	path := strings.ReplaceAll(f.dir, groupPlaceholder, group)
	root, err := os.OpenRoot(path)
	if err != nil {
		return nil, err
	}
	root.Close()
	loads := cmp.Or(int64(descriptors.Origin()/2), math.MaxInt64) // Origin returns 0 if there is no limit
	return &directory{path, semaphore.NewWeighted(loads)}, nil
}

// find calls use with the regular file named key. It finds nothing outside the directory, or if key
// is not the shortest form of the path, so that no two keys mean the same file.
func (d *directory) find(ctx context.Context, key string, use func(root *os.Root, name string, info fs.FileInfo) error) error {
	if err := d.slots.Acquire(ctx, 1); err != nil {
		return err
	}
	defer d.slots.Release(1)
	root, err := os.OpenRoot(d.path)
	if err != nil {
		return fmt.Errorf("%v", err) //nolint:errorlint // a missing directory must not count as a missing key
	}
	defer root.Close()
	name := filepath.FromSlash(key)
	if !filepath.IsLocal(name) || filepath.Clean(name) != name || strings.ContainsRune(name, 0) {
		return node.ErrNotFound
	}
	// Check the type before opening: opening a named pipe would wait for a writer.
	info, err := root.Stat(name)
	if err != nil && !errors.Is(err, fs.ErrNotExist) { // a Root refuses all absolute links
		if name, err = withoutLinks(root, name); err == nil {
			info, err = root.Stat(name)
		}
	}
	if err != nil {
		return fileError(err)
	} else if !info.Mode().IsRegular() {
		return node.ErrNotFound
	}
	return use(root, name, info)
}

// withoutLinks returns the name that a file has without symbolic links. Each link on the way must
// end inside root. The caller must still open the name with root, because links may change.
func withoutLinks(root *os.Root, name string) (direct string, _ error) {
	for segment := range strings.SplitSeq(name, string(filepath.Separator)) {
		direct = filepath.Join(direct, segment)
		info, err := root.Lstat(direct)
		if err == nil && info.Mode()&fs.ModeSymlink != 0 {
			direct, err = targetOf(root, direct)
		}
		if err != nil {
			return "", err
		}
	}
	return direct, nil
}

// targetOf returns the name in root at which a link ends. There may be no such file.
func targetOf(root *os.Root, link string) (string, error) {
	top, err := root.Stat(".")
	if err != nil {
		return "", err
	}
	// Join would take a ".." out of root's name, even after a link.
	target, err := filepath.EvalSymlinks(root.Name() + string(filepath.Separator) + link)
	if missing, ok := errors.AsType[*fs.PathError](err); ok && errors.Is(err, fs.ErrNotExist) {
		target = missing.Path
	} else if err != nil {
		return "", fmt.Errorf("cannot resolve the symbolic link %s", link) // err may tell of files outside
	}
	// Paths cannot be compared as texts, because a directory may have many.
	for dir := range upFrom(target) {
		if info, err := os.Stat(dir); err == nil && os.SameFile(info, top) {
			return filepath.Rel(dir, target)
		}
	}
	return "", fmt.Errorf("symbolic link %s points outside the origin's directory", link)
}

// upFrom yields a path, and then each directory that it names.
func upFrom(path string) iter.Seq[string] {
	return func(yield func(string) bool) {
		for yield(path) && filepath.Dir(path) != path {
			path = filepath.Dir(path)
		}
	}
}

// Loader implements Origin. It does not read a file again that has not changed.
func (f files) Loader(group string, maxValueBytes int) (node.Loader, error) {
	dir, err := f.directory(group)
	if err != nil {
		return nil, err
	}
	values := fileValues{f.now, maxValueBytes, newMemory[fs.FileInfo](DefaultRevalidateBytes)}
	return func(ctx context.Context, key string) (v node.Value, err error) {
		err = dir.find(ctx, key, func(root *os.Root, name string, info fs.FileInfo) (err error) {
			v, err = values.load(ctx, root, key, name, info)
			return err
		})
		return v, err
	}, nil
}

// fileValues reads files whole.
type fileValues struct {
	now           func() time.Time
	maxValueBytes int
	read          *memory[fs.FileInfo]
}

func (f fileValues) load(ctx context.Context, root *os.Root, key, name string, info fs.FileInfo) (node.Value, error) {
	if data, before, ok := f.read.previous(ctx, key); ok && isUnchanged(before, info) {
		f.read.put(ctx, key, data, info, fileInfoBytes)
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
	data, err := readBounded(ctx, file, info.Size(), f.maxValueBytes)
	if err == nil && showsChanges(info, opened) {
		f.read.put(ctx, key, data, info, fileInfoBytes)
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
