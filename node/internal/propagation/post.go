package propagation

import (
	"sync"
	"time"

	"github.com/p2pcache/p2pcache/node/internal/message"
	"github.com/p2pcache/p2pcache/node/internal/order"
	"github.com/p2pcache/p2pcache/node/internal/peers"
	"github.com/p2pcache/p2pcache/node/internal/slow"
	"github.com/p2pcache/p2pcache/transport"
)

// Usually a key has one replica, and has not moved. Its write then needs no goroutine, and shares a
// request with other writes for that replica. If anything goes wrong, Propagate repeats the write,
// which is harmless because it keeps its version.

// maxPosts is how many requests to a replica may be in flight before further writes wait for a
// reply, and share the next request. With 1, the second of two writes would take two round trips.
const maxPosts = 4

// outbox has the writes that wait for a request. The zero value is empty.
type outbox struct {
	mu        sync.Mutex // guards following
	queued    map[route]*post
	inFlight  map[route]int
	gathering int // the calls of Gather that have not ended
}

// route is a replica in the view with a tag.
type route struct {
	to   *peers.Peer
	view uint64
}

// post is one request to a replica.
type post struct {
	route
	batch   []byte
	checked time.Time // when the earliest of its writes was applied
	began   slow.Time
	done    []func(isComplete bool)
}

// Post implements order.Config.Post.
func (f *Fanout) Post(hash uint64, applied message.Propagation, done func(isComplete bool)) bool {
	v := f.view()
	var two [2]*peers.Peer
	holders := v.AppendHolders(two[:0], hash)
	f.markAsOwn(&applied)
	size := message.RecordBytes + len(applied.Key) + len(applied.Data) + len(applied.Life)
	if len(holders) != 2 || !holders[0].IsSelf() || !v.IsUnmoved(hash) || size > message.MaxBatchBytes {
		return false
	}
	o, r := &f.outbox, route{holders[1], v.Tag}
	var full *post
	o.mu.Lock()
	if o.queued == nil {
		o.queued, o.inFlight = make(map[route]*post), make(map[route]int)
	}
	if p := o.queued[r]; p != nil && len(p.batch)+size > message.MaxBatchBytes {
		full = o.takeLocked(r)
	}
	p := o.queued[r]
	if p == nil {
		p = &post{route: r, batch: make([]byte, 0, size), checked: applied.Checked, began: f.Slow.Now()}
		o.queued[r] = p
	}
	if applied.Checked.Before(p.checked) {
		p.checked = applied.Checked
	}
	p.batch = applied.AppendTo(p.batch)
	p.done = append(p.done, done)
	due := o.dueLocked(r)
	o.mu.Unlock()
	f.send(full)
	f.send(due)
	return true
}

// Gather implements order.Config.Gather.
func (f *Fanout) Gather() (send func()) {
	o := &f.outbox
	o.mu.Lock()
	o.gathering++
	o.mu.Unlock()
	return func() {
		var all []*post
		o.mu.Lock()
		o.gathering--
		for r := range o.queued { // even if others still gather, or that might never end
			all = append(all, o.takeLocked(r))
		}
		o.mu.Unlock()
		for _, p := range all {
			f.send(p)
		}
	}
}

// dueLocked is takeLocked if a route has writes that need not wait. Otherwise it returns nil.
func (o *outbox) dueLocked(r route) *post {
	if o.gathering > 0 || o.inFlight[r] >= maxPosts || o.queued[r] == nil {
		return nil
	}
	return o.takeLocked(r)
}

// takeLocked returns the queued writes of a route, which the caller must pass to Fanout.send.
func (o *outbox) takeLocked(r route) *post {
	p := o.queued[r]
	delete(o.queued, r)
	o.inFlight[r]++
	return p
}

// send sends a request, unless p is nil. It does not block.
func (f *Fanout) send(p *post) {
	if p == nil {
		return
	}
	m := message.Entries{View: p.view, Expires: f.Clocks.ExpiryAt(p.to, p.checked), Data: p.batch}
	if !m.Post(p.to, f.Entries.Name, order.PropagationTimeout, func(codes []byte, ok bool) { f.endPost(p, codes, ok) }) {
		f.endPost(p, nil, false)
	}
}

// endPost sends the writes that have waited for a request, and reports the outcome of its own.
func (f *Fanout) endPost(p *post, codes []byte, ok bool) {
	o := &f.outbox
	o.mu.Lock()
	o.inFlight[p.route]--
	if o.inFlight[p.route] == 0 {
		delete(o.inFlight, p.route)
	}
	due := o.dueLocked(p.route)
	o.mu.Unlock()
	f.send(due)
	if ok {
		f.Slow.Waited(p.to.Name, slow.Replica, p.began)
	}
	for i, done := range p.done {
		done(ok && i < len(codes) && transport.Code(codes[i]) == transport.OK)
	}
}
