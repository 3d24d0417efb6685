package objects

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"time"

	"github.com/p2pcache/p2pcache/node"
)

func (g *Group) gateway() *node.Gateway {
	return &node.Gateway{
		Get: g.getWhole, ServeHTTP: g.serveHTTP, HeldAs: heldAs, PartOf: partOf, HasTTL: isInfoKey, CountsDownloads: true,
		Remove:       func(ctx context.Context, key string) error { return g.Remove(ctx, key) },
		TTL:          func() time.Duration { return g.times.Load().TTL },
		KeyWithQuery: g.keyWithQuery,
		ReadOnly:     "object groups are read-only; write the object to the origin, then invalidate its key",
	}
}

// heldAs returns the key of the part that stands for a client's key: see OpenThrough. Node.Owners
// also calls it for the keys of localKey, which must stay as they are.
func heldAs(key string) string {
	_, isOwnInfo := parseOwnInfoKey(key)
	if _, _, isPart := parseKey(key); isPart || isOwnInfo {
		return key
	}
	return infoKey(key)
}

// partOf returns the object of a part, and the size that it has at least. An Info knows the size,
// and a chunk only its own end.
func partOf(key string, value []byte) (object string, bytes int64) {
	object, c, isPart := parseKey(key)
	switch {
	case !isPart:
		return "", 0
	case !isInfoKey(key):
		return object, c.offset + int64(c.length)
	}
	r, err := decodeRecord(value)
	if err != nil {
		return "", 0
	}
	return object, r.Size
}

// maxOpens is how often an object is opened for one request, while it keeps changing.
const maxOpens = 3

// opener is Group.Open, or stands in for it.
type opener func(ctx context.Context, key string) (*Object, error)

// use opens an object, and calls read. It does both again if read fails with ErrChanged.
func use(ctx context.Context, open opener, key string, read func(*Object) error) (err error) {
	for range maxOpens {
		var o *Object
		if o, err = open(ctx, key); err != nil {
			return err
		}
		err = read(o)
		if o.Close(); !errors.Is(err, ErrChanged) {
			return err
		}
	}
	return &node.OriginError{Err: fmt.Errorf("%w %d times in a row", err, maxOpens)}
}

// MaxWholeBytes is the size of the largest object that [node.Client.Get] returns. Use [OpenThrough]
// for larger ones.
const MaxWholeBytes = 8 << 20

const notWhole = "the object must be read in chunks"

// getWhole answers a client that wants one value. That may be a part: see OpenThrough.
func (g *Group) getWhole(ctx context.Context, key string) (v node.Value, err error) {
	if object, _, isPart := parseKey(key); isPart {
		return g.servePart(ctx, object, key)
	}
	ctx, d := g.beginDownload(ctx, key)
	err = use(ctx, g.Open, key, func(o *Object) error {
		if o.info.Size > MaxWholeBytes {
			return fmt.Errorf("%w: %s (%d bytes)", node.ErrTooLarge, notWhole, o.info.Size)
		}
		v = node.Value{Data: make([]byte, o.info.Size), TTL: o.ttl}
		_, err := o.ReadAt(v.Data, 0)
		return err
	})
	if err == nil {
		d.Sent(len(v.Data))
	}
	if NeedsOpen(err) {
		g.park(d)
	} else {
		d.end(err)
	}
	return v, err
}

// parkFor is how long a client may take to ask for the Info of an object that it cannot get whole.
const parkFor = time.Second

// park keeps a download for its client's next request, which is for the Info. That one would look
// like a hit, even if the Info was loaded for this download.
func (g *Group) park(d *download) {
	if _, taken := g.parked.LoadOrStore(d.key, d); !taken {
		time.AfterFunc(parkFor, func() {
			if g.parked.CompareAndDelete(d.key, d) {
				d.end(nil)
			}
		})
	}
}

// servePart answers a client of OpenThrough. Nothing tells which of its requests belong together.
// So the one for the Info counts as the download, and those for chunks add bytes and failures.
func (g *Group) servePart(ctx context.Context, object, key string) (node.Value, error) {
	ctx, d := g.beginDownload(ctx, object)
	v, err := g.getPart(ctx, key)
	if !isInfoKey(key) {
		if d.Sent(len(v.Data)); isFailure(err) {
			d.end(err)
		}
		return v, err
	}
	if parked, ok := g.parked.LoadAndDelete(object); ok {
		d = parked.(*download)
	}
	if r, _ := decodeRecord(v.Data); r != nil {
		d.Sent(len(r.head))
	}
	d.end(err)
	return v, err
}

// Client reads values from outside the cluster. [*node.Client] implements it.
type Client interface {
	Get(ctx context.Context, group, key string) (node.Value, error)
}

// NeedsOpen reports whether a [Client]'s Get failed because the object is larger than
// [MaxWholeBytes], and must be read with [OpenThrough].
func NeedsOpen(err error) bool {
	return errors.Is(err, node.ErrTooLarge) && strings.Contains(err.Error(), notWhole)
}

// OpenThrough is like [Group.Open] for a program that is not a member of the cluster. group must
// name an object group.
//
// It requests the Info and the chunks by their own keys. An object's key may contain zero bytes,
// but if it equals such a key, clients get that Info or chunk instead.
func OpenThrough(ctx context.Context, c Client, group, key string) (*Object, error) {
	return open(ctx, func(ctx context.Context, key string) (node.Value, error) { return c.Get(ctx, group, key) }, key)
}

// serveHTTP answers a GET or HEAD. It writes nothing before it has the first bytes of the body. If
// a later chunk fails, the body is shorter than its Content-Length, and net/http ends the
// connection.
func (g *Group) serveHTTP(w http.ResponseWriter, r *http.Request, key string) error {
	ctx, d := g.beginDownload(r.Context(), key)
	var cut error // why a reply that has begun is incomplete
	open := g.Open
	if wantsConfirmation(r.Header) {
		open = g.openConfirmed
	}
	err := use(g.hintFor(ctx, r), open, key, func(o *Object) error {
		o.limit = new(memoryLimit) // before the first read, so that all chunks count
		reply := &objectReply{to: w, group: g, request: r, object: o, download: d, header: o.header()}
		if o.info.Size == 0 {
			r.Header.Del("Range") // for the last bytes, net/http would answer with the range "0--1"
		}
		http.ServeContent(reply, r, "", o.info.ModTime, o)
		if reply.err != nil && !reply.begun {
			return reply.err
		}
		reply.begin()
		cut = reply.err
		return nil
	})
	d.end(cmp.Or(err, cut))
	return err
}
