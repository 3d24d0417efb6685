package plainhttp

import (
	"io"
	"net/http"
	"sync/atomic"
	"time"

	"github.com/p2pcache/p2pcache/transport/internal/limits"
	"github.com/p2pcache/p2pcache/transport/internal/wire"
)

// bodyGrace is how long a body may take before it must arrive at minRate.
const bodyGrace = 5 * time.Second

// pacedBody is a request's body that must arrive at minRate.
type pacedBody struct {
	body     io.Reader
	control  *http.ResponseController
	began    time.Time // when the first byte was awaited, plus the waits for memory
	received atomic.Int64
	reserve  func(bytes int) error // waits for memory for the next bytes; if nil, none is needed
}

// newPacedBody returns the body of r as a pacedBody.
func newPacedBody(w http.ResponseWriter, r *http.Request) *pacedBody {
	return &pacedBody{body: r.Body, control: http.NewResponseController(w)}
}

// Read implements io.Reader.
func (p *pacedBody) Read(b []byte) (int, error) {
	if p.body == http.NoBody { // nothing to wait for: net/http already reads the next request
		return 0, io.EOF
	}
	if p.began.IsZero() {
		p.began = time.Now()
	}
	// A sender that only announces a long body must not keep others waiting for memory.
	if free := wire.MinLargeValue - p.received.Load(); free > 0 {
		b = b[:min(len(b), int(free))]
	} else if err := p.reserveTime(len(b)); err != nil {
		return 0, err
	}
	// A ResponseWriter without deadlines belongs to another server, which has its own limits.
	_ = p.control.SetReadDeadline(p.began.Add(limits.TimeAllowed(bodyGrace, p.received.Load())))
	n, err := p.body.Read(b)
	p.received.Add(int64(n))
	return n, err
}

// reserveTime waits for memory, and does not count the wait as the sender's time.
func (p *pacedBody) reserveTime(bytes int) error {
	if p.reserve == nil {
		return nil
	}
	began := time.Now()
	defer func() { p.began = p.began.Add(time.Since(began)) }()
	return p.reserve(bytes)
}
