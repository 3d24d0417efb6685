// Package halfclose lets an HTTP request outlast the end of its connection's input.
//
// Tools such as socat and "nc -N" close their sending side, and then wait for the reply: see RFC
// 9112, section 9.6. Until a server writes, it cannot tell them from a client that has gone. So it
// keeps serving such requests, but only a limited number, and for a limited time.
package halfclose

import (
	"context"
	"net/http"
	"sync/atomic"
	"time"
)

// Patience is how long a request may take to begin its reply once its input has ended.
const Patience = 30 * time.Second

// One in connShare of a server's connections may wait like that. While an origin hangs, clients
// that time out and retry would otherwise leave none for hits and probes.
const connShare = 8

// Requests has the requests of a server whose input has ended. It is safe for concurrent use.
type Requests struct {
	MaxConns int             // of the server
	Stopping <-chan struct{} // closed when the server stops; may be nil
	waiting  atomic.Int64
}

// Await is called when the input of a request has ended, and returns when the request must end. ctx
// must end with the request, and when a write fails. isReplying tells whether a write has begun.
func (q *Requests) Await(ctx context.Context, isReplying *atomic.Bool) {
	if !isReplying.Load() {
		q.awaitPatiently(ctx)
	}
	if isReplying.Load() { // a client that has gone makes the writes fail
		select {
		case <-ctx.Done():
		case <-q.Stopping:
		}
	}
}

func (q *Requests) awaitPatiently(ctx context.Context) {
	defer q.waiting.Add(-1)
	if q.waiting.Add(1) > int64(max(q.MaxConns/connShare, 1)) {
		return
	}
	select {
	case <-ctx.Done():
	case <-q.Stopping:
	case <-time.After(Patience):
	}
}

// Serve calls next for a request of net/http, which ends a request's context with its input. next
// gets a context that ends as Await says.
func (q *Requests) Serve(next http.Handler, w http.ResponseWriter, r *http.Request) {
	ctx, cancel := context.WithCancel(context.WithoutCancel(r.Context()))
	defer cancel()
	reply := &replyWriter{ResponseWriter: w, cancel: cancel}
	stop := context.AfterFunc(r.Context(), func() {
		q.Await(ctx, &reply.hasBegun)
		cancel()
	})
	defer stop()
	next.ServeHTTP(reply, r.WithContext(ctx))
}

// replyWriter notes that a reply has begun, and ends the request if a write fails.
type replyWriter struct {
	http.ResponseWriter
	cancel   context.CancelFunc
	hasBegun atomic.Bool
}

// Write implements http.ResponseWriter.
func (w *replyWriter) Write(b []byte) (int, error) {
	w.hasBegun.Store(true)
	n, err := w.ResponseWriter.Write(b)
	if err != nil {
		w.cancel()
	}
	return n, err
}

// Flush implements http.Flusher.
func (w *replyWriter) Flush() { _ = w.FlushError() }

// FlushError is for http.ResponseController.
func (w *replyWriter) FlushError() error {
	w.hasBegun.Store(true)
	err := http.NewResponseController(w.ResponseWriter).Flush()
	if err != nil {
		w.cancel()
	}
	return err
}

// Unwrap is for http.ResponseController.
func (w *replyWriter) Unwrap() http.ResponseWriter { return w.ResponseWriter }
