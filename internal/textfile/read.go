package textfile

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"syscall"
	"time"
)

const (
	// readTimeout limits the reading of a pipe or a terminal, such as that of <(command).
	readTimeout = 5 * time.Second

	// writerTimeout is how long a named pipe may be without a writer.
	writerTimeout = time.Second

	// retryPause is for pipes that cannot be waited for.
	retryPause = 10 * time.Millisecond
)

var (
	errNoWriter = errors.New("the pipe is empty, and no process is writing to it")
	errTimeout  = fmt.Errorf("timed out after %v waiting for the end of the input", readTimeout)
)

// Read is [os.ReadFile] for a path that may be a device or a pipe by mistake. It fails if there are
// more than maxBytes, or if a pipe does not end within five seconds. Errors are a [*fs.PathError].
func Read(path string, maxBytes int64) ([]byte, error) {
	// Without O_NONBLOCK, opening a named pipe waits for a writer, and cannot be interrupted.
	file, err := os.OpenFile(path, os.O_RDONLY|syscall.O_NONBLOCK, 0)
	if err != nil {
		return nil, err
	}
	defer file.Close()
	info, err := file.Stat()
	if err != nil {
		return nil, err
	}
	source := &patientReader{file: file, opened: time.Now(), awaitsWriter: info.Mode()&fs.ModeNamedPipe != 0}
	_ = file.SetReadDeadline(source.opened.Add(readTimeout)) // regular files have no deadlines
	raw, err := io.ReadAll(io.LimitReader(source, maxBytes+1))
	if err != nil {
		return nil, err
	}
	if int64(len(raw)) > maxBytes {
		return nil, source.fail(fmt.Errorf("file exceeds the size limit of %d bytes", maxBytes))
	}
	return raw, nil
}

// patientReader reads a file that was opened with O_NONBLOCK.
type patientReader struct {
	file   *os.File
	opened time.Time

	// awaitsWriter is set for a pipe until it has had data. Before a writer opens a named pipe,
	// reads return io.EOF.
	awaitsWriter bool
}

func (r *patientReader) Read(b []byte) (int, error) {
	for {
		n, err := r.file.Read(b)
		wouldBlock := errors.Is(err, syscall.EAGAIN) // on macOS, Go does not wait for named pipes
		lacksWriter := r.awaitsWriter && errors.Is(err, io.EOF)
		waited := time.Since(r.opened)
		switch {
		case errors.Is(err, os.ErrDeadlineExceeded), wouldBlock && waited >= readTimeout:
			return 0, r.fail(errTimeout)
		case lacksWriter && waited >= writerTimeout:
			return 0, r.fail(errNoWriter)
		case !wouldBlock && !lacksWriter:
			r.awaitsWriter = false
			return n, err
		}
		time.Sleep(retryPause)
	}
}

func (r *patientReader) fail(cause error) error {
	return &fs.PathError{Op: "read", Path: r.file.Name(), Err: cause}
}
