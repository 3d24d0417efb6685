package transport_test

import (
	"bytes"
	"context"
	"net"
	"sync"
	"testing"

	"github.com/p2pcache/p2pcache/transport"
)

// watchedConn shows each write to a function before it makes it.
type watchedConn struct {
	net.Conn
	write func(b []byte, write func([]byte) (int, error)) (int, error)
}

func (c watchedConn) Write(b []byte) (int, error) { return c.write(b, c.Conn.Write) }

// The caller gives up while the connection writes the beginning of its value, and then reuses the
// value's memory.
func TestAValueIsNotReadAfterDoHasReturned(t *testing.T) {
	value := append(bytes.Repeat([]byte("g"), 4<<20), "the end"...)
	ctx, giveUp := context.WithCancel(within(t))
	reused, ended := make(chan struct{}), make(chan struct{})
	end := sync.OnceFunc(func() { close(ended) })
	watch := func(b []byte, write func([]byte) (int, error)) (int, error) {
		if !bytes.Contains(b, []byte("gggg")) && !bytes.Contains(b, []byte("XXXX")) {
			return write(b)
		}
		giveUp()
		<-reused
		if bytes.Contains(b, []byte("XXXX")) {
			t.Error("bytes are sent that the caller wrote after Do had returned")
		}
		n, err := write(b)
		if err != nil || t.Failed() || bytes.HasSuffix(b, []byte("the end")) {
			end()
		}
		return n, err
	}
	c := transport.NewClient(transport.ClientConfig{
		Addr: serve(t, transport.ServerConfig{Handler: &handler{}}),
		Dial: func(ctx context.Context, network, addr string) (net.Conn, error) {
			conn, err := new(net.Dialer).DialContext(ctx, network, addr)
			return watchedConn{conn, watch}, err
		},
	})
	defer c.Close()
	c.WaitFor(patience)
	if _, err := c.Do(ctx, transport.Request{Op: transport.Set, Group: "g", Key: "k", Value: value}); err == nil {
		t.Fatal("the Set has not failed")
	}
	copy(value, bytes.Repeat([]byte("X"), len(value)))
	close(reused)
	<-ended
}
