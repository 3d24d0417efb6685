package snapshot

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/rs/zerolog"
)

// A directory has a snapshot only if it has a file named FileName. A process renames that before it
// serves, which marks it as in use. Only an orderly stop writes a new one. That has the log of the
// process, and names the files in use that still belong to the snapshot. So after a crash, the next
// process finds no snapshot, and removes the other files.
const (
	// FileName is the name of a snapshot in its directory.
	FileName = "p2pcache.snapshot"

	// partPrefix begins the names of all other files.
	partPrefix = FileName + "."
)

// ErrInUse means that another node has locked the directory.
var ErrInUse = errors.New("another node uses the directory for snapshots")

// lockWithin is how long a node waits for the lock. The process before it may be about to end.
const lockWithin = time.Second

// dir is the directory of a member. Its methods may be called concurrently, between lock and
// unlock. At other times they remove nothing, because the files may be another node's.
type dir struct {
	path   string
	log    zerolog.Logger
	sync   func(path string) error // syncDir, unless a test replaces it
	handle *os.File                // holds the lock; nil if the directory cannot be opened
	locked atomic.Bool             // also if the file system has no locks
	warned atomic.Bool             // about sync
}

func (d *dir) join(name string) string { return filepath.Join(d.path, name) }

// lock makes and locks the directory. The system releases the lock if the process dies.
func (d *dir) lock() error {
	_ = os.MkdirAll(d.path, 0o700) // see warnIfUnwritable
	handle, err := os.Open(d.path)
	if err != nil {
		d.locked.Store(true)
		return nil //nolint:nilerr // each use of a file reports the cause
	}
	began := time.Now()
	for err = tryLock(handle); errors.Is(err, ErrInUse) && time.Since(began) < lockWithin; err = tryLock(handle) {
		time.Sleep(firstPause)
	}
	if errors.Is(err, ErrInUse) {
		handle.Close()
		return fmt.Errorf("%s: %w", d.path, err)
	}
	if err != nil {
		d.log.Warn().Err(err).Str("dir", d.path).Msg("cannot lock the directory for snapshots: make sure that no other node uses it")
	}
	d.handle = handle
	d.locked.Store(true)
	return nil
}

func (d *dir) unlock() {
	if d.locked.Swap(false) && d.handle != nil {
		d.handle.Close()
	}
}

// newName returns a name for a file in use.
func newName() string { return fmt.Sprintf("%s%016x", partPrefix, rand.Uint64()) }

// markInUse renames the snapshot durably, and returns its new name. If it cannot, it empties the
// file, which a later process would take for current.
func (d *dir) markInUse() (name string, err error) {
	if _, err := os.Lstat(d.join(FileName)); err != nil { // on a read-only disk, rename would hide this cause
		return "", err
	}
	name = newName()
	if err = d.rename(FileName, name); err != nil && os.Truncate(d.join(FileName), 0) != nil {
		err = fmt.Errorf("%w; remove the file before the next start, or removed values may return", err)
	}
	return name, err
}

// rename renames a file, and makes that durable if the file system can.
func (d *dir) rename(from, to string) error {
	if err := os.Rename(d.join(from), d.join(to)); err != nil {
		return err
	}
	if err := d.sync(d.path); err != nil && !d.warned.Swap(true) {
		d.log.Warn().Err(err).Str("dir", d.path).
			Msg("cannot sync the directory for snapshots: after a loss of power, remove its files, or replaced values may return")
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

// open opens a file in use, and returns its size. The name may be from an index.
func (d *dir) open(name string) (*os.File, int64, error) {
	if !strings.HasPrefix(name, partPrefix) || filepath.Base(name) != name {
		return nil, 0, errCorrupt
	}
	file, err := os.Open(d.join(name))
	if err != nil {
		return nil, 0, err
	}
	info, err := file.Stat()
	if err != nil {
		file.Close()
		return nil, 0, err
	}
	return file, info.Size(), nil
}

func (d *dir) remove(name string) {
	if d.locked.Load() {
		os.Remove(d.join(name))
	}
}

// removeOthers removes the files in use, but for some. It leaves those that this package has not
// named, such as an operator's p2pcache.snapshot.bak. It returns how many it has found.
func (d *dir) removeOthers(names []string) (found int) {
	files, _ := os.ReadDir(d.path)
	for _, f := range files {
		rest, isPart := strings.CutPrefix(f.Name(), partPrefix)
		isOurs := len(rest) == 16 && strings.Trim(rest, "0123456789abcdef") == "" || rest == "unfinished" // of format 1
		if isPart && isOurs && !slices.Contains(names, f.Name()) {
			d.remove(f.Name())
			found++
		}
	}
	return found
}

// warnIfUnwritable tells of a wrong directory while the operator can still correct it. At the stop,
// that would be too late.
func (d *dir) warnIfUnwritable() {
	file, err := d.create()
	if err == nil {
		err = errors.Join(file.Close(), os.Remove(file.Name()))
	}
	if err != nil {
		d.log.Warn().Err(err).Msg("cannot write into the directory for snapshots: the next start will be cold too")
	}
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
		return nil, &writer{err: err}
	}
	return file, newWriter(file)
}

func (f *syncingFile) Write(b []byte) (int, error) {
	if f.unsynced += len(b); f.unsynced >= syncBytes {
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
