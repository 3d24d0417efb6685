package simnet

import (
	"io"
	"net"
	"net/netip"
	"os"
	"sync"
	"syscall"
	"time"
)

const (
	// window is how many bytes one side may send before the other side reads them.
	window = 256 << 10

	// retransmit is how long it takes until lost data is sent again.
	retransmit = 50 * time.Millisecond
)

// connect returns the two ends of a stream.
func connect(n *Network, from netip.AddrPort, to netip.AddrPort) (near, far net.Conn) {
	there := newPipe(n, Path{From: from.Addr(), To: to.Addr(), Port: to.Port()})
	back := newPipe(n, Path{From: to.Addr(), To: from.Addr(), Port: to.Port()})
	return newStream(there, back, from, to), newStream(back, there, to, from)
}

// stream is one end of a stream. As with TCP, data arrives in order and is never lost, but may be
// late.
type stream struct {
	out, in       *pipe
	local, remote netip.AddrPort
	read, write   deadline
}

func newStream(out, in *pipe, local, remote netip.AddrPort) *stream {
	return &stream{out: out, in: in, local: local, remote: remote, read: newDeadline(), write: newDeadline()}
}

// Read implements net.Conn.
func (s *stream) Read(b []byte) (int, error) { return s.in.read(b, &s.read) }

// Write implements net.Conn.
func (s *stream) Write(b []byte) (int, error) { return s.out.write(b, &s.write) }

// Close implements net.Conn. Data sent before still arrives.
func (s *stream) Close() error {
	s.in.closeRead()
	s.out.closeWrite()
	return nil
}

// CloseWrite tells the other side that no more data will come.
func (s *stream) CloseWrite() error {
	s.out.closeWrite()
	return nil
}

// LocalAddr implements net.Conn.
func (s *stream) LocalAddr() net.Addr { return net.TCPAddrFromAddrPort(s.local) }

// RemoteAddr implements net.Conn.
func (s *stream) RemoteAddr() net.Addr { return net.TCPAddrFromAddrPort(s.remote) }

// SetDeadline implements net.Conn.
func (s *stream) SetDeadline(t time.Time) error {
	s.read.set(t)
	s.write.set(t)
	return nil
}

// SetReadDeadline implements net.Conn.
func (s *stream) SetReadDeadline(t time.Time) error {
	s.read.set(t)
	return nil
}

// SetWriteDeadline implements net.Conn.
func (s *stream) SetWriteDeadline(t time.Time) error {
	s.write.set(t)
	return nil
}

// pipe is one direction of a stream.
type pipe struct {
	net     *Network
	path    Path
	writing chan struct{} // has an element during a write, so that writes do not mix

	mu          sync.Mutex
	segments    []segment     // guarded by mu; not read yet, in order
	size        int           // guarded by mu; bytes in segments
	writeClosed bool          // guarded by mu; the writer sends no more
	readClosed  bool          // guarded by mu; the reader reads no more
	changed     chan struct{} // guarded by mu; closed when any of these changes
}

type segment struct {
	arrives time.Time
	data    []byte
}

func newPipe(n *Network, p Path) *pipe {
	return &pipe{net: n, path: p, writing: make(chan struct{}, 1), changed: make(chan struct{})}
}

func (p *pipe) signalLocked() {
	close(p.changed)
	p.changed = make(chan struct{})
}

func (p *pipe) closeWrite() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.writeClosed = true
	p.signalLocked()
}

func (p *pipe) closeRead() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.readClosed, p.segments, p.size = true, nil, 0
	p.signalLocked()
}

func (p *pipe) write(b []byte, d *deadline) (int, error) {
	if len(b) == 0 {
		return 0, nil
	}
	p.writing <- struct{}{}
	defer func() { <-p.writing }()
	written := 0
	for {
		p.mu.Lock()
		link := p.net.link(p.path)
		switch {
		case p.writeClosed:
			p.mu.Unlock()
			return written, net.ErrClosed
		case p.readClosed && !link.Cut:
			p.mu.Unlock()
			return written, syscall.ECONNRESET
		case p.size < window:
			part := b[written:min(len(b), written+window-p.size)]
			p.segments = append(p.segments, segment{time.Now().Add(link.streamDelay()), append([]byte(nil), part...)})
			p.size += len(part)
			written += len(part)
			p.net.traffic.streamBytes.Add(int64(len(part)))
			p.signalLocked()
		}
		changed := p.changed
		p.mu.Unlock()
		if written == len(b) {
			return written, nil
		}
		d.wait(changed, retransmit)
		if d.isExpired() {
			return written, os.ErrDeadlineExceeded
		}
	}
}

func (p *pipe) read(b []byte, d *deadline) (int, error) {
	for !d.isExpired() {
		p.mu.Lock()
		n, wait, err := p.readLocked(b)
		changed := p.changed
		p.mu.Unlock()
		if n > 0 || err != nil || len(b) == 0 {
			return n, err
		}
		d.wait(changed, wait)
	}
	return 0, os.ErrDeadlineExceeded
}

// readLocked reads data that has arrived. If there is none, it returns how long to wait for it; 0
// means until changed is closed.
func (p *pipe) readLocked(b []byte) (n int, wait time.Duration, err error) {
	switch {
	case p.readClosed:
		return 0, 0, net.ErrClosed
	case len(p.segments) == 0 && !p.writeClosed:
		return 0, 0, nil
	case p.net.link(p.path).Cut:
		return 0, retransmit, nil
	case len(p.segments) == 0:
		return 0, 0, io.EOF
	}
	first := &p.segments[0]
	if early := time.Until(first.arrives); early > 0 {
		return 0, early, nil
	}
	n = copy(b, first.data)
	p.size -= n
	if first.data = first.data[n:]; len(first.data) == 0 {
		p.segments = p.segments[1:]
	}
	p.signalLocked()
	return n, 0, nil
}

// deadline is a deadline for reads or writes that may change meanwhile.
type deadline struct {
	mu    sync.Mutex
	at    time.Time     // guarded by mu; zero if there is none
	moved chan struct{} // guarded by mu; closed when at changes
}

func newDeadline() deadline { return deadline{moved: make(chan struct{})} }

func (d *deadline) set(t time.Time) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.at = t
	close(d.moved)
	d.moved = make(chan struct{})
}

func (d *deadline) get() (at time.Time, moved <-chan struct{}) {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.at, d.moved
}

func (d *deadline) isExpired() bool {
	at, _ := d.get()
	return !at.IsZero() && !time.Now().Before(at)
}

// wait waits until changed is closed, or the deadline passes or moves. If most is not 0, it waits
// no longer than that.
func (d *deadline) wait(changed <-chan struct{}, most time.Duration) {
	at, moved := d.get()
	var over <-chan time.Time
	if left := time.Until(at); !at.IsZero() && (most == 0 || left < most) {
		over = time.After(left)
	} else if most > 0 {
		over = time.After(most)
	}
	select {
	case <-changed:
	case <-moved:
	case <-over:
	}
}
