package origin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"strings"
	"time"

	"github.com/cespare/xxhash/v2"

	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/objects"
)

// httpObjects reads objects from an HTTP service with ranged GETs. Not every service answers HEAD.
type httpObjects struct{ groupService }

// Objects implements Origin.
func (s service) Objects(group string) (Objects, error) {
	g, err := s.forGroup(group, 0)
	g.url.keepQuery = s.cfg.Query == KeepQuery
	return httpObjects{g}, err
}

// get sends a GET with some more fields, and calls read with the reply. It repeats both as the
// origin's retries allow.
func (h httpObjects) get(ctx context.Context, key string, fields http.Header, read func(*http.Response, exchange) error) error {
	_, err := h.withRetries(ctx, key, func(ctx context.Context, target string) (none node.Value, _ error) {
		req, err := h.request(ctx, target)
		if err != nil {
			return none, err
		}
		// Ranges count the bytes of one encoding, so net/http must not choose another one.
		req.Header.Set("Accept-Encoding", cmp.Or(req.Header.Get("Accept-Encoding"), "identity"))
		for name, values := range fields {
			req.Header[name] = values
		}
		asked := time.Now()
		reply, err := h.client.Do(req)
		if err != nil {
			return none, requestError(withoutURL(err))
		}
		defer reply.Body.Close()
		switch paused := h.pause.note(reply, asked); {
		case h.isNotFound(reply.StatusCode):
			missing, err := h.notFound(key, reply, asked)
			objects.SetTTL(ctx, missing.TTL)
			return none, err
		case h.cfg.isS3() && isThrottling(reply.StatusCode):
			return none, throttledError{replyError(reply, paused)}
		case !isAnswerToRange(reply.StatusCode):
			return none, replyError(reply, paused)
		}
		return none, read(reply, newExchange(reply.Header, asked, time.Now()))
	})
	return err
}

func isAnswerToRange(status int) bool {
	return status == http.StatusOK || status == http.StatusPartialContent || status == http.StatusNotModified ||
		status == http.StatusRequestedRangeNotSatisfiable
}

// errNeedsWhole means that the reply to a range does not allow to read the object in chunks.
var errNeedsWhole = errors.New("origin answered with a part that was not asked for")

// errOtherTime means that a 304 has another Last-Modified than the Info that it confirms. S3 then
// has new fields for the same content. A server that compares only times may have an older file.
var errOtherTime = errors.New("origin confirmed a version with another Last-Modified")

// sourceField is the field of an Info that identifies the URL whose validators it has. After a
// redirect or a change of the origin, another URL could confirm them for other content.
const sourceField = "P2pcache-Source"

// Stat asks for the first byte. If the object cannot be read in chunks, it asks for all of it.
func (h httpObjects) Stat(ctx context.Context, key string) (info objects.Info, err error) {
	fields := http.Header{"Range": {"bytes=0-0"}}
	previous, known := objects.Previous(ctx)
	target, _ := h.url.url(key)
	source := fmt.Sprintf("%016x", xxhash.Sum64String(target)) // the URL may hold a password
	known = known && previous.Header.Get(sourceField) == source
	var held validators
	if known = known && previous.Version != "" && previous.Version == validatorsIn(previous.Version); known {
		for i, name := range keptFields {
			held[i] = previous.Header.Get(name)
		}
		held.makeConditional(&http.Request{Header: fields})
	}
	read := func(reply *http.Response, e exchange) (err error) {
		if known && reply.StatusCode == http.StatusNotModified && !wasRedirected(reply) {
			held.update(reply.Header)
			if was := previous.Header.Get("Last-Modified"); was != "" && was != reply.Header.Get("Last-Modified") {
				return errOtherTime
			}
			info, e.control = previous, directivesOf(reply.Header)
			info.Header.Del("Age")
			copyDescription(info.Header, reply.Header, "Cache-Control", "Expires", "Age")
			h.setLife(ctx, reply, e)
			return nil
		}
		h.setLife(ctx, reply, e)
		if info, err = describe(ctx, reply, e, previous); !wasRedirected(reply) {
			info.Header.Set(sourceField, source)
		}
		return err
	}
	if err = h.get(ctx, key, fields, read); errors.Is(err, errOtherTime) {
		known = false
		err = h.get(ctx, key, http.Header{"Range": fields["Range"]}, read)
	}
	if errors.Is(err, errNeedsWhole) {
		err = h.get(ctx, key, nil, read)
	}
	return info, err
}

// setLife tells the group for how long it may use the Info of a reply.
func (h httpObjects) setLife(ctx context.Context, reply *http.Response, e exchange) {
	f, forbidStale := h.freshness(reply, e)
	if f == doNotKeep && !e.control.forbidStoring() { // the chunks stay valid, if the next reply has their version
		f, forbidStale = 0, true
	}
	setStale(reply, e, forbidStale)
	objects.SetTTL(ctx, f.ttl())
}

// describingFields are kept with an Info.
var describingFields = []string{
	"Content-Type", "Content-Encoding", "Content-Disposition", "Etag", "Last-Modified", "Cache-Control", "Expires", "Age",
}

func copyDescription(to, from http.Header, names ...string) {
	for _, name := range names {
		if values := from[name]; len(values) > 0 {
			to[name] = values
		}
	}
}

// describe returns the Info in a reply, and gives the group the content that the reply has.
func describe(ctx context.Context, reply *http.Response, e exchange, previous objects.Info) (info objects.Info, err error) {
	part, ok := partOf(reply)
	info = objects.Info{Size: part.size, Version: versionOf(reply, part.size), Header: http.Header{}}
	info.ModTime, _ = parseDate(reply.Header.Get("Last-Modified"), e.read)
	copyDescription(info.Header, reply.Header, describingFields...)
	unreliable := !hasStrongETag(reply) && e.justChanged()
	switch {
	case reply.StatusCode == http.StatusOK && info.Version != "" && info.Version == previous.Version && !e.control.forbidStoring():
		info.Size = previous.Size
		return info, nil
	case reply.StatusCode == http.StatusOK:
		info.Size, err = objects.Deliver(ctx, transportReader{reply.Body}, part.size)
	case !ok || part.first != 0 || part.size < 0,
		!hasStrongETag(reply) && reply.Header.Get("Last-Modified") == "",                // a weak ETag may stay while bytes change
		part.size <= objects.MaxWholeBytes && (unreliable || e.control.forbidStoring()): // it may differ for each request
		drain(reply)
		return info, errNeedsWhole
	default:
		var head [1]byte
		_, err = io.ReadFull(reply.Body, head[:])
		err = bodyError(err)
		objects.SetHead(ctx, head[:])
		drain(reply)
	}
	if unreliable && info.Version != "" {
		info.Version = provisional(info.Version)
	}
	return info, err
}

// transportReader marks the errors of a body as those of the connection.
type transportReader struct{ io.Reader }

func (r transportReader) Read(p []byte) (int, error) {
	n, err := r.Reader.Read(p)
	if err != io.EOF { //nolint:errorlint // as io.Reader defines it
		err = bodyError(err)
	}
	return n, err
}

// part is where the body of a reply lies in the object. size is negative if it is not known.
type part struct{ first, last, size int64 }

// partOf returns false if a reply has no bytes of the object, or does not say which.
func partOf(reply *http.Response) (p part, ok bool) {
	if reply.StatusCode == http.StatusOK {
		return part{0, reply.ContentLength - 1, reply.ContentLength}, true
	}
	_, err := fmt.Sscanf(strings.ToLower(reply.Header.Get("Content-Range")), "bytes %d-%d/%d", &p.first, &p.last, &p.size)
	if err != nil || reply.StatusCode != http.StatusPartialContent || p.first < 0 || p.last < p.first || p.size <= p.last {
		return part{size: -1}, false
	}
	return p, true
}

func hasStrongETag(reply *http.Response) bool {
	tag := reply.Header.Get("Etag")
	return tag != "" && !strings.HasPrefix(tag, "W/")
}

// versionOf returns what identifies the content of a reply. It is empty if nothing does. Validators
// are valid only for their URL, so the path of a redirect counts too.
func versionOf(reply *http.Response, size int64) string {
	validators := reply.Header.Get("Etag")
	if !hasStrongETag(reply) {
		validators += reply.Header.Get("Last-Modified")
	}
	if validators == "" {
		return ""
	}
	if wasRedirected(reply) {
		validators += " " + reply.Request.URL.EscapedPath()
	}
	return fmt.Sprintf("%016x-%d", xxhash.Sum64String(validators+" "+reply.Header.Get("Content-Encoding")), size)
}

// Read asks for a range. A service may send less than that, or the whole object.
func (h httpObjects) Read(ctx context.Context, key, version string, p []byte, offset int64) (err error) {
	for len(p) > 0 && err == nil {
		fields := http.Header{"Range": {fmt.Sprintf("bytes=%d-%d", offset, offset+int64(len(p))-1)}}
		err = h.get(ctx, key, fields, func(reply *http.Response, _ exchange) error {
			n, err := readPart(reply, validatorsIn(version), p, offset)
			if err == nil {
				p, offset = p[n:], offset+n
			}
			return err
		})
		// A download that fails loses all that it has got, so a chunk waits for the end of a pause
		// or of throttling. The deadline of the load limits that.
		switch _, throttled := errors.AsType[throttledError](err); {
		case err == nil, errors.Is(err, objects.ErrChanged):
		case h.pause.isOn() && sleep(ctx, pausedInterval), throttled && ctx.Err() == nil:
			err = nil
		}
	}
	return err
}

// readPart reads what a reply has of the bytes of a version from an offset on.
func readPart(reply *http.Response, version string, p []byte, offset int64) (n int64, err error) {
	part, ok := partOf(reply)
	switch {
	case reply.StatusCode == http.StatusRequestedRangeNotSatisfiable:
		return 0, objects.ErrChanged
	case !ok:
		return 0, errNeedsWhole
	case version == "" || versionOf(reply, part.size) != version:
		return 0, objects.ErrChanged
	case offset < part.first || offset > part.last:
		return 0, errNeedsWhole
	}
	n = min(int64(len(p)), part.last+1-offset)
	if _, err = io.CopyN(io.Discard, reply.Body, offset-part.first); err == nil {
		_, err = io.ReadFull(reply.Body, p[:n])
	}
	return n, bodyError(err)
}
