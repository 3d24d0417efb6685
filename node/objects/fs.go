package objects

import (
	"context"
	"errors"
	"io"
	"io/fs"
	"path"
	"time"

	"github.com/p2pcache/p2pcache/node"
)

// FS returns the group as a file system in which an object's key is its path. Its files have the
// methods of [Object], and the Sys method of their FileInfo returns the [Info].
//
// Objects cannot be listed, so directories appear empty. Apart from the root, a name is a directory
// only if it contains an index.html, which [net/http.FileServerFS] serves under the directory's
// name. Looking up a missing name therefore costs two calls of Stat.
func (g *Group) FS() fs.FS { return fileSystem{g} }

type fileSystem struct{ group *Group }

func (f fileSystem) Open(name string) (fs.File, error) {
	if name == "." {
		return directory(name), nil
	}
	if !fs.ValidPath(name) {
		return nil, &fs.PathError{Op: "open", Path: name, Err: fs.ErrInvalid}
	}
	o, err := f.group.Open(context.Background(), name) // LoadTimeout bounds each wait
	if index := name + "/index.html"; errors.Is(err, node.ErrNotFound) && f.group.checkKey(index) == nil {
		if o, err = f.group.Open(context.Background(), index); err == nil {
			return directory(name), o.Close()
		}
	}
	if errors.Is(err, node.ErrNotFound) {
		err = fs.ErrNotExist
	}
	if err != nil {
		return nil, &fs.PathError{Op: "open", Path: name, Err: err}
	}
	return file{o}, nil
}

type file struct{ *Object }

func (f file) Stat() (fs.FileInfo, error) { return fileInfo{path.Base(f.key), 0o444, f.info}, nil }

// directory is an empty directory with this path.
type directory string

func (d directory) Stat() (fs.FileInfo, error) {
	return fileInfo{name: path.Base(string(d)), mode: fs.ModeDir | 0o555}, nil
}

func (d directory) Read([]byte) (int, error) {
	return 0, &fs.PathError{Op: "read", Path: string(d), Err: fs.ErrInvalid}
}

func (directory) Close() error { return nil }

func (directory) ReadDir(n int) ([]fs.DirEntry, error) {
	if n > 0 {
		return nil, io.EOF
	}
	return nil, nil
}

type fileInfo struct {
	name string
	mode fs.FileMode
	info Info
}

func (i fileInfo) Name() string       { return i.name }
func (i fileInfo) Size() int64        { return i.info.Size }
func (i fileInfo) Mode() fs.FileMode  { return i.mode }
func (i fileInfo) ModTime() time.Time { return i.info.ModTime }
func (i fileInfo) IsDir() bool        { return i.mode.IsDir() }
func (i fileInfo) Sys() any           { return i.info }
