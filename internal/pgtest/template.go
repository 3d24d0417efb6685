//go:build unix

package pgtest

import (
	"io/fs"
	"os"
	"path/filepath"
	"sync"
	"testing"
)

// template is the data directory that initdb has made for this process. initdb takes a second of
// CPU time, and a copy a tenth of that. It is kept in memory, so that nothing has to remove it.
var template struct {
	mu    sync.Mutex     // guards files
	files []templateFile // each directory comes before its content
}

type templateFile struct {
	path    string // relative to the server's directory
	isDir   bool
	content []byte
}

// initData makes the server's data directory.
func (s *Server) initData(t testing.TB) {
	t.Helper()
	template.mu.Lock()
	defer template.mu.Unlock()
	if template.files != nil {
		if err := s.writeFiles(template.files); err != nil {
			t.Fatal(err)
		}
		return
	}

	s.run(t, "initdb", "--pgdata=data", "--username=postgres", "--auth=trust", "--encoding=UTF8", "--no-locale",
		"--no-sync", "--wal-segsize=1")
	files, err := readFiles(os.DirFS(s.Dir), "data")
	if err != nil {
		t.Fatal(err)
	}
	template.files = files
}

// Image is the data of a server, from which others start. That is cheaper than to run the same SQL
// on each. It is safe for concurrent use.
type Image struct{ files []templateFile }

// Save stops a server, and returns its data.
func (s *Server) Save(t testing.TB) *Image {
	t.Helper()
	s.Stop()
	files, err := readFiles(os.DirFS(s.Dir), "data")
	if err != nil {
		t.Fatal(err)
	}
	return &Image{files}
}

// Start is like the function Start, for a server with a copy of the data.
func (im *Image) Start(t testing.TB, settings ...string) *Server {
	t.Helper()
	s := newServer(t, settings)
	if err := s.writeFiles(im.files); err != nil {
		t.Fatal(err)
	}
	s.Resume(t)
	return s
}

func readFiles(from fs.FS, dir string) (files []templateFile, _ error) {
	err := fs.WalkDir(from, dir, func(path string, entry fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		file := templateFile{path: path, isDir: entry.IsDir()}
		if !file.isDir {
			file.content, err = fs.ReadFile(from, path)
		}
		files = append(files, file)
		return err
	})
	return files, err
}

func (s *Server) writeFiles(files []templateFile) error {
	for _, file := range files {
		path := filepath.Join(s.Dir, file.path)
		var err error
		if file.isDir {
			err = os.Mkdir(path, 0o700)
		} else {
			err = os.WriteFile(path, file.content, 0o600)
		}
		if err == nil && s.user != nil {
			err = os.Chown(path, int(s.user.Uid), int(s.user.Gid))
		}
		if err != nil {
			return err
		}
	}
	return nil
}
