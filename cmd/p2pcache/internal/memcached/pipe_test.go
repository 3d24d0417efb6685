package memcached_test

import (
	"bufio"
	"context"
	"io"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/rs/zerolog"

	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/memcached"
	"github.com/p2pcache/p2pcache/node"
)

// pipes is a listener for connections within the process, so that time can be simulated.
type pipes struct {
	accepted chan net.Conn
	closed   chan struct{}
	once     sync.Once
	writes   atomic.Int64 // by the server
}

func (p *pipes) Accept() (net.Conn, error) {
	select {
	case conn := <-p.accepted:
		return conn, nil
	case <-p.closed:
		return nil, net.ErrClosed
	}
}

func (p *pipes) Close() error {
	p.once.Do(func() { close(p.closed) })
	return nil
}

func (p *pipes) Addr() net.Addr { return &net.TCPAddr{} }

// countingConn counts the writes of the server.
type countingConn struct {
	net.Conn
	writes *atomic.Int64
}

func (c *countingConn) Write(b []byte) (int, error) {
	c.writes.Add(1)
	return c.Conn.Write(b)
}

func (p *pipes) dial(t testing.TB) *client {
	here, there := net.Pipe()
	p.accepted <- &countingConn{there, &p.writes}
	return &client{t, here, bufio.NewReaderSize(here, 1<<20)}
}

// startPiped serves connections within the process until the returned func is called.
func startPiped(cfg memcached.Config) (p *pipes, stop func()) {
	if cfg.Cache == nil {
		cfg.Cache = newCache()
	}
	p = &pipes{accepted: make(chan net.Conn), closed: make(chan struct{})}
	s := memcached.New(cfg)
	go s.Serve(p)
	return p, func() { s.Shutdown(context.Background()) }
}

func TestPipelinedCommandsAreAnsweredWithOneWrite(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, stop := startPiped(memcached.Config{})
		defer stop()
		c := p.dial(t)
		c.wants("m", "") // the server reads the first byte by itself
		c.wants("n\r\n", "MN\r\n")
		before := p.writes.Load()
		c.wants("set a 0 0 1\r\nx\r\n"+strings.Repeat("get a\r\n", 1000), "STORED\r\n"+strings.Repeat("VALUE a 0 1\r\nx\r\nEND\r\n", 1000))
		if writes := p.writes.Load() - before; writes != 1 {
			t.Errorf("%d writes for 1,001 commands, want 1", writes)
		}
	})
}

func TestAClientThatDoesNotReadIsDisconnected(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log strings.Builder
		p, stop := startPiped(memcached.Config{Log: zerolog.New(zerolog.SyncWriter(&log))})
		defer func() {
			if stop(); !strings.Contains(log.String(), "the client does not read") {
				t.Errorf("the log has %q", &log)
			}
		}()
		c, other := p.dial(t), p.dial(t)
		io.WriteString(c, "mn\r\n")
		other.wants("mn\r\n", "MN\r\n")
		began := time.Now()
		synctest.Wait() // the reply is being written
		time.Sleep(time.Minute)
		if _, err := c.Read(make([]byte, 100)); err != io.EOF {
			t.Errorf("after %v, the connection is still open: %v", time.Since(began), err)
		}
		other.wants("mn\r\n", "MN\r\n")
	})
}

func TestAClientThatSendsSlowlyIsDisconnected(t *testing.T) {
	for what, begin := range map[string]string{"a line": "get ", "a value": "set a 0 0 100\r\n", "a wrong value": "set a x 0 100\r\n"} {
		synctest.Test(t, func(t *testing.T) {
			p, stop := startPiped(memcached.Config{})
			defer stop()
			c := p.dial(t)
			_, err := io.WriteString(c, begin)
			for began := time.Now(); err == nil; _, err = io.WriteString(c, "a") {
				time.Sleep(time.Second)
				if time.Since(began) > time.Minute {
					t.Fatalf("%s may take over a minute", what)
				}
			}
		})
	}
}

func TestAnIdleClientStaysConnected(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, stop := startPiped(memcached.Config{})
		defer stop()
		c := p.dial(t)
		for range 3 {
			c.wants("mn\r\n", "MN\r\n")
			time.Sleep(24 * time.Hour)
		}
	})
}

func TestTheLongestIdleConnectionMakesRoom(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, stop := startPiped(memcached.Config{MaxConns: 2})
		defer stop()
		first, second := p.dial(t), p.dial(t)
		time.Sleep(time.Second)
		first.wants("mn\r\n", "MN\r\n")
		synctest.Wait()
		third := p.dial(t)
		third.wants("mn\r\n", "MN\r\n")
		first.wants("mn\r\n", "MN\r\n")
		if _, err := second.Read(make([]byte, 1)); err != io.EOF {
			t.Errorf("the connection that was idle for the longest is still open: %v", err)
		}
	})
}

// slowCache answers a Get after a second.
type slowCache struct{ *cache }

func (c slowCache) GetItem(ctx context.Context, key string) (node.Item, error) {
	select {
	case <-time.After(time.Second):
		return c.cache.GetItem(ctx, key)
	case <-ctx.Done():
		return node.Item{}, ctx.Err()
	}
}

func TestShutdownWaitsForTheCommandThatRuns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p, stop := startPiped(memcached.Config{Cache: slowCache{newCache()}})
		busy, idle := p.dial(t), p.dial(t)
		go io.WriteString(busy, "mg a R1\r\nget a\r\n")
		synctest.Wait()
		began := time.Now()
		go stop()
		if _, err := idle.Read(make([]byte, 1)); err != io.EOF || time.Since(began) > 0 {
			t.Errorf("after %v, an idle connection got %v, want that it is closed at once", time.Since(began), err)
		}
		if got, err := io.ReadAll(busy); string(got) != "EN\r\n" || err != nil {
			t.Errorf("the running command was answered with %q, %v, want %q", got, err, "EN\r\n")
		}
	})
}
