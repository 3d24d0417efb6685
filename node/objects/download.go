package objects

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/p2pcache/p2pcache/node"
)

// download is one request for an object. It travels in the request's context, so that it sees each
// part that is got for the request.
type download struct {
	*node.Download
	key string

	mu        sync.Mutex    // guards following
	forwarded forward       // empty as long as the origin was not asked
	staleAge  time.Duration // of the Info; 0 if it is fresh
}

// forward is the reason why a request has reached the origin: see RFC 9211, section 2.2.
type forward string

const (
	forMiss    forward = "uri-miss" // the cluster had no Info
	forStale   forward = "stale"    // its Info had expired, or was of an old version
	forPartial forward = "partial"  // it lacked a chunk
	forRequest forward = "request"  // the client has asked for a confirmation
)

// downloadKey names the group, because an origin may read another group with the same context.
type downloadKey struct{ group *Group }

func (g *Group) beginDownload(ctx context.Context, key string) (context.Context, *download) {
	d := &download{Download: node.NewDownload(g.Parts(), key), key: key}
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
	case err != nil:
	case key == infoKey(d.key):
		d.noteInfo(p)
	case p.Loaded:
		d.forward(forPartial)
	}
	return p.Value, err
}

func (d *download) noteInfo(p node.Part) {
	if p.Loaded {
		d.forward(forMiss)
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.staleAge = 0; p.Stale {
		d.staleAge = max(p.Age, 1)
	}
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
		return fmt.Sprintf("%s; ttl=-%d", status, (age-life)/time.Second+1), age
	case o.ttl > 0:
		return fmt.Sprintf("%s; ttl=%d", status, o.ttl/time.Second), o.age
	}
	return status, o.age
}

// end counts the download, which has ended with err.
func (d *download) end(err error) {
	if !isFailure(err) {
		err = nil
	}
	d.End(err)
}

// isFailure reports whether an operator should know of err. A missing object is no failure, and
// neither is a client that has left.
func isFailure(err error) bool {
	return err != nil && !errors.Is(err, node.ErrNotFound) && !errors.Is(err, context.Canceled)
}
