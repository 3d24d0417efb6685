package main

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"math"
	"os"

	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/mistake"
)

// maxValueBytes is the highest limit for values that a group can have. Only the members know the
// limit of a particular group.
const maxValueBytes = math.MaxInt32

// readInput returns the content of a file, or of standard input for "-". It fails if the content is
// too large for any group.
func (s *session) readInput(path string) ([]byte, error) {
	if path == "-" {
		data, err := readValue(s.cmd.InOrStdin(), 0, maxValueBytes)
		if err != nil {
			return nil, fmt.Errorf("failed to read standard input: %w", err)
		}
		return data, nil
	}
	file, err := os.Open(path)
	if err != nil {
		return nil, mistake.Errorf("--file: %w", err)
	}
	defer file.Close()
	size, err := lengthOf(file)
	if err != nil {
		return nil, mistake.Errorf("--file %s: %w", path, err)
	}
	data, err := readValue(file, size, maxValueBytes)
	if err != nil {
		return nil, mistake.Errorf("--file %s: %w", path, err)
	}
	return data, nil
}

// lengthOf returns the size of a file, or 0 for a pipe. It refuses directories, and devices, which
// may never end.
func lengthOf(file *os.File) (int64, error) {
	info, err := file.Stat()
	switch {
	case err != nil:
		return 0, err
	case info.IsDir():
		return 0, errors.New("must be a file, not a directory")
	case info.Mode()&os.ModeDevice != 0 && !isInput(info):
		return 0, errors.New("must be a file, not a device; to read standard input, pass - as VALUE")
	case !info.Mode().IsRegular():
		return 0, nil
	}
	return info.Size(), nil
}

// isInput reports whether a device is standard input, as /dev/stdin may be, or the null device.
func isInput(device os.FileInfo) bool {
	input, err := os.Stdin.Stat()
	if err == nil && os.SameFile(input, device) {
		return true
	}
	null, err := os.Stat(os.DevNull)
	return err == nil && os.SameFile(null, device)
}

// readValue reads r to its end. It fails if r has more than most bytes. size is the expected
// length, or 0 if that is unknown. It need not be exact.
func readValue(r io.Reader, size, most int64) ([]byte, error) {
	if size > most {
		return nil, fmt.Errorf("value of %d bytes exceeds the maximum size of %d bytes", size, most)
	}
	limited := io.LimitReader(r, most+1)
	var data []byte
	var err error
	if size == 0 {
		data, err = io.ReadAll(limited)
	} else {
		known := bytes.NewBuffer(make([]byte, 0, size+bytes.MinRead))
		_, err = known.ReadFrom(limited)
		data = known.Bytes()
	}
	if err == nil && int64(len(data)) > most {
		err = fmt.Errorf("value exceeds the maximum size of %d bytes", most)
	}
	return data, err
}
