package groupcache

import (
	"bytes"
	"errors"
	"io"
)

// ByteView is an immutable view of a cached value. Pass it by value, like a [time.Time]. The zero
// ByteView is empty.
type ByteView struct {
	b []byte // shared with the cache
}

// Len returns the number of bytes.
func (v ByteView) Len() int { return len(v.b) }

// ByteSlice returns a copy of the bytes.
func (v ByteView) ByteSlice() []byte { return append([]byte{}, v.b...) }

// String returns the bytes as a string.
func (v ByteView) String() string { return string(v.b) }

// At returns the byte at index i.
func (v ByteView) At(i int) byte { return v.b[i] }

// Slice returns a view of the bytes in [from, to).
func (v ByteView) Slice(from, to int) ByteView { return ByteView{v.b[from:to]} }

// SliceFrom returns a view of the bytes from index from to the end.
func (v ByteView) SliceFrom(from int) ByteView { return ByteView{v.b[from:]} }

// Copy copies as many bytes as fit into dest, and returns the number copied.
func (v ByteView) Copy(dest []byte) int { return copy(dest, v.b) }

// Equal reports whether two views have the same bytes.
func (v ByteView) Equal(b2 ByteView) bool { return bytes.Equal(v.b, b2.b) }

// EqualString reports whether the view has the same bytes as s.
func (v ByteView) EqualString(s string) bool { return string(v.b) == s }

// EqualBytes reports whether the view has the same bytes as b2.
func (v ByteView) EqualBytes(b2 []byte) bool { return bytes.Equal(v.b, b2) }

// Reader returns a reader of the bytes.
func (v ByteView) Reader() io.ReadSeeker { return bytes.NewReader(v.b) }

// ReadAt implements [io.ReaderAt].
func (v ByteView) ReadAt(p []byte, off int64) (n int, err error) {
	if off < 0 {
		return 0, errors.New("groupcache: offset must not be negative")
	}
	return bytes.NewReader(v.b).ReadAt(p, off)
}

// WriteTo implements [io.WriterTo].
func (v ByteView) WriteTo(w io.Writer) (n int64, err error) {
	written, err := w.Write(v.b)
	if err == nil && written < len(v.b) {
		err = io.ErrShortWrite
	}
	return int64(written), err
}
