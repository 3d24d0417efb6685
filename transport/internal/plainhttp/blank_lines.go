package plainhttp

import (
	"bytes"
	"io"
	"strconv"
)

// BlankLineFilter drops the empty lines before each request of a connection. Some clients send one
// after a body, and RFC 9112, section 2.2, asks servers to ignore it. net/http does so only after a
// POST, and it reads ahead, so the filter must find the end of each request by itself. After
// anything unusual, it drops nothing more. The zero value is at the start of a request.
type BlankLineFilter struct {
	next part
	data int64 // bytes of a body or chunk that come before next

	line     [64]byte // the beginning of the current line
	lineUsed int

	length    int64 // from the current header
	isChunked bool
}

// part is what a BlankLineFilter expects.
type part uint8

const (
	partRequest part = iota
	partHeader
	partChunkSize
	partTrailer
	partUnknown // all that follows
)

// Read reads from the connection.
func (f *BlankLineFilter) Read(conn io.Reader, b []byte) (kept int, err error) {
	for {
		n, err := conn.Read(b)
		if kept = f.filter(b[:n]); kept > 0 || n == 0 || err != nil {
			return kept, err
		}
	}
}

// filter moves the bytes that it keeps to the front of b, and returns their number.
func (f *BlankLineFilter) filter(b []byte) (kept int) {
	for rest := b; len(rest) > 0; {
		if f.next == partRequest && f.data == 0 {
			if isLineEnd(rest[0]) {
				rest = rest[1:]
				continue
			}
			*f = BlankLineFilter{next: partHeader}
		}
		n := f.take(rest)
		kept += copy(b[kept:], rest[:n])
		rest = rest[n:]
	}
	return kept
}

func isLineEnd(c byte) bool { return c == '\r' || c == '\n' }

// take passes the data or the line at the start of b, and returns how many bytes of b that are.
func (f *BlankLineFilter) take(b []byte) int {
	if f.next == partUnknown {
		return len(b)
	}
	if f.data > 0 {
		n := min(f.data, int64(len(b)))
		f.data -= n
		return int(n)
	}
	text, rest, isWhole := bytes.Cut(b, []byte("\n"))
	f.lineUsed += copy(f.line[f.lineUsed:], text)
	if isWhole {
		f.endLine(bytes.TrimSuffix(f.line[:f.lineUsed], []byte("\r")))
		f.lineUsed = 0
	}
	return len(b) - len(rest)
}

func (f *BlankLineFilter) endLine(line []byte) {
	switch {
	case f.next == partChunkSize:
		digits, _, _ := bytes.Cut(line, []byte(";"))
		if size := f.parseLength(digits, 16); size > 0 {
			f.data = size + int64(len(lineEnd))
		} else if f.next != partUnknown {
			f.next = partTrailer
		}
	case len(line) > 0:
		f.readField(line)
	case f.next == partTrailer:
		f.next = partRequest
	case !f.isChunked:
		f.next, f.data = partRequest, f.length
	case f.length == 0:
		f.next = partChunkSize
	default: // which of the two fields counts depends on the version of HTTP
		f.next = partUnknown
	}
}

// readField notes what a line says about the end of the request. net/http closes the connection
// after lengths that differ, and after any other encoding than chunked.
func (f *BlankLineFilter) readField(line []byte) {
	name, value, _ := bytes.Cut(line, []byte(":"))
	is := func(field string) bool { return len(name) == len(field) && bytes.EqualFold(name, []byte(field)) }
	isFolded := line[0] == ' ' || line[0] == '\t'
	switch {
	case isFolded, is("Upgrade"):
		f.next = partUnknown
	case is("Content-Length"):
		f.length = f.parseLength(value, 10)
	case is("Transfer-Encoding"):
		f.isChunked = true
	}
}

// parseLength parses a number in the current line. If it cannot, the filter gives up.
func (f *BlankLineFilter) parseLength(text []byte, base int) int64 {
	n, err := strconv.ParseUint(string(bytes.Trim(text, " \t")), base, 62)
	if isCut := f.lineUsed == len(f.line); err != nil || isCut {
		f.next = partUnknown
		return 0
	}
	return int64(n)
}
