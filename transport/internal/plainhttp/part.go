package plainhttp

import (
	"bytes"
	"context"
	"io"
	"math"
	"net/http"
	"strconv"
	"strings"

	"github.com/p2pcache/p2pcache/transport/internal/wire"
)

// callForPart calls the Handler. If a client needs only a part of a value, it tells the Handler, so
// that the rest need not come from another member.
func (s *Server) callForPart(ctx context.Context, r *http.Request, memory *plainRequest, req wire.Request) wire.Response {
	if req.Op != wire.Get || req.Peer || req.Groupcache {
		return memory.call(ctx, req)
	}
	req.Part = partOf(r)
	resp := memory.call(ctx, req)
	tag := wire.FirstValue(r.Header, "If-Range")
	if resp.Whole == nil || tag == "" || r.Method == http.MethodHead || tag == string(appendETag(nil, *resp.Whole)) {
		return resp
	}
	memory.value.Release() // the value has changed, so the client gets all of it
	req.Part = nil
	return memory.call(ctx, req)
}

// partOf returns the part of a value that a client's request needs. It returns nil for the whole
// value, and for several ranges.
func partOf(r *http.Request) *wire.Part {
	spec, ranged := byteRange(r)
	switch {
	case !ranged && r.Method != http.MethodHead, acceptsProtobuf(r.Header["Accept"]):
		return nil
	case !ranged:
		return &wire.Part{}
	}
	first, last, found := strings.Cut(spec[len(unitBytes):], "-")
	from, badFrom := strconv.ParseUint(first, 10, 62)
	to, badTo := strconv.ParseUint(last, 10, 62)
	switch {
	case first == "" && badTo == nil:
		return &wire.Part{From: -int64(to), Bytes: int64(to)}
	case found && badFrom == nil && from > 0 && last == "":
		return &wire.Part{From: int64(from), Bytes: math.MaxInt64}
	case badFrom == nil && badTo == nil && from <= to:
		return &wire.Part{From: int64(from), Bytes: int64(to-from) + 1}
	}
	return nil
}

// content returns what the conditions and ranges of a request apply to. That is body, or the value
// of which body is the part that the client needs.
func content(r *http.Request, req *wire.Request, resp *wire.Response, body []byte) *io.SectionReader {
	if part := partOf(r); part != nil && resp.Whole != nil && !req.Peer {
		from, _ := part.In(resp.Whole.Bytes)
		return io.NewSectionReader(partReader{bytes.NewReader(body), from}, 0, resp.Whole.Bytes)
	}
	return io.NewSectionReader(bytes.NewReader(body), 0, int64(len(body)))
}

// partReader reads a part by the offsets of the whole value. Reads outside of the part fail.
type partReader struct {
	part *bytes.Reader
	from int64
}

// ReadAt implements io.ReaderAt.
func (r partReader) ReadAt(b []byte, at int64) (int, error) { return r.part.ReadAt(b, at-r.from) }
