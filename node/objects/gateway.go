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
	"strconv"
	"strings"
	"time"

	"github.com/p2pcache/p2pcache/node"
)

func (g *Group) gateway() *node.Gateway {
	return &node.Gateway{
		Get: g.getWhole, ServeHTTP: g.serveHTTP, HeldAs: infoKey, HasTTL: isInfoKey,
		Remove:   func(ctx context.Context, key string) error { return g.Remove(ctx, key) },
		TTL:      func() time.Duration { return g.times.Load().TTL },
		ReadOnly: "the group holds objects, which come only from its origin: write the object there, and remove its key here",
	}
}

// maxOpens is how often an object is opened for one request, while it keeps changing.
const maxOpens = 3

// use opens an object, and calls read. It does both again if read fails with ErrChanged.
func (g *Group) use(ctx context.Context, key string, read func(*Object) error) (err error) {
	for range maxOpens {
		var o *Object
		if o, err = g.Open(ctx, key); err != nil {
			return err
		}
		err = read(o)
		if o.Close(); !errors.Is(err, ErrChanged) {
			return err
		}
	}
	return &node.OriginError{Err: err}
}

// MaxWholeBytes is the size of the largest object that node.Client.Get returns. See OpenThrough.
const MaxWholeBytes = 8 << 20

const notWhole = "the object must be read in chunks"

// getWhole answers a client that wants one value. That may be a part: see OpenThrough.
func (g *Group) getWhole(ctx context.Context, key string) (v node.Value, err error) {
	if _, _, isPart := parseKey(key); isPart {
		return g.getPart(ctx, key)
	}
	err = g.use(ctx, key, func(o *Object) error {
		if o.info.Size > MaxWholeBytes {
			return fmt.Errorf("%w: %s, because it has %d bytes", node.ErrTooLarge, notWhole, o.info.Size)
		}
		v = node.Value{Data: make([]byte, o.info.Size), TTL: o.ttl}
		_, err := o.ReadAt(v.Data, 0)
		return err
	})
	return v, err
}

// Client gets values from a cluster that it is no member of. A *node.Client is one.
type Client interface {
	Get(ctx context.Context, group, key string) (node.Value, error)
}

// NeedsOpen reports whether a Client's Get has failed because the key is an object with more than
// MaxWholeBytes.
func NeedsOpen(err error) bool {
	return errors.Is(err, node.ErrTooLarge) && strings.Contains(err.Error(), notWhole)
}

// OpenThrough is Group.Open for a program that is no member. The group must be one of objects.
func OpenThrough(ctx context.Context, c Client, group, key string) (*Object, error) {
	return open(ctx, func(ctx context.Context, key string) (node.Value, error) { return c.Get(ctx, group, key) }, key)
}

// serveHTTP answers a GET or HEAD. It writes nothing before it has the first bytes of the body. If
// a later chunk fails, the body is shorter than its Content-Length, and net/http ends the
// connection.
func (g *Group) serveHTTP(w http.ResponseWriter, r *http.Request, key string) error {
	return g.use(r.Context(), key, func(o *Object) error {
		reply := &objectReply{to: w, object: o, header: o.header()}
		if o.info.Size == 0 {
			r.Header.Del("Range") // for the last bytes, net/http would answer with the range "0--1"
		}
		http.ServeContent(reply, r, "", o.info.ModTime, o)
		if reply.err != nil && !reply.begun {
			return reply.err
		}
		reply.begin()
		return nil
	})
}

// passedOn are the fields of an Info that clients get. Others, such as cookies, may be meant for
// the cache alone.
var passedOn = []string{"Content-Type", "Content-Encoding", "Content-Disposition", "Etag", "Last-Modified", "Cache-Control"}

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
	// Without an Age, the next cache would keep the object for all of its max-age again.
	before, _ := strconv.Atoi(given.Get("Age"))
	if age := max(before, 0) + int(o.age/time.Second); age > 0 {
		h.Set("Age", strconv.Itoa(age))
	}
	return h
}

// objectReply holds back the header of a reply until its body begins.
type objectReply struct {
	to     http.ResponseWriter
	object *Object
	header http.Header
	status int
	begun  bool
	err    error // of the body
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
	maps.Copy(r.to.Header(), r.header)
	r.to.WriteHeader(cmp.Or(r.status, http.StatusOK))
}

func (r *objectReply) Write(b []byte) (int, error) {
	r.begin()
	return r.to.Write(b)
}

// ReadFrom gets the body from ServeContent. For one range, it learns the end, so that nothing
// behind that is read ahead.
func (r *objectReply) ReadFrom(body io.Reader) (n int64, _ error) {
	if limited, ok := body.(*io.LimitedReader); ok && limited.R == io.Reader(r.object) {
		n, r.err = r.object.writeNext(r, limited.N)
	} else {
		n, r.err = io.Copy(struct{ io.Writer }{r}, body)
	}
	return n, r.err
}
