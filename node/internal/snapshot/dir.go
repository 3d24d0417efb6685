package snapshot

import (
	"errors"
	"fmt"
	"io/fs"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"

	"github.com/rs/zerolog"

	"github.com/p2pcache/p2pcache/node/internal/snapshot/internal/pb"
)

// A directory has a snapshot only if it has a file named FileName. A process renames that before it
// serves, which marks it as in use. Only an orderly stop writes a new one. That has the journal of
// the process, and names the files in use that still belong to the snapshot. So after a crash, the
// next process finds no snapshot, and removes the other files.
const (
	// FileName is the name of a snapshot in its directory.
	FileName = "p2pcache.snapshot"

	// partPrefix begins the names of all other files.
	partPrefix = FileName + "."

	// UnrestoredSuffix ends the name of a file that is set aside.
	UnrestoredSuffix = ".unrestored"
)

// dir is the directory of a member. Its methods may be called concurrently, between lock and
// unlock. At other times they remove nothing, because the files may be another node's.
type dir struct {
	path   string
	log    zerolog.Logger
	sync   func(path string) error // syncDir, unless a test replaces it
	locked atomic.Bool             // also if the file system has no locks
	warned atomic.Bool             // about sync

	unlinked sync.Map // the names of files that are set aside, but have no second name yet

	dirLock, fileLock *os.File // each is nil if it could not be locked
}

func (d *dir) join(name string) string { return filepath.Join(d.path, name) }

// newName returns a name for a file in use.
func newName() string { return fmt.Sprintf("%s%016x", partPrefix, rand.Uint64()) }

// claim marks the snapshot as in use, and returns its new name. That is empty if there is no
// snapshot. If claim fails, all files are as they were.
func (d *dir) claim() (name string, err error) {
	_, err = os.Lstat(d.join(FileName))
	if errors.Is(err, fs.ErrNotExist) || errors.Is(err, syscall.ENOTDIR) {
		return "", nil
	}
	if err := d.checkReadable(); err != nil {
		return "", err
	}
	name = newName()
	if err := d.rename(FileName, name); err != nil {
		return "", err
	}
	return name, nil
}

// checkReadable returns an error if the system refuses to read a file of the snapshot. An operator
// can repair that, unlike wrong content or a missing part.
func (d *dir) checkReadable() error {
	index, err := d.probe(FileName)
	if err != nil {
		return err
	}
	for _, kept := range index.GetKept() {
		if !isPartName(string(kept.Name)) {
			continue
		}
		_, err := d.probe(string(kept.Name))
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return err
		}
	}
	return nil
}

// probe returns the index of a file, or nil if its content is wrong. Errors are the system's.
func (d *dir) probe(name string) (*pb.Index, error) {
	file, size, err := openRegular(d.join(name))
	if err != nil {
		return nil, err
	}
	defer file.Close()
	r, err := newReader(file, size)
	if err == nil {
		return r.index, nil
	}
	if _, ofSystem := errors.AsType[*fs.PathError](err); ofSystem {
		return nil, err
	}
	return nil, nil
}

// rename renames a file, and makes that durable if the file system can.
func (d *dir) rename(from, to string) error {
	if err := os.Rename(d.join(from), d.join(to)); err != nil {
		return err
	}
	if err := d.sync(d.path); err != nil && !d.warned.Swap(true) {
		d.log.Warn().Err(err).Str("dir", d.path).
			Msg("cannot sync the snapshot directory; after a power failure, delete its files to avoid restoring stale values")
	}
	return nil
}

func syncDir(path string) error {
	dir, err := os.Open(path)
	if err != nil {
		return err
	}
	defer dir.Close()
	return dir.Sync()
}

// isPartName reports whether a name from an index can be that of a file in use.
func isPartName(name string) bool {
	return strings.HasPrefix(name, partPrefix) && filepath.Base(name) == name
}

// open opens a file in use, and returns its size. The name may be from an index.
func (d *dir) open(name string) (*os.File, int64, error) {
	if !isPartName(name) {
		return nil, 0, errCorrupt
	}
	return openRegular(d.join(name))
}

// openRegular opens a regular file, and returns its size. It checks the type first, because opening
// a named pipe would wait for a writer.
func openRegular(path string) (*os.File, int64, error) {
	info, err := os.Stat(path)
	if err != nil {
		return nil, 0, err
	}
	if !info.Mode().IsRegular() {
		return nil, 0, fmt.Errorf("%s is not a regular file", path)
	}
	file, err := os.Open(path)
	return file, info.Size(), err
}

// remove removes a file, unless that would lose one that is set aside.
func (d *dir) remove(name string) {
	if !d.locked.Load() {
		return
	}
	if _, isOnlyName := d.unlinked.Load(name); isOnlyName {
		_ = os.Rename(d.join(name), d.join(name+UnrestoredSuffix)) // the next start tries again
		return
	}
	os.Remove(d.join(name))
}

// others returns the names of the files in use, but for some. It omits those that this package has
// not named, such as an operator's p2pcache.snapshot.bak, and those that are set aside.
func (d *dir) others(names []string) (found []string) {
	files, _ := os.ReadDir(d.path)
	for _, f := range files {
		rest, isPart := strings.CutPrefix(f.Name(), partPrefix)
		isOurs := len(rest) == 16 && strings.Trim(rest, "0123456789abcdef") == "" || rest == "unfinished" // of format 1
		if isPart && isOurs && !slices.Contains(names, f.Name()) {
			found = append(found, f.Name())
		}
	}
	return found
}

// removeOthers removes the files in use, but for some.
func (d *dir) removeOthers(names []string) {
	for _, name := range d.others(names) {
		d.remove(name)
	}
}

// setAside gives a file in use another name, under which no process restores, replaces or removes
// it. The first name stays until remove is called, because other groups may need it.
func (d *dir) setAside(name string) {
	to := d.join(name + UnrestoredSuffix)
	if _, err := os.Lstat(to); err == nil || !d.locked.Load() {
		return
	}
	if os.Link(d.join(name), to) != nil { // the disk is full, or has no hard links
		d.unlinked.Store(name, nil)
	}
	d.log.Warn().Str("file", to).
		Msg("keeping a snapshot file with entries that were not restored and may have no origin; delete it if you do not need them")
}

// checkWritable finds a wrong directory while the operator can still correct it. At the stop, that
// would be too late. A disk that is full with our files is no error: the start frees space.
func (d *dir) checkWritable() error {
	file, err := d.create()
	if err == nil {
		return errors.Join(file.Close(), os.Remove(file.Name()))
	}
	_, missing := os.Lstat(d.join(FileName))
	hasFiles := missing == nil || len(d.others(nil)) > 0
	isFull := errors.Is(err, syscall.ENOSPC) || errors.Is(err, syscall.EDQUOT)
	if isFull && hasFiles {
		return nil
	}
	return err
}

// syncBytes is how much may be written before the disk must begin with it. So the disk works while
// entries are written, and little is left for the time after the deadline.
const syncBytes = 64 << 20

// syncingFile is a new file whose content is on the disk soon after it is written.
type syncingFile struct {
	*os.File
	name     string // in its directory
	unsynced int
	synced   chan error // holds the result of the last Sync, unless that is running
}

// create creates a file in use, which only its owner can read.
func (d *dir) create() (*syncingFile, error) {
	if err := os.MkdirAll(d.path, 0o700); err != nil {
		return nil, err
	}
	name := newName()
	file, err := os.OpenFile(d.join(name), os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return nil, err
	}
	f := &syncingFile{File: file, name: name, synced: make(chan error, 1)}
	f.synced <- nil
	return f, nil
}

// newFile creates a file and its writer. If that fails, only the writer is there, with the error.
func (d *dir) newFile() (*syncingFile, *writer) {
	file, err := d.create()
	if err != nil {
		return nil, &writer{block: make([]byte, headBytes), err: err}
	}
	return file, newWriter(file)
}

func (f *syncingFile) Write(b []byte) (int, error) {
	f.unsynced += len(b)
	if f.unsynced >= syncBytes {
		if err := <-f.synced; err != nil {
			f.synced <- nil
			return 0, err
		}
		f.unsynced = 0
		go func() { f.synced <- f.Sync() }() // close and abandon wait for it
	}
	return f.File.Write(b)
}

func (f *syncingFile) close() error { return errors.Join(f.awaitSync(), f.Sync(), f.Close()) }

// awaitSync returns the result of the last Sync that Write has begun, once.
func (f *syncingFile) awaitSync() error {
	err := <-f.synced
	f.synced <- nil
	return err
}

// abandon is close for a file that is about to be removed.
func (f *syncingFile) abandon() { _ = errors.Join(f.awaitSync(), f.Close()) }
