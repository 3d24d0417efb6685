package wire

import (
	"errors"
	"io"
	"strings"
	"unsafe"
)

const (
	// trustedLength is how much memory a declared length may allocate before any byte has arrived.
	// A large body holds that much while it waits for the server's budget.
	trustedLength = 2 * MinLargeValue

	// minGrown is the least to which a buffer grows, unless the body is shorter or has no length.
	minGrown = 1 << 20

	// unknownLength is the first allocation for a body without a declared length.
	unknownLength = 4 << 10

	// readAtOnce limits a single read, and a single copy. A long one would keep a processor from
	// other goroutines, because the kernel copies everything that has arrived and may have to find
	// memory first.
	readAtOnce = 128 << 10
)

// ErrTooLong means that a body or a value is longer than its limit.
var ErrTooLong = errors.New("size limit exceeded")

// ReadBody reads all of body, up to limit bytes. length is the declared length, or negative if
// there is none. The buffer grows fourfold, and only when bytes arrive. A declared length alone
// therefore allocates at most trustedLength, and a large body is copied only a few times.
func ReadBody(body io.Reader, length int64, limit int) ([]byte, error) {
	if length > int64(limit) {
		return nil, ErrTooLong
	}
	end, size := int(length), min(int(length), trustedLength)
	if length < 0 {
		end, size = limit, min(limit, unknownLength)
	}
	b := make([]byte, 0, size)
	for {
		var err error
		b, err = fill(body, b)
		switch {
		case errors.Is(err, io.EOF) && (length < 0 || len(b) == end):
			return b, nil
		case errors.Is(err, io.EOF):
			return nil, io.ErrUnexpectedEOF
		case err != nil:
			return nil, err
		case len(b) == end:
			return b, atEnd(body)
		}
		size = min(end-len(b), 3*len(b)) + len(b)
		b = grow(b, max(size, min(int(length), minGrown)))
	}
}

// grow copies b into a buffer with the capacity room. It copies in parts, so that other goroutines
// can run in between.
func grow(b []byte, room int) []byte {
	to := make([]byte, 0, room)
	for len(b) > 0 {
		n := min(len(b), readAtOnce)
		to, b = append(to, b[:n]...), b[n:]
	}
	return to
}

// fill reads until b is full. It returns io.EOF if body ends there or earlier.
func fill(body io.Reader, b []byte) ([]byte, error) {
	for len(b) < cap(b) {
		n, err := body.Read(b[len(b):min(cap(b), len(b)+readAtOnce)])
		b = b[:len(b)+n]
		if err != nil {
			return b, err
		}
	}
	return b, nil
}

// atEnd returns an error if body has more bytes.
func atEnd(body io.Reader) error {
	switch n, err := io.ReadFull(body, make([]byte, 1)); {
	case n > 0:
		return ErrTooLong
	case err != io.EOF:
		return err
	}
	return nil
}

// ReadRestOfValue reads a value of the given length. begun is its beginning, which was read before.
// The caller must have memory for the whole value, because it is allocated at once.
func ReadRestOfValue(begun []byte, conn io.Reader, length int) ([]byte, error) {
	value, err := fill(conn, append(unzeroed(length), begun...))
	if err != nil {
		return nil, unexpected(err)
	}
	return value, nil
}

// pageLead is how far into its page a large value begins. If it began at the start, it would be
// slow to send on to a client, for the reason that package lru gives at its own pageLead.
const pageLead = 512

// unzeroed returns an empty slice with room for n bytes. Unlike that of make, its memory is not
// zeroed, which takes as long as to read a large value. Only a strings.Builder gives such memory.
func unzeroed(n int) []byte {
	var b strings.Builder
	b.Grow(pageLead + n)
	b.WriteByte(0) // the data of an empty string is unspecified
	return unsafe.Slice(unsafe.StringData(b.String()), pageLead+n)[pageLead:pageLead]
}
