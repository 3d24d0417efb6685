package origin

import (
	"context"
	"errors"
	"io"
	"io/fs"
	"mime"
	"net/http"
	"os"
	"path"
	"path/filepath"
	"time"

	"github.com/p2pcache/p2pcache/node/objects"
)

// fileObjects are the files in a directory as objects.
type fileObjects struct {
	*directory
	now     func() time.Time
	matches *memory[match] // by matchKey
}

// match says which of this member's files has had a version. It saves reading the file again.
type match struct {
	stamp   uint64
	settled bool // each later change gives the file another stamp
}

func matchKey(key string, v fileVersion) string { return key + "\x00" + v.String() }

// Objects implements Origin.
func (f files) Objects(group string) (Objects, error) {
	dir, err := f.directory(group)
	return fileObjects{dir, f.now, newMemory[match](DefaultRevalidateBytes)}, err
}

// openFile is the file of a key, as it was when it was opened.
type openFile struct {
	*os.File
	key    string
	info   fs.FileInfo
	stamp  uint64
	opened time.Time
}

// open calls use with the file of a key.
func (f fileObjects) open(ctx context.Context, key string, use func(openFile) error) error {
	return f.find(ctx, key, func(root *os.Root, name string, _ fs.FileInfo) error {
		opened := f.now()
		file, err := root.Open(name)
		if err != nil {
			return fileError(err)
		}
		defer file.Close()
		info, err := file.Stat()
		if err != nil {
			return err
		}
		return use(openFile{file, key, info, stampOf(info), opened})
	})
}

func (f fileObjects) Stat(ctx context.Context, key string) (found objects.Info, err error) {
	err = f.open(ctx, key, func(file openFile) error {
		v, err := f.versionOf(ctx, file)
		if err != nil {
			return err
		}
		found = objects.Info{Size: v.size, Version: v.String(), ModTime: file.info.ModTime(), Header: http.Header{"Etag": {v.etag()}}}
		if kind := mime.TypeByExtension(path.Ext(key)); kind != "" {
			found.Header.Set("Content-Type", kind)
		}
		if isRecent(found.ModTime, file.opened) || v.isSampled() && isRecent(changeTime(file.info), file.opened) {
			found.Version = provisional(found.Version)
		}
		return nil
	})
	return found, err
}

// versionOf returns the version of a file. While the content stays, that is the previous one, so
// that its chunks stay too. ctx is that of Stat.
func (f fileObjects) versionOf(ctx context.Context, file openFile) (v fileVersion, err error) {
	info, _ := objects.Previous(ctx)
	previous, known := parseFileVersion(info.Version)
	if m, _ := f.matches.get(matchKey(file.key, previous)); known && m.evidence == (match{file.stamp, true}) {
		return previous, nil
	}
	v = fileVersion{modified: file.info.ModTime().UnixNano(), size: file.info.Size(), stamp: file.stamp}
	if v.digest, err = digestOf(ctx, file, v.size); err != nil {
		return v, err
	}
	if known && v.etag() == previous.etag() {
		v = previous
	} else if v.isSampled() {
		v.made = file.opened.UnixNano()
	}
	f.remember(file, v)
	return v, nil
}

// remember notes that a file has the digest of a version.
func (f fileObjects) remember(file openFile, v fileVersion) {
	f.matches.set(matchKey(file.key, v), remembered[match]{evidence: match{file.stamp, showsChanges(file.info, file.opened)}})
}

func (f fileObjects) Read(ctx context.Context, key, version string, p []byte, offset int64) error {
	return f.open(ctx, key, func(file openFile) error {
		if err := f.checkVersion(ctx, file, version); err != nil {
			return err
		}
		_, readErr := file.ReadAt(p, offset)
		info, err := file.Stat() // the file may be written meanwhile
		if err == nil && (stampOf(info) != file.stamp || errors.Is(readErr, io.EOF)) {
			return objects.ErrChanged
		}
		return errors.Join(readErr, err)
	})
}

// checkVersion returns objects.ErrChanged unless a file has a version, which any member may have
// made. A file with another stamp is either a copy or a replacement. The digest tells which, unless
// it is sampled. Then any sign of a change counts. If it was a copy after all, the group forgets
// the Info, and the next version is made after that sign.
func (f fileObjects) checkVersion(ctx context.Context, file openFile, version string) error {
	v, hasDigest := parseFileVersion(version)
	m, matched := f.matches.get(matchKey(file.key, v))
	switch {
	case timeAndSize(file.info) != validatorsIn(version):
		return objects.ErrChanged
	case !hasDigest, matched && m.evidence.stamp == file.stamp:
		return nil
	case v.stamp == file.stamp && changeTime(file.info).Nanosecond() != 0: // see showsChanges
		f.matches.set(matchKey(file.key, v), remembered[match]{evidence: match{stamp: file.stamp}})
		return nil
	case v.isSampled() && (matched || f.changedSince(file, time.Unix(0, v.made))):
		return objects.ErrChanged
	}
	if digest, err := digestOf(ctx, file, v.size); err != nil {
		return err
	} else if digest != v.digest {
		return objects.ErrChanged
	}
	f.remember(file, v)
	return nil
}

// changedSince reports whether a file, or a symbolic link in its path, has changed since a time. A
// change in the future does not count, because no version could be made after it.
func (f fileObjects) changedSince(file openFile, since time.Time) bool {
	changed := func(info fs.FileInfo) bool { return changeTime(info).After(since) && !changeTime(info).After(f.now()) }
	for name := range upFrom(filepath.Join(f.path, filepath.FromSlash(file.key))) {
		if info, err := os.Lstat(name); err == nil && info.Mode()&fs.ModeSymlink != 0 && changed(info) {
			return true
		}
	}
	return changed(file.info)
}
