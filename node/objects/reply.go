package objects

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"os"
	"strconv"
	"strings"
	"time"
)

// passedOn are the fields of an Info that clients get. Others, such as cookies, may be meant for
// the cache alone.
var passedOn = []string{
	"Content-Type", "Content-Encoding", "Content-Disposition", "Etag", "Last-Modified", "Cache-Control", "Expires", "Age",
	"Access-Control-Allow-Origin", "Access-Control-Expose-Headers",
}

func (o *Object) header() http.Header {
	// An object may be a page. It must not run with the rights of the node's own pages.
	h := http.Header{
		"Content-Security-Policy": {"sandbox"}, "X-Content-Type-Options": {"nosniff"}, "Content-Type": {"application/octet-stream"},
	}
	if version := o.info.Version; version != "" {
		h.Set("Etag", fmt.Sprintf(`"%.16x"`, sha256.Sum256([]byte(version))))
	}
	given := make(http.Header, len(o.info.Header))
	for name, values := range o.info.Header {
		given[http.CanonicalHeaderKey(name)] = values
	}
	for _, name := range passedOn {
		if values := given[name]; len(values) > 0 {
			h[name] = values
		}
	}
	if tag := h.Get("Etag"); tag != "" {
		h.Set("Etag", quoteETag(tag))
	}
	// Expires is a time on the origin's clock, so it gives a lifetime only with the origin's Date.
	if date := given.Get("Date"); date != "" && h.Get("Expires") != "" {
		h.Set("Date", date)
	}
	return h
}

// quoteETag adds the quotes that some origins omit. Without them, the ETag would match no
// If-None-Match or If-Range.
func quoteETag(tag string) string {
	if strings.Contains(tag, `"`) {
		return tag
	}
	if opaque, isWeak := strings.CutPrefix(tag, "W/"); isWeak {
		return `W/"` + opaque + `"`
	}
	return `"` + tag + `"`
}

// addAge adds the time that an object has spent in this cache. Otherwise the next cache would keep
// it for all of its max-age again.
func addAge(h http.Header, here time.Duration) {
	before, _ := strconv.ParseInt(h.Get("Age"), 10, 32)
	age := time.Duration(max(before, 0))*time.Second + here
	if h.Del("Age"); age < time.Second {
		return
	}
	h.Set("Age", strconv.FormatInt(int64(age/time.Second), 10))
	// The next cache takes the Age off the time from Date to Expires.
	if h.Get("Expires") != "" && h.Get("Date") == "" {
		h.Set("Date", time.Now().Add(-age).UTC().Format(http.TimeFormat))
	}
}

// objectReply holds back the header of a reply until its body begins.
type objectReply struct {
	to       http.ResponseWriter
	group    *Group
	request  *http.Request
	object   *Object
	download *download
	header   http.Header
	status   int
	begun    bool
	err      error // of the body
}

func (r *objectReply) Header() http.Header { return r.header }

func (r *objectReply) WriteHeader(status int) { r.status = status }

func (r *objectReply) begin() {
	if r.begun {
		return
	}
	if r.begun = true; r.status == http.StatusOK { // ServeContent omits it if there is an encoding
		r.header.Set("Content-Length", strconv.FormatInt(r.object.info.Size, 10))
	}
	status, age := r.download.status(r.object)
	r.header.Set("Cache-Status", status)
	addAge(r.header, age)
	maps.Copy(r.to.Header(), r.header)
	r.to.WriteHeader(cmp.Or(r.status, http.StatusOK))
}

func (r *objectReply) Write(b []byte) (int, error) {
	r.begin()
	n, err := r.to.Write(b)
	r.download.Sent(n)
	switch {
	case err == nil:
		return n, nil
	case errors.Is(err, os.ErrDeadlineExceeded):
		return n, fmt.Errorf("the client is reading too slowly: %w", err)
	}
	return n, context.Canceled // the client has hung up
}

// ReadFrom gets the body from ServeContent. For one range, it learns the end, so that nothing
// behind that is read ahead.
func (r *objectReply) ReadFrom(body io.Reader) (n int64, _ error) {
	if limited, ok := body.(*io.LimitedReader); ok && limited.R == io.Reader(r.object) {
		if r.err = r.confirm(r.object.behindFirstChunk(limited.N)); r.err == nil {
			n, r.err = r.object.writeNext(r, limited.N)
		}
	} else if r.err = r.confirm(rangesOf(r.request, r.object.info.Size)...); r.err == nil {
		n, r.err = io.Copy(struct{ io.Writer }{r}, body)
	}
	return n, r.err
}

// confirm fails if some bytes of the reply are not cached, and the origin no longer has them.
func (r *objectReply) confirm(needed ...span) error {
	if r.download.isConfirmed() {
		return nil
	}
	return r.group.loadLastLacking(r.object, needed)
}

// rangesOf returns the ranges that a request asks for. It leaves out those that are not valid.
func rangesOf(r *http.Request, size int64) (spans []span) {
	list, _ := strings.CutPrefix(r.Header.Get("Range"), "bytes=")
	for text := range strings.SplitSeq(list, ",") {
		first, last, _ := strings.Cut(text, "-")
		from, noFrom := strconv.ParseInt(strings.TrimSpace(first), 10, 64)
		to, noTo := strconv.ParseInt(strings.TrimSpace(last), 10, 64)
		switch {
		case noFrom != nil && noTo == nil && to > 0:
			spans = append(spans, span{max(0, size-to), size})
		case noFrom == nil && noTo != nil && from < size:
			spans = append(spans, span{from, size})
		case noFrom == nil && from <= to && from < size:
			spans = append(spans, span{from, min(to, size-1) + 1})
		}
	}
	return spans
}
