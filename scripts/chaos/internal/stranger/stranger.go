// Package stranger sends a node what neither members nor ordinary clients send: requests that never
// end, uploads without a valid signature, and gossip from outside the cluster. It only connects to
// loopback addresses.
package stranger

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/time/rate"
)

const (
	dialTimeout = 5 * time.Second
	// maxWrite limits the bytes of one write or read.
	maxWrite = 64 << 10
	// reconnectPause is the time before a connection that has ended is replaced.
	reconnectPause = time.Second
)

var errNotLoopback = errors.New("test traffic may only go to loopback addresses")

// Target is the node that strangers connect to.
type Target struct {
	HTTP   string     // host:port
	Gossip string     // host:port
	Label  string     // of the cluster
	Group  string     // that requests are for
	Values int        // number of large values in the group; their keys are LargeKey(0) and so on
	From   netip.Addr // a loopback address of the strangers; if zero, any
}

// LargeKey returns the key of a large value.
func LargeKey(i int) string { return fmt.Sprintf("large%d", i) }

// Validate returns an error unless both addresses are on loopback.
func (t Target) Validate() error {
	return errors.Join(checkLoopback(t.HTTP), checkLoopback(t.Gossip))
}

func checkLoopback(addr string) error {
	a, err := netip.ParseAddrPort(addr)
	if err == nil && !a.Addr().IsLoopback() {
		err = fmt.Errorf("%s: %w", addr, errNotLoopback)
	}
	return err
}

func (t Target) dial(ctx context.Context, addr string) (net.Conn, error) {
	if err := checkLoopback(addr); err != nil {
		return nil, err
	}
	dialer := net.Dialer{Timeout: dialTimeout}
	if t.From.IsValid() {
		dialer.LocalAddr = net.TCPAddrFromAddrPort(netip.AddrPortFrom(t.From, 0))
	}
	return dialer.DialContext(ctx, "tcp", addr)
}

// Traffic is one kind of unwanted traffic, on many connections at a time. It is safe for concurrent
// use.
type Traffic struct {
	Name  string
	Conns int // to each target

	gossip bool         // connects to the gossip address instead of the HTTP address
	do     func(*conn)  // returns when the connection is to be replaced
	opened atomic.Int64 // connections
	moved  atomic.Int64 // bytes written and read
}

// Opened returns the number of connections that were opened.
func (t *Traffic) Opened() int { return int(t.opened.Load()) }

// Run keeps the connections to a target open until ctx ends. The limiter, if there is one, limits
// the bytes that are written and read.
func (t *Traffic) Run(ctx context.Context, to Target, limiter *rate.Limiter) {
	var conns sync.WaitGroup
	for i := range t.Conns {
		conns.Go(func() {
			for ctx.Err() == nil {
				t.runConn(ctx, to, limiter, i)
				pause(ctx, reconnectPause)
			}
		})
	}
	conns.Wait()
}

func (t *Traffic) runConn(ctx context.Context, to Target, limiter *rate.Limiter, number int) {
	addr := to.HTTP
	if t.gossip {
		addr = to.Gossip
	}
	c, err := to.dial(ctx, addr)
	if err != nil {
		return // the node accepts no more connections: the next attempt may succeed
	}
	defer c.Close()
	defer context.AfterFunc(ctx, func() { c.Close() })()
	t.opened.Add(1)
	t.do(&conn{c, ctx, to, limiter, t, number})
}

// conn is a stranger's connection.
type conn struct {
	net.Conn
	ctx     context.Context
	target  Target
	limiter *rate.Limiter // nil if there is no limit
	traffic *Traffic
	number  int // from 0
}

// Write implements io.Writer.
func (c *conn) Write(b []byte) (int, error) { return c.move(b, c.Conn.Write) }

// Read implements io.Reader.
func (c *conn) Read(b []byte) (int, error) { return c.move(b[:min(len(b), maxWrite)], c.Conn.Read) }

func (c *conn) move(b []byte, do func([]byte) (int, error)) (int, error) {
	if c.limiter != nil {
		if err := c.limiter.WaitN(c.ctx, len(b)); err != nil {
			return 0, err
		}
	}
	n, err := do(b)
	c.traffic.moved.Add(int64(n))
	return n, err
}

// fill writes size bytes of the letter x, and reports whether the node accepted them.
func (c *conn) fill(size int) bool {
	text := bytes.Repeat([]byte("x"), min(size, maxWrite))
	for ; size > 0; size -= len(text) {
		text = text[:min(size, len(text))]
		if _, err := c.Write(text); err != nil {
			return false
		}
	}
	return true
}

// drain reads until the node closes the connection.
func (c *conn) drain() { _, _ = io.Copy(io.Discard, c) }

// pause waits for d, or until ctx ends.
func pause(ctx context.Context, d time.Duration) {
	select {
	case <-time.After(d):
	case <-ctx.Done():
	}
}
