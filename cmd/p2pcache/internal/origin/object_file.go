package origin

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"mime"
	"net/http"
	"os"
	"path"

	"github.com/p2pcache/p2pcache/node/objects"
)

// fileObjects are the files in a directory as objects.
type fileObjects struct {
	*directory
	files files
}

// Objects implements Origin.
func (f files) Objects(group string) (Objects, error) {
	dir, err := f.directory(group)
	return fileObjects{dir, f}, err
}

// fileVersion leaves out the inode and the time of the last status change, because members may have
// copies of the directory.
func fileVersion(info fs.FileInfo) string {
	return fmt.Sprintf(`"%x-%x"`, info.ModTime().UnixNano(), info.Size())
}

func (f fileObjects) Stat(ctx context.Context, key string) (found objects.Info, err error) {
	err = f.find(ctx, key, func(_ *os.Root, _ string, info fs.FileInfo) error {
		found = objects.Info{Size: info.Size(), Version: fileVersion(info), ModTime: info.ModTime()}
		found.Header = http.Header{"Etag": {found.Version}}
		if kind := mime.TypeByExtension(path.Ext(key)); kind != "" {
			found.Header.Set("Content-Type", kind)
		}
		if f.files.now().Sub(info.ModTime()).Abs() < minAgeOfChange {
			found.Version = provisional(found.Version)
		}
		return nil
	})
	return found, err
}

func (f fileObjects) Read(ctx context.Context, key, version string, p []byte, offset int64) error {
	return f.find(ctx, key, func(root *os.Root, name string, _ fs.FileInfo) error {
		file, err := root.Open(name)
		if err != nil {
			return fileError(err)
		}
		defer file.Close()
		_, readErr := file.ReadAt(p, offset)
		info, err := file.Stat() // afterwards: the file may be written meanwhile
		if err == nil && (fileVersion(info) != validatorsIn(version) || errors.Is(readErr, io.EOF)) {
			return objects.ErrChanged
		}
		return errors.Join(readErr, err)
	})
}
