//go:build linux

package network

import (
	"bytes"
	"context"
	"net"
	"sync"
	"sync/atomic"
	"time"
)

const (
	chunkBytes = 64 << 10
	// maxChunks limits what is on its way in one direction of a connection.
	maxChunks = 256
)

// Relay passes TCP connections on to another address, and delays their bytes in both directions.
// It needs no privileges, and no netem in the kernel.
type Relay struct {
	listener net.Listener
	delay    atomic.Int64 // in ns
	cancel   context.CancelFunc
	work     sync.WaitGroup
}

// chunk is what one read has returned.
type chunk struct {
	data []byte
	due  time.Time
}

// NewRelay listens at from, and connects to to. At first there is no delay.
func NewRelay(from, to string) (*Relay, error) {
	listener, err := net.Listen("tcp", from)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithCancel(context.Background())
	r := &Relay{listener: listener, cancel: cancel}
	r.work.Go(func() {
		for {
			near, err := listener.Accept()
			if err != nil {
				return
			}
			r.work.Go(func() { r.serve(ctx, near, to) })
		}
	})
	return r, nil
}

// Addr returns the host:port at which the relay listens.
func (r *Relay) Addr() string { return r.listener.Addr().String() }

// SetDelay sets the delay in each direction, also for open connections.
func (r *Relay) SetDelay(d time.Duration) { r.delay.Store(int64(d)) }

// Close closes all connections, and waits for their goroutines.
func (r *Relay) Close() {
	r.listener.Close()
	r.cancel()
	r.work.Wait()
}

func (r *Relay) serve(ctx context.Context, near net.Conn, to string) {
	defer near.Close()
	far, err := new(net.Dialer).DialContext(ctx, "tcp", to)
	if err != nil {
		return
	}
	defer far.Close()
	defer context.AfterFunc(ctx, func() { near.Close(); far.Close() })()
	var directions sync.WaitGroup
	for _, ends := range [][2]net.Conn{{near, far}, {far, near}} {
		chunks := make(chan chunk, maxChunks)
		directions.Go(func() { r.receive(ends[0], chunks) })
		directions.Go(func() { deliver(chunks, ends[1].(*net.TCPConn)) })
	}
	directions.Wait()
}

func (r *Relay) receive(from net.Conn, chunks chan<- chunk) {
	defer close(chunks)
	buffer := make([]byte, chunkBytes)
	for {
		n, err := from.Read(buffer)
		chunks <- chunk{bytes.Clone(buffer[:n]), time.Now().Add(time.Duration(r.delay.Load()))}
		if err != nil {
			return
		}
	}
}

// deliver ignores errors: the other direction finds the connection broken, and passes its end on.
func deliver(chunks <-chan chunk, to *net.TCPConn) {
	for c := range chunks {
		time.Sleep(time.Until(c.due))
		_, _ = to.Write(c.data)
	}
	_ = to.CloseWrite()
}
