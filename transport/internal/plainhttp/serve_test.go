package plainhttp_test

import (
	"bufio"
	"context"
	"errors"
	"io"
	"net"
	"net/http"
	"os"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/p2pcache/p2pcache/transport"
	"github.com/p2pcache/p2pcache/transport/internal/plainhttp"
)

// stream is a handler that streams all replies.
type stream func(http.ResponseWriter, *http.Request) transport.Response

func (stream) Serve(context.Context, transport.Request) transport.Response {
	return transport.Response{Code: transport.Internal}
}

func (stream) MaxValueBytes(string) (int, bool) { return 0, true }

func (s stream) ServeStream(w http.ResponseWriter, r *http.Request, _, _ string) (transport.Response, bool) {
	return s(w, r), true
}

// pipes is a listener with connections in memory, so that fake time can pass.
type pipes chan net.Conn

func (p pipes) Accept() (net.Conn, error) {
	if conn, open := <-p; open {
		return conn, nil
	}
	return nil, net.ErrClosed
}

func (p pipes) Close() error { close(p); return nil }

func (pipes) Addr() net.Addr { return &net.UnixAddr{Name: "pipes"} }

// getFrom sends a GET with some more lines in its header. It must be called in a synctest bubble.
func getFrom(t *testing.T, s stream, lines string) *http.Response {
	t.Helper()
	l, server := make(pipes, 1), transport.NewServer(transport.ServerConfig{Handler: s})
	here, there := net.Pipe()
	l <- there
	server.Start(l)
	t.Cleanup(func() { here.Close(); server.Close() })
	io.WriteString(here, "GET /_gocache/g/k HTTP/1.1\r\nHost: x\r\n"+lines+"\r\n")
	reply, err := http.ReadResponse(bufio.NewReader(here), nil)
	if err != nil {
		t.Fatal(err)
	}
	return reply
}

func TestOriginWaitDoesNotCountAgainstClient(t *testing.T) {
	const piece = 10 << 10
	for _, pieces := range []int64{0, 2} {
		synctest.Test(t, func(t *testing.T) {
			reply := getFrom(t, func(w http.ResponseWriter, _ *http.Request) (ok transport.Response) {
				time.Sleep(2 * plainhttp.WriteTimeout)
				w.WriteHeader(http.StatusOK)
				for range pieces {
					time.Sleep(2 * plainhttp.WriteTimeout)
					w.Write(make([]byte, piece))
				}
				return ok
			}, "")
			if n, err := io.Copy(io.Discard, reply.Body); n != pieces*piece || err != nil {
				t.Errorf("%d bytes of %d: %v", n, pieces*piece, err)
			}
		})
	}
}

func TestAStreamEndsAtTheSendersDeadline(t *testing.T) {
	for lines, want := range map[string]time.Duration{"Gocache-Timeout: 300\r\n": 300 * time.Millisecond, "": 24 * time.Hour} {
		synctest.Test(t, func(t *testing.T) {
			began := time.Now()
			getFrom(t, func(_ http.ResponseWriter, r *http.Request) transport.Response {
				select {
				case <-r.Context().Done():
				case <-time.After(24 * time.Hour):
				}
				return transport.Response{Code: transport.Timeout}
			}, lines)
			if took := time.Since(began); took != want {
				t.Errorf("%q: the reply came after %v, want %v", lines, took, want)
			}
		})
	}
}

func TestAStreamThatIsCutShortEndsItsConnection(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		began := time.Now()
		reply := getFrom(t, func(w http.ResponseWriter, _ *http.Request) (ok transport.Response) {
			w.Header().Set("Content-Length", "2")
			io.WriteString(w, "a")
			return ok
		}, "")
		if _, err := io.ReadAll(reply.Body); !errors.Is(err, io.ErrUnexpectedEOF) || time.Since(began) > 0 {
			t.Errorf("got %v after %v", err, time.Since(began))
		}
	})
}

func TestAFailureAfterTheStatusIsNotSentAsTheValue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		reply := getFrom(t, func(w http.ResponseWriter, _ *http.Request) transport.Response {
			w.Header().Set("Content-Length", "1000")
			w.WriteHeader(http.StatusOK)
			return transport.Response{Code: transport.Internal}
		}, "")
		if body, err := io.ReadAll(reply.Body); err == nil {
			t.Errorf("got %s and %q", reply.Status, body)
		}
	})
}

func TestTheEndOfAConnectionEndsItsRequest(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ended := make(chan struct{})
		l, server := make(pipes, 1), transport.NewServer(transport.ServerConfig{
			Handler: stream(func(_ http.ResponseWriter, r *http.Request) (ok transport.Response) {
				<-r.Context().Done()
				close(ended)
				return ok
			}),
		})
		defer server.Close()
		here, there := net.Pipe()
		l <- there
		server.Start(l)
		io.WriteString(here, "GET /_gocache/g/k HTTP/1.1\r\nHost: x\r\n\r\n")
		here.Close()
		<-ended
	})
}

func TestAHandlersDateIsTheOnlyOne(t *testing.T) {
	const date = "Mon, 01 Jan 1990 00:00:00 GMT"
	synctest.Test(t, func(t *testing.T) {
		reply := getFrom(t, func(w http.ResponseWriter, _ *http.Request) (ok transport.Response) {
			w.Header().Set("Date", date)
			w.WriteHeader(http.StatusNoContent)
			return ok
		}, "")
		if got := reply.Header["Date"]; len(got) != 1 || got[0] != date {
			t.Errorf("the dates are %q", got)
		}
	})
}

// shortPipes lacks a file descriptor before each connection.
type shortPipes struct {
	pipes
	isShort bool
}

func (l *shortPipes) Accept() (net.Conn, error) {
	l.isShort = !l.isShort
	if l.isShort {
		return nil, &net.OpError{Op: "accept", Err: os.NewSyscallError("accept", syscall.EMFILE)}
	}
	return l.pipes.Accept()
}

func TestPausesForDescriptorsDoNotGrow(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		l, server := &shortPipes{pipes: make(pipes)}, transport.NewServer(transport.ServerConfig{Handler: stream(nil)})
		server.Start(l)
		defer server.Close()
		began := time.Now()
		for range 20 {
			here, there := net.Pipe()
			here.Close()
			l.pipes <- there
		}
		if took := time.Since(began); took > 2*time.Second {
			t.Errorf("20 connections took %v", took)
		}
	})
}
