// Package tlsconn separates the encryption of package crypto/tls from the I/O of its connection.
//
// A [tls.Conn] makes one blocking write for each record, and cannot be used again after a write has
// timed out. Frames need more: a sender must never block, many frames share one system call, and a
// reader polls its socket. So TLS runs over a [Socket], which collects the records instead of
// writing them once [TakeOver] was called. The caller writes them as it would write plain frames.
package tlsconn

import (
	"crypto/tls"
	"errors"
	"io"
	"net"
	"os"
	"slices"
	"sync"
)

// Socket is the connection beneath a tls.Conn. Until TakeOver, it passes all writes on.
type Socket struct {
	net.Conn

	// In is what Read reads from. Only the goroutine that reads may change it.
	In io.Reader

	// mu guards following. A tls.Conn also writes while it reads, to send an alert or to answer a
	// key update. These records stay in order, and are sent with the next frames.
	mu         sync.Mutex
	collecting bool
	sealing    bool // between collectIn and takeRecords
	records    []byte
}

// maxUnsent limits the bytes of records that wait for the next frames. The other side may request
// any number of key updates, and never read the answers.
const maxUnsent = 16 << 10

var errUnsent = errors.New("the remote side requested too many TLS key updates without reading the replies")

// NewSocket returns a Socket that reads from conn and writes to it.
func NewSocket(conn net.Conn) *Socket { return &Socket{Conn: conn, In: conn} }

// Read implements net.Conn.
func (s *Socket) Read(b []byte) (int, error) {
	n, err := s.In.Read(b)
	if err != nil && errors.Is(err, os.ErrDeadlineExceeded) {
		err = os.ErrDeadlineExceeded // a tls.Conn survives only a net.Error that is Temporary
	}
	return n, err
}

// Write implements net.Conn.
func (s *Socket) Write(b []byte) (int, error) {
	s.mu.Lock()
	if !s.collecting {
		s.mu.Unlock()
		return s.Conn.Write(b)
	}
	defer s.mu.Unlock()
	if !s.sealing && len(s.records) > maxUnsent {
		return 0, errUnsent
	}
	s.records = append(s.records, b...)
	return len(b), nil
}

// collectIn makes the Socket append its records to b.
func (s *Socket) collectIn(b []byte) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.sealing = true
	s.records = append(b, s.records...)
}

// takeRecords returns what was collected.
func (s *Socket) takeRecords() []byte {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.sealing = false
	records := s.records
	s.records = nil
	return records
}

// Listener returns Sockets, for use with tls.NewListener.
type Listener struct{ net.Listener }

// Accept implements net.Listener.
func (l Listener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return NewSocket(conn), nil
}

// Conn is a TLS connection after its handshake. One goroutine may read while another one calls
// Seal, Write or WriteBuffers.
//
// Close sends no close_notify, because that could block. Each frame has its length, so the other
// side notices a truncated one.
type Conn struct {
	net.Conn // beneath the Socket: it carries the records
	Socket   *Socket

	tls       *tls.Conn
	onCorrupt func(error)
}

// TakeOver returns the Conn that replaces a tls.Conn over a Socket, or nil for any other
// connection. onCorrupt is called if a record arrives that the other side cannot have sent.
func TakeOver(conn net.Conn, onCorrupt func(error)) *Conn {
	secure, ok := conn.(*tls.Conn)
	if !ok {
		return nil
	}
	socket, ok := secure.NetConn().(*Socket)
	if !ok {
		return nil
	}
	socket.mu.Lock()
	defer socket.mu.Unlock()
	socket.collecting = true
	return &Conn{Conn: socket.Conn, Socket: socket, tls: secure, onCorrupt: onCorrupt}
}

// Read implements net.Conn. It may be called again after its deadline has passed.
func (c *Conn) Read(b []byte) (int, error) {
	n, err := c.tls.Read(b)
	if err != nil && isCorrupt(err) {
		c.onCorrupt(err)
	}
	return n, err
}

// CorruptText is the log message for an invalid record.
const CorruptText = "closed a connection whose data was altered in transit; check the network and any proxy"

// isCorrupt reports whether a read from a tls.Conn has failed because of an invalid record.
func isCorrupt(err error) bool {
	if _, ok := errors.AsType[tls.RecordHeaderError](err); ok {
		return true
	}
	alert, ok := errors.AsType[*net.OpError](err)
	return ok && alert.Op == "local error"
}

// Seal appends the records for plaintext to dst, and never blocks. The caller must write all
// records to the field Conn, in order. If TLS has failed, Seal closes the connection, so that this
// write fails.
func (c *Conn) Seal(dst, plaintext []byte) []byte {
	c.Socket.collectIn(dst)
	if _, err := c.tls.Write(plaintext); err != nil {
		c.Close()
	}
	return c.Socket.takeRecords()
}

// writeBytes is how many bytes of records are collected before they are written.
const writeBytes = 128 << 10

var recordBuffers = sync.Pool{New: func() any { return new([]byte) }}

// Write implements net.Conn. After an error, the connection cannot be used.
func (c *Conn) Write(b []byte) (int, error) {
	if err := c.WriteBuffers(net.Buffers{b}); err != nil {
		return 0, err
	}
	return len(b), nil
}

// WriteBuffers writes all parts. Unlike [net.Buffers.WriteTo], it makes no system call for each.
func (c *Conn) WriteBuffers(parts net.Buffers) error {
	buffer := recordBuffers.Get().(*[]byte)
	records := (*buffer)[:0]
	defer func() {
		*buffer = records
		recordBuffers.Put(buffer)
	}()
	for _, part := range parts {
		for piece := range slices.Chunk(part, writeBytes) {
			records = c.Seal(records, piece)
			if len(records) < writeBytes {
				continue
			}
			if _, err := c.Conn.Write(records); err != nil {
				return err
			}
			records = records[:0]
		}
	}
	if len(records) == 0 {
		return nil
	}
	_, err := c.Conn.Write(records)
	return err
}
