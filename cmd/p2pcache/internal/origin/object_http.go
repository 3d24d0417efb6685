package origin

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"net/http"
	"sync/atomic"
	"time"

	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/objects"
)

// httpObjects reads objects from an HTTP service with ranged GETs. Not every service answers HEAD.
// Stat is in object_stat.go, and Read in object_read.go.
type httpObjects struct {
	groupService
	maxSilence time.Duration // of one request; if zero, only that of the load is limited
	link       *link
	gaveUp     *atomic.Pointer[time.Time] // when a chunk has last failed with an internal error
}

// Objects implements Origin.
func (s service) Objects(group string) (Objects, error) {
	g, err := s.forGroup(group, 0)
	g.url.keepQuery = s.cfg.Query == KeepQuery
	g.cfg.Timeout = 0 // a body may take any time
	return httpObjects{g, s.cfg.Timeout, new(link), new(atomic.Pointer[time.Time])}, err
}

// answer is a reply that fits its request.
type answer struct {
	*http.Response
	part
	exchange
}

// errNoSuchRange is the errMisfit of a 416.
var errNoSuchRange = fmt.Errorf("HTTP status 416: %w", errMisfit)

func rangeField(first int64, length int) http.Header {
	return http.Header{"Range": {fmt.Sprintf("bytes=%d-%d", first, first+int64(length)-1)}}
}

// get sends a GET with some more fields, and calls read with the answer. It repeats both as the
// origin's retries allow.
func (h httpObjects) get(ctx context.Context, key string, fields http.Header, read func(answer) error) error {
	_, err := h.withRetries(ctx, key, func(ctx context.Context, target string) (none node.Value, _ error) {
		ctx, watch := newWatch(ctx, h.maxSilence)
		defer watch.end()
		req, err := h.request(ctx, target)
		if err != nil {
			return none, err
		}
		// Ranges count the bytes of one encoding, so net/http must not choose another one.
		req.Header.Set("Accept-Encoding", cmp.Or(req.Header.Get("Accept-Encoding"), "identity"))
		maps.Copy(req.Header, fields)
		asked := time.Now()
		reply, err := h.client.Do(req)
		if err != nil {
			return none, watch.explain(requestError(withoutURL(err)))
		}
		defer reply.Body.Close()
		p, err := h.check(ctx, key, req, reply, asked)
		if err != nil {
			return none, err
		}
		body := watch.body(reply.Body)
		if p.ranged {
			body.link = h.link
			defer body.leaveLink()
		}
		reply.Body = body
		return none, read(answer{reply, p, newExchange(reply.Header, asked, time.Now())})
	})
	return err
}

// check returns the part of an object that a reply has, or why it has none.
func (h httpObjects) check(ctx context.Context, key string, req *http.Request, reply *http.Response, asked time.Time) (part, error) {
	switch paused := h.pauses.note(key, reply, asked); {
	case h.isNotFound(reply.StatusCode):
		missing, err := h.notFound(key, reply, asked)
		objects.SetTTL(ctx, missing.TTL)
		return part{}, err
	case reply.StatusCode == http.StatusRequestedRangeNotSatisfiable:
		drain(reply)
		return part{}, errNoSuchRange
	case !hasContent(reply.StatusCode):
		return part{}, replyError(reply, paused)
	}
	return fit(req, reply)
}

// watch ends a request if the service is silent for too long. It runs only while the node waits for
// the service.
type watch struct {
	ctx    context.Context // of the request
	cancel context.CancelCauseFunc
	limit  time.Duration
	timer  *time.Timer // nil if there is no limit
}

var errSilent = fmt.Errorf("no data received within the origin's timeout: %w", context.DeadlineExceeded)

func newWatch(ctx context.Context, limit time.Duration) (context.Context, *watch) {
	w := &watch{limit: limit}
	if w.ctx, w.cancel = context.WithCancelCause(ctx); limit > 0 {
		w.timer = time.AfterFunc(limit, func() { w.cancel(errSilent) })
	}
	return w.ctx, w
}

func (w *watch) resume() {
	if w.timer != nil {
		w.timer.Reset(w.limit)
	}
}

func (w *watch) pause() {
	if w.timer != nil {
		w.timer.Stop()
	}
}

func (w *watch) end() {
	w.pause()
	w.cancel(nil)
}

// explain returns the error of a request, which may only say that it was cancelled.
func (w *watch) explain(err error) error {
	if errors.Is(context.Cause(w.ctx), errSilent) {
		return transportError{errSilent}
	}
	return err
}

// watchedBody is a body whose bytes are the progress of a load. Its errors are marked as those of
// the connection.
type watchedBody struct {
	io.ReadCloser
	watch *watch

	link   *link         // nil unless the body is a chunk
	waited time.Duration // for the service, in all reads
	isSlow bool          // link counts it

	readAt    time.Time // when the last read ended
	wasUnread bool      // for maxUnread
}

// maxUnread is for how long a body may wait for its reader before a break counts as the reader's
// fault. A service closes the connection of a body that waits for its turn for too long.
const maxUnread = time.Second

var errUnread = errors.New("download failed: the origin closed the connection while its response was waiting to be read")

func (w *watch) body(b io.ReadCloser) *watchedBody {
	w.pause()
	return &watchedBody{ReadCloser: b, watch: w, readAt: time.Now()}
}

func (b *watchedBody) Read(p []byte) (int, error) {
	began := time.Now()
	b.wasUnread = b.wasUnread || began.Sub(b.readAt) > maxUnread
	b.watch.resume()
	n, err := b.ReadCloser.Read(p)
	b.watch.pause()
	b.readAt = time.Now()
	if b.waited += b.readAt.Sub(began); n > 0 {
		node.Progress(b.watch.ctx)
		if b.link != nil && !b.isSlow && b.waited > slowChunk {
			b.isSlow = true
			b.link.slow.Add(1)
		}
	}
	if err != nil && !errors.Is(err, io.EOF) && !errors.Is(err, errMisfit) {
		if err = b.watch.explain(bodyError(err)); b.wasUnread && b.watch.ctx.Err() == nil {
			err = errUnread
		}
	}
	return n, err
}

func (b *watchedBody) leaveLink() {
	if b.isSlow {
		b.link.slow.Add(-1)
	}
}
