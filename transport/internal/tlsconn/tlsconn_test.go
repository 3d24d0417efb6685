package tlsconn_test

import (
	"bytes"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http/httptest"
	"os"
	"slices"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/transport/internal/tlsconn"
)

// counting counts the writes to a connection.
type counting struct {
	net.Conn
	writes int
}

// Write implements net.Conn.
func (c *counting) Write(b []byte) (int, error) {
	c.writes++
	return c.Conn.Write(b)
}

// connect returns both ends of a connection without a buffer: a write blocks until it is read.
func connect(t *testing.T) (client, server *tlsconn.Conn) {
	t.Helper()
	web := httptest.NewTLSServer(nil)
	web.Close()
	near, far := net.Pipe()
	t.Cleanup(func() { near.Close() })
	clientTLS := tls.Client(tlsconn.NewSocket(&counting{Conn: near}), &tls.Config{InsecureSkipVerify: true})
	serverTLS := tls.Server(tlsconn.NewSocket(far), &tls.Config{Certificates: web.TLS.Certificates, SessionTicketsDisabled: true})
	accepted := make(chan error)
	go func() { accepted <- serverTLS.Handshake() }()
	if err := errors.Join(clientTLS.Handshake(), <-accepted); err != nil {
		t.Fatal(err)
	}
	ignore := func(error) {}
	return tlsconn.TakeOver(clientTLS, ignore), tlsconn.TakeOver(serverTLS, ignore)
}

// TestAReadContinuesAfterItsDeadline stops in the middle of a record. A caller that reads for its
// reply is woken like that.
func TestAReadContinuesAfterItsDeadline(t *testing.T) {
	client, server := connect(t)
	records := client.Seal(nil, []byte("frames")) // nobody reads yet, so Seal must not write
	go func() {
		client.Conn.Write(records[:10])
		server.SetReadDeadline(time.Unix(1, 0))
	}()
	got := make([]byte, 6)
	if _, err := server.Read(got); !errors.Is(err, os.ErrDeadlineExceeded) {
		t.Fatalf("got %v, want the deadline's error", err)
	}
	server.SetReadDeadline(time.Time{})
	go client.Conn.Write(records[10:])
	if _, err := io.ReadFull(server, got); err != nil || string(got) != "frames" {
		t.Errorf("got %q, %v", got, err)
	}
}

func TestManyRecordsShareAWrite(t *testing.T) {
	client, server := connect(t)
	parts := slices.Repeat(net.Buffers{[]byte("head"), bytes.Repeat([]byte("value"), 4000)}, 50)
	socket := client.Conn.(*counting)
	socket.writes = 0
	written := make(chan error)
	go func() { written <- client.WriteBuffers(parts) }()
	want := bytes.Join(parts, nil)
	got := make([]byte, len(want))
	_, err := io.ReadFull(server, got)
	if err = errors.Join(err, <-written); err != nil || !bytes.Equal(got, want) {
		t.Fatalf("the parts did not arrive whole: %v", err)
	}
	if socket.writes > 16 {
		t.Errorf("%d writes for %d bytes, want at most 16", socket.writes, len(want))
	}
}

// TestAReaderDoesNotBlockOnItsAlert sends an invalid record, and does not read the alert.
func TestAReaderDoesNotBlockOnItsAlert(t *testing.T) {
	client, server := connect(t)
	records := client.Seal(nil, []byte("frames"))
	records[len(records)-1] ^= 1
	go client.Conn.Write(records)
	if n, err := server.Read(make([]byte, 6)); n > 0 || err == nil {
		t.Fatalf("got %d bytes, %v", n, err)
	}
	if _, err := server.Write([]byte("reply")); err == nil {
		t.Error("a write succeeds after an invalid record")
	}
}

// wrapping wraps the errors of its reads, as a connection from a custom dialer may.
type wrapping struct{ net.Conn }

// Read implements net.Conn.
func (c wrapping) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	if err != nil {
		err = fmt.Errorf("wrapped: %w", err)
	}
	return n, err
}

func TestAReadContinuesAfterAWrappedDeadlineError(t *testing.T) {
	client, server := connect(t)
	server.Socket.In = wrapping{server.Conn}
	server.SetReadDeadline(time.Unix(1, 0))
	got := make([]byte, 6)
	if _, err := server.Read(got); !errors.Is(err, os.ErrDeadlineExceeded) {
		t.Fatalf("got %v, want the deadline's error", err)
	}
	server.SetReadDeadline(time.Time{})
	go client.Write([]byte("frames"))
	if _, err := io.ReadFull(server, got); err != nil {
		t.Error(err)
	}
}

// TestAnswersToKeyUpdatesAreBounded writes as a tls.Conn does while it reads. Package crypto/tls
// cannot be made to request a key update.
func TestAnswersToKeyUpdatesAreBounded(t *testing.T) {
	_, server := connect(t)
	answer := make([]byte, 27)
	for range 10_000 {
		if _, err := server.Socket.Write(answer); err != nil {
			return
		}
	}
	t.Error("the Socket keeps all answers")
}
