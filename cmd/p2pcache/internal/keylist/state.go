package keylist

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"
)

// State is the path of a file that holds how many keys of a list are done.
type State string

// maxStateBytes is how much of the file is read. A longer file is no checkpoint.
const maxStateBytes = 1 << 10

// Load returns the number in the file, or 0 if there is no file yet.
func (s State) Load() (int64, error) {
	text, err := s.read()
	if errors.Is(err, fs.ErrNotExist) {
		return 0, nil
	}
	if err != nil {
		return 0, err
	}
	n, err := strconv.ParseInt(strings.TrimSpace(string(text)), 10, 64)
	if err != nil || n < 0 || len(text) > maxStateBytes {
		return 0, fmt.Errorf("invalid checkpoint %.40q: expected a line number; delete the file to start over", text)
	}
	return n, nil
}

// read rejects a pipe or a device, which may block, and which Save would replace.
func (s State) read() ([]byte, error) {
	info, err := os.Stat(string(s))
	if err != nil {
		return nil, err
	}
	if !info.Mode().IsRegular() {
		return nil, errors.New("the checkpoint must be a regular file, not a directory, a pipe or a device")
	}
	file, err := os.Open(string(s))
	if err != nil {
		return nil, err
	}
	defer file.Close()
	return io.ReadAll(io.LimitReader(file, maxStateBytes+1))
}

// Save writes n to the file. A reader finds either the old or the new number, even after a crash of
// the process.
func (s State) Save(n int64) error {
	file, err := os.CreateTemp(filepath.Dir(string(s)), filepath.Base(string(s))+".*")
	if err != nil {
		return err
	}
	_, err = fmt.Fprintln(file, n)
	if err = errors.Join(err, file.Close()); err == nil {
		err = os.Rename(file.Name(), string(s))
	}
	if err != nil {
		os.Remove(file.Name()) // the temporary file is of no use
	}
	return err
}

// Remove removes the file after all keys are done.
func (s State) Remove() error {
	if err := os.Remove(string(s)); !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	return nil
}
