package origin

import (
	"errors"
	"fmt"
	"io"
	"net/http"
	"regexp"
	"strconv"
	"strings"

	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/sanitize"
)

var (
	// errMisfit means that a reply is no answer to its request. Nothing in it can be believed.
	errMisfit = errors.New("the origin's response does not match the request")

	// errNotConfirmed is the errMisfit of a 304 that is about another version than the request.
	errNotConfirmed = fmt.Errorf("%w: its ETag or Last-Modified differs", errMisfit)
)

// part is where the body of a reply lies in the value.
type part struct {
	first, length int64 // length is negative if it is not known
	size          int64 // of the value; negative if it is not known
	ranged        bool  // the service has told this in a Content-Range
}

func (p part) isWhole() bool { return p.first == 0 && p.length == p.size }

// fit checks a reply with a status of hasContent against its request, and returns the part that it
// has. That includes the first byte of the request's range. If the request has none, it is the
// whole value. A body that turns out to have another length fails when it is read. fit also
// applies restrictByStatus.
func fit(req *http.Request, reply *http.Response) (p part, err error) {
	restrictByStatus(reply)
	if reply.StatusCode == http.StatusNotModified {
		err = checkConfirmation(req, reply)
	} else if p = partOf(reply); !p.answers(req) || isFragment(req, reply) {
		err = errMisfit
	} else if p.length >= 0 && reply.ContentLength < 0 && !reply.Uncompressed {
		reply.Body = &exactBody{reply.Body, p.length}
	}
	if err == nil {
		return p, nil
	}
	what := reply.Status
	if told := reply.Header.Get("Content-Range"); told != "" {
		what += fmt.Sprintf(" with Content-Range %.60q", told)
	}
	return part{}, fmt.Errorf("HTTP status %s: %w", sanitize.Line(what), err)
}

// checkConfirmation checks a 304. Some stores send one if either condition holds, and a server that
// compares times confirms a file that was replaced by an older one (RFC 9111, section 4.3.4).
func checkConfirmation(req *http.Request, reply *http.Response) error {
	conditional := false
	for i, condition := range conditions { // the ETag is first, and overrules the time
		held, told := req.Header.Get(condition), reply.Header.Get(keptFields[i])
		switch conditional = conditional || held != ""; {
		case held == "" || told == "":
		case bare(held) != bare(told):
			return errNotConfirmed
		case !wasRedirected(reply):
			return nil
		}
	}
	if !conditional || wasRedirected(reply) { // a redirect is followed without conditions
		return errMisfit
	}
	return nil
}

// encodingSuffix matches what Apache, Jetty and Caddy add to the ETag of a compressed reply.
var encodingSuffix = regexp.MustCompile(`--?(gzip|br|deflate|zstd)$`)

// bare returns a validator without what servers add to an ETag in one reply, and omit in another.
func bare(validator string) string {
	return encodingSuffix.ReplaceAllString(strings.Trim(strings.TrimPrefix(validator, "W/"), `"`), "")
}

// partOf returns the part that a 2xx claims to have. It is empty if the claim is impossible.
// The status decides nothing if there is a Content-Range: some stores answer a range with 200.
func partOf(reply *http.Response) part {
	told := strings.ToLower(reply.Header.Get("Content-Range"))
	whole := part{length: reply.ContentLength, size: reply.ContentLength}
	isOK := reply.StatusCode != http.StatusPartialContent
	if told == "" && isOK { // Sscanf is slow to fail
		return whole
	}
	p, last := part{ranged: true, size: -1}, int64(-1)
	fields, _ := fmt.Sscanf(strings.Replace(told, "=", " ", 1), "bytes %d-%d/%d", &p.first, &last, &p.size)
	p.length = last + 1 - p.first
	switch {
	case isOK && fields < 2: // APIs use the field with other units, such as items
		return whole
	case fields == 3 && p.first >= 0 && p.length > 0 && last < p.size && (reply.ContentLength < 0 || reply.ContentLength == p.length):
		return p
	case isOK && reply.ContentLength >= 0 && reply.ContentLength == p.size:
		return whole
	}
	return part{ranged: true, size: -1}
}

// answers reports whether a part is what a request has asked for.
func (p part) answers(req *http.Request) bool {
	from, _, _ := strings.Cut(strings.TrimPrefix(req.Header.Get("Range"), "bytes="), "-")
	first, err := strconv.ParseInt(from, 10, 64)
	if err != nil {
		return p.isWhole()
	}
	return !p.ranged || p.first <= first && first < p.first+p.length
}

// exactBody is a body without a Content-Length whose length is known. net/http takes the end of a
// connection for the end of such a body.
type exactBody struct {
	io.ReadCloser
	left int64
}

func (b *exactBody) Read(p []byte) (int, error) {
	n, err := b.ReadCloser.Read(p)
	if b.left -= int64(n); b.left == 0 && err == nil { // the caller may not read again
		var more int
		more, err = io.ReadFull(b.ReadCloser, make([]byte, 1))
		b.left -= int64(more)
	}
	switch {
	case b.left < 0:
		return 0, fmt.Errorf("body is longer than its Content-Range: %w", errMisfit)
	case b.left > 0 && errors.Is(err, io.EOF):
		return n, io.ErrUnexpectedEOF
	}
	return n, err
}
