package plainhttp

import (
	"errors"
	"io"
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/p2pcache/p2pcache/transport/internal/wire"
)

var (
	errMismatch = errors.New("precondition failed: the value does not match the request's conditional headers")
	errNoRange  = errors.New("the requested range is not satisfiable")
)

// conditional reports whether a GET has a condition, or asks for a part of the value.
func conditional(r *http.Request) bool {
	return wire.FirstValue(r.Header, "Range") != "" || wire.FirstValue(r.Header, "If-None-Match") != "" || wire.FirstValue(r.Header, "If-Match") != ""
}

// replyCondition replies with the part of the value that the request's conditions and range select.
func replyCondition(w http.ResponseWriter, r *http.Request, body *io.SectionReader) {
	normalizeConditions(r)
	if body.Size() == 0 && strings.HasPrefix(r.Header.Get("Range"), unitBytes+"-") {
		r.Header.Del("Range") // net/http would answer with the range "0--1"
	}
	to := &conditionWriter{ResponseWriter: w, request: r, noRange: "bytes */" + strconv.FormatInt(body.Size(), 10)}
	http.ServeContent(to, r, "", time.Time{}, body)
}

// normalizeConditions rewrites a request's conditions and range for http.ServeContent.
func normalizeConditions(r *http.Request) {
	joinLines(r.Header, "If-None-Match")
	joinLines(r.Header, "If-Match")
	if spec, ok := byteRange(r); ok {
		r.Header.Set("Range", spec)
	} else {
		r.Header.Del("Range")
	}
}

// joinLines joins the lines of a list field, because net/http reads only the first.
func joinLines(h http.Header, name string) {
	if lines := h[name]; len(lines) > 1 {
		h.Set(name, strings.Join(lines, ", "))
	}
}

const unitBytes = "bytes="

// byteRange returns the Range of r in a form that net/http reads correctly. It returns false if
// there is none, or if RFC 9110, section 14.2, says to ignore it: the method is not GET, or the
// unit is not bytes.
func byteRange(r *http.Request) (string, bool) {
	spec := wire.FirstValue(r.Header, "Range")
	if r.Method != http.MethodGet || len(spec) < len(unitBytes) || !strings.EqualFold(spec[:len(unitBytes)], unitBytes) {
		return "", false
	}
	parts := strings.Split(spec[len(unitBytes):], ",")
	for i, part := range parts {
		parts[i] = clampRange(part)
	}
	return unitBytes + strings.Join(parts, ","), true
}

// clampRange rewrites one range so that net/http handles it as the RFC says. Numbers that do not
// fit into an int64 are replaced. net/http would also answer a range of the last zero bytes, and
// accept signs.
func clampRange(part string) string {
	// most is the number of digits that always fit into an int64. beyond starts after the end of
	// any value.
	const most, beyond = len("999999999999999999"), "999999999999999999-"
	from, to, found := strings.Cut(part, "-")
	from, to = strings.TrimSpace(from), strings.TrimSpace(to) // as net/http does
	switch {
	case !found:
		return part // not a range: net/http refuses it
	case strings.Trim(from+to, "0123456789") != "":
		return "none"
	case from == "" && to != "" && strings.Trim(to, "0") == "", len(from) > most:
		return beyond
	case len(to) > most && from == "":
		return "0-"
	case len(to) > most:
		return from + "-"
	}
	return part
}

// conditionWriter replaces net/http's error replies by those of the protocol.
type conditionWriter struct {
	http.ResponseWriter
	request *http.Request
	noRange string // the Content-Range of a 416; if empty, that of net/http stays
	failed  bool
}

// WriteHeader implements http.ResponseWriter.
func (w *conditionWriter) WriteHeader(status int) {
	switch status {
	case http.StatusPreconditionFailed:
		w.fail(status, errMismatch)
	case http.StatusRequestedRangeNotSatisfiable:
		if w.noRange != "" {
			w.Header().Set("Content-Range", w.noRange)
		}
		w.fail(status, errNoRange)
	default:
		w.ResponseWriter.WriteHeader(status)
	}
}

func (w *conditionWriter) fail(status int, err error) {
	w.failed = true
	w.Header().Del("Content-Encoding") // these describe the value, and not the error's text
	w.Header().Del("Content-Disposition")
	writeError(w.ResponseWriter, w.request, status, wire.Refusal(wire.BadRequest, err))
}

// ReadFrom implements io.ReaderFrom. The SignedWriter needs the whole body in one call.
func (w *conditionWriter) ReadFrom(r io.Reader) (int64, error) {
	if w.failed {
		return io.Copy(io.Discard, r)
	}
	return io.Copy(w.ResponseWriter, r)
}

// Write implements http.ResponseWriter. It drops net/http's own error text.
func (w *conditionWriter) Write(b []byte) (int, error) {
	if w.failed {
		return len(b), nil
	}
	return w.ResponseWriter.Write(b)
}

// Unwrap is for http.ResponseController.
func (w *conditionWriter) Unwrap() http.ResponseWriter { return w.ResponseWriter }
