package plainhttp

import (
	"context"
	"io"
	"math"
	"net/http"
	"sync"
	"time"

	"github.com/p2pcache/p2pcache/transport/internal/auth"
	"github.com/p2pcache/p2pcache/transport/internal/endpoint"
	"github.com/p2pcache/p2pcache/transport/internal/limits"
	"github.com/p2pcache/p2pcache/transport/internal/wire"
)

// plainRequest is a request in plain HTTP, and the memory of its values.
type plainRequest struct {
	server *Server
	limits.Consumer
	body, value *limits.Reservation

	mu      sync.Mutex  // guards the fields below
	ended   bool        // the connection may have the next request already
	watch   *time.Timer // looks whether the store still holds the reply's value
	evicted *limits.Reservation
}

// newPlainRequest starts to track the memory of r. The caller must call release.
func (s *Server) newPlainRequest(w http.ResponseWriter, r *http.Request) *plainRequest {
	p := &plainRequest{server: s}
	p.Close = func() {
		if p.interrupt(w) {
			s.LogSlow(r.RemoteAddr)
		}
	}
	return p
}

// interrupt makes the request's reads and writes fail. It returns false if the request has ended.
func (p *plainRequest) interrupt(w http.ResponseWriter) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.ended {
		return false
	}
	// A ResponseWriter without deadlines belongs to another server, which has its own limits.
	control := http.NewResponseController(w)
	_ = control.SetReadDeadline(endpoint.LongAgo)
	_ = control.SetWriteDeadline(endpoint.LongAgo)
	return true
}

func (p *plainRequest) release() {
	p.mu.Lock()
	p.ended = true
	if p.watch != nil {
		p.watch.Stop()
	}
	p.evicted.Release()
	p.mu.Unlock()
	p.body.Release()
	p.value.Release()
}

// call calls the Handler once there is memory for the values that it is expected to return.
func (p *plainRequest) call(ctx context.Context, r wire.Request) wire.Response {
	expected, refused := p.server.ReserveExpected(ctx, &p.Consumer, &r, 0)
	if refused != nil {
		return *refused
	}
	defer expected.Release()
	resp := p.server.Serve(ctx, r)
	if resp.Items == nil {
		if !p.watchStored(&r, resp.Value) {
			p.value = p.server.ChargeValue(&p.Consumer, r.Peer, &resp, resp.Value)
		}
		return resp
	}
	resp.Items = wire.OmitExcess(resp.Items)
	if length := wire.ValuesLength(resp.Items); length >= wire.MinLargeValue {
		p.value = p.server.Transit.Charge(limits.Reservation{Consumer: &p.Consumer, Side: limits.SideOf(r.Peer), Bytes: length})
	}
	return resp
}

// watchEvery is how often a reply looks whether the store still holds its value.
const watchEvery = time.Second

// watchStored reports whether a long value is in the Handler's store. If so, it counts as memory in
// transit only from when the store drops it. From then on, the reply alone keeps it in memory.
func (p *plainRequest) watchStored(r *wire.Request, value []byte) bool {
	s := p.server
	if len(value) < limits.WriteStep || s.Storing == nil || !s.Storing.Stores(r.Group, r.Key, value) {
		return false
	}
	group, key, peer := r.Group, r.Key, r.Peer
	p.mu.Lock()
	defer p.mu.Unlock()
	p.watch = time.AfterFunc(watchEvery, func() {
		stored := s.Storing.Stores(group, key, value)
		p.mu.Lock()
		defer p.mu.Unlock()
		switch {
		case p.ended:
		case stored:
			p.watch.Reset(watchEvery)
		default:
			p.evicted = s.ChargeValue(&p.Consumer, peer, &wire.Response{}, value)
		}
	})
	return true
}

// trackWriter returns w. If the reply may take memory, it returns a writer that notices whether the
// client reads.
func (p *plainRequest) trackWriter(w http.ResponseWriter) http.ResponseWriter {
	if p.value == nil && p.watch == nil {
		return w
	}
	if signed, ok := w.(*auth.SignedWriter); ok { // it needs the whole body in one Write
		signed.ResponseWriter = consumerWriter{signed.ResponseWriter, &p.Consumer}
		return signed
	}
	return consumerWriter{w, &p.Consumer}
}

// consumerWriter writes in parts, and sets the client a deadline for each.
type consumerWriter struct {
	http.ResponseWriter
	consumer *limits.Consumer
}

// Write implements http.ResponseWriter.
func (w consumerWriter) Write(b []byte) (written int, err error) {
	defer w.consumer.ExpectProgress(0)
	for err == nil && written < len(b) {
		part := b[written:min(written+limits.WriteStep, len(b))]
		w.consumer.ExpectProgress(len(part))
		var n int
		n, err = w.ResponseWriter.Write(part)
		written += n
	}
	return written, err
}

// Unwrap is for http.ResponseController.
func (w consumerWriter) Unwrap() http.ResponseWriter { return w.ResponseWriter }

// trackBody makes a request's body reserve memory once its first bytes have arrived. If the
// declared length can be trusted, the whole body is reserved at once. Bodies that each held a part
// could block each other.
func (p *plainRequest) trackBody(r *http.Request, side limits.Side, body *pacedBody, sig *auth.Signature) *pacedBody {
	if body.body == http.NoBody {
		return body
	}
	declared := 0
	if _, told := auth.ContentDigest(r.Header); sig == nil || told {
		declared = int(min(max(r.ContentLength, 0), math.MaxInt32))
	}
	body.reserve = func(more int) error {
		return p.reserveBody(r.Context(), side, max(declared, int(body.received.Load())+more))
	}
	body.body = consumerReader{body.body, &p.Consumer}
	return body
}

// reserveBody waits until the request's body has memory for so many bytes in all.
func (p *plainRequest) reserveBody(ctx context.Context, side limits.Side, bytes int) (err error) {
	if bytes < wire.MinLargeValue || (p.body != nil && bytes <= p.body.Bytes) {
		return nil
	}
	// Two bodies that each hold some memory and wait for more could block each other.
	p.body.Release()
	wanted := limits.Reservation{Consumer: &p.Consumer, Side: side}
	p.body, err = p.server.Transit.Reserve(ctx, wanted, limits.ExactSize(bytes))
	return err
}

// consumerReader reads a body, and sets the client a deadline for each part.
type consumerReader struct {
	io.Reader
	consumer *limits.Consumer
}

// Read implements io.Reader.
func (r consumerReader) Read(b []byte) (int, error) {
	r.consumer.ExpectProgress(min(len(b), limits.WriteStep))
	defer r.consumer.ExpectProgress(0)
	return r.Reader.Read(b)
}
