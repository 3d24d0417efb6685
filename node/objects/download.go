package objects

import (
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"sync"
	"time"

	"github.com/p2pcache/p2pcache/internal/hook"
	"github.com/p2pcache/p2pcache/node"
)

// download is one request for an object. It travels in the request's context, so that it sees each
// part that is got for the request.
type download struct {
	hook.Download
	key   string
	ended sync.Once

	mu        sync.Mutex    // guards following
	forwarded forward       // empty as long as the origin was not asked
	staleAge  time.Duration // of the Info; 0 if it is fresh
	confirmed bool          // the origin has shown the last Info during the download
	inDoubt   bool          // the client has asked for that in vain
}

// forward is the reason why a request has reached the origin: see RFC 9211, section 2.2.
type forward string

const (
	forMiss    forward = "uri-miss" // the cluster had no Info
	forStale   forward = "stale"    // its Info had expired
	forPartial forward = "partial"  // it lacked a chunk
	forRequest forward = "request"  // the client has asked for a confirmation
)

// downloadKey names the group, because an origin may read another group with the same context.
type downloadKey struct{ group *Group }

func (g *Group) beginDownload(ctx context.Context, key string) (context.Context, *download) {
	d := &download{Download: hook.Of(g.Parts()).NewDownload(key), key: key}
	return context.WithValue(ctx, downloadKey{g}, d), d
}

// getNoted is node.Group.Get, and tells the context's download where the part came from.
func (g *Group) getNoted(ctx context.Context, key string) (node.Value, error) {
	d, ok := ctx.Value(downloadKey{g}).(*download)
	if !ok {
		return g.Parts().Get(ctx, key)
	}
	p, err := d.Get(ctx, key)
	switch {
	case key == infoKey(d.key):
		d.noteInfo(p)
	case err == nil && p.Loaded:
		d.forward(forPartial)
	}
	return node.Value{Data: p.Data, TTL: p.TTL}, err
}

func (d *download) noteInfo(p hook.Part) {
	if p.Loaded {
		why := forMiss
		if r, _ := decodeRecord(p.Data); r != nil && r.renewed {
			why = forStale
		}
		d.forward(why)
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.confirmed, d.staleAge = p.Loaded, 0; p.Stale {
		d.staleAge = max(p.Age, 1)
	}
}

// noteUnconfirmed notes that the origin has not answered for a client that wants a confirmation.
func (d *download) noteUnconfirmed() {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.forwarded, d.inDoubt, d.confirmed = forRequest, true, false
}

func (d *download) isConfirmed() bool {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.confirmed
}

// forward notes why the origin is asked. The first reason counts.
func (d *download) forward(why forward) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.forwarded == "" {
		d.forwarded = why
	}
}

// status returns the Cache-Status of a reply that begins now, and the age of the object's Info.
func (d *download) status(o *Object) (status string, age time.Duration) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if status = "p2pcache; hit"; d.forwarded != "" {
		status = "p2pcache; fwd=" + string(d.forwarded)
	}
	switch life := o.age + o.ttl; {
	case d.staleAge > 0:
		age = max(d.staleAge, life)
		return fmt.Sprintf(`%s; ttl=-%d; detail="stale"`, status, (age-life)/time.Second+1), age
	case d.inDoubt:
		return status + `; detail="unconfirmed"`, o.age
	case o.ttl > 0:
		return fmt.Sprintf("%s; ttl=%d", status, o.ttl/time.Second), o.age
	}
	return status, o.age
}

// end counts the download, which has ended with err. Only the first call counts.
func (d *download) end(err error) {
	d.ended.Do(func() { d.End(err) })
}

// isFailure reports whether an operator should know of err. A missing object is no failure, and
// neither is a client that has left.
func isFailure(err error) bool {
	return err != nil && !errors.Is(err, node.ErrNotFound) && !errors.Is(err, context.Canceled)
}

// countRead counts a read of an Object that has returned n and err. The first failure ends the
// download. d may be nil.
func (d *download) countRead(n int, err error) {
	if d == nil {
		return
	}
	if d.Sent(n); isFailure(err) && !errors.Is(err, fs.ErrClosed) {
		d.end(err)
	}
}

// countingWriter counts what is written as read.
type countingWriter struct {
	to       io.Writer
	download *download // or nil
	err      error     // of the last Write
}

func (w *countingWriter) Write(b []byte) (n int, _ error) {
	n, w.err = w.to.Write(b)
	w.download.countRead(n, nil)
	return n, w.err
}
