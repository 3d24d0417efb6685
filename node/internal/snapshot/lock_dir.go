package snapshot

import (
	"errors"
	"fmt"
	"io/fs"
	"os"
	"time"
)

// A node holds two locks, which the system releases if the process dies. The lock of a file
// excludes other hosts on NFS, where that of a directory is local. The lock of the directory holds
// even if somebody removes the file.

// LockName is the name of the lock file. It is removed when the node gives up the directory.
const LockName = "p2pcache.lock"

// ErrInUse means that another node has locked the directory.
var ErrInUse = errors.New("the snapshot directory is in use by another member")

// lockWithin is how long a node waits for the locks. The process before it may be about to end.
const lockWithin = time.Second

// lock makes and locks the directory. It fails only with ErrInUse, because some file systems have
// no locks.
func (d *dir) lock() error {
	_ = os.MkdirAll(d.path, 0o700) // see checkWritable
	deadline := time.Now().Add(lockWithin)
	err := d.tryLocks()
	for errors.Is(err, ErrInUse) && time.Now().Before(deadline) {
		time.Sleep(firstPause)
		err = d.tryLocks()
	}
	if errors.Is(err, ErrInUse) {
		return fmt.Errorf("%s: %w", d.path, ErrInUse)
	}
	if err != nil {
		d.log.Warn().Err(err).Str("dir", d.path).
			Msg("cannot lock the snapshot directory; make sure that no other member uses it")
	}
	d.locked.Store(true)
	return nil
}

// tryLocks takes the locks that it can. After ErrInUse, it holds none.
func (d *dir) tryLocks() error {
	var dirErr, fileErr error
	d.dirLock, dirErr = openLocked(d.path, os.O_RDONLY)
	if errors.Is(dirErr, ErrInUse) {
		return dirErr
	}
	// NFS gives an exclusive lock only to a file that is open for writing.
	d.fileLock, fileErr = openLocked(d.join(LockName), os.O_RDWR|os.O_CREATE)
	if errors.Is(fileErr, ErrInUse) {
		d.closeLocks()
	}
	return fileErr
}

// openLocked opens and locks a path.
func openLocked(path string, flag int) (*os.File, error) {
	file, err := os.OpenFile(path, flag, 0o600)
	if err != nil {
		return nil, err
	}
	err = tryLock(file)
	if err == nil && isUnlinked(file) {
		err = ErrInUse // its last holder has just removed it, so the lock excludes nobody
	}
	if err != nil {
		file.Close()
		return nil, err
	}
	return file, nil
}

// isUnlinked reports whether an open file was removed or replaced.
func isUnlinked(file *os.File) bool {
	named, err := os.Stat(file.Name())
	if err != nil {
		return errors.Is(err, fs.ErrNotExist)
	}
	opened, err := file.Stat()
	return err != nil || !os.SameFile(opened, named)
}

// unlock gives up the directory. It removes the lock file, which a process of another user could
// not open.
func (d *dir) unlock() {
	if !d.locked.Swap(false) {
		return
	}
	if d.fileLock != nil && !isUnlinked(d.fileLock) {
		os.Remove(d.fileLock.Name())
	}
	d.closeLocks()
}

func (d *dir) closeLocks() {
	for _, lock := range []*os.File{d.fileLock, d.dirLock} {
		if lock != nil {
			lock.Close()
		}
	}
}
