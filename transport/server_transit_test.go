package transport_test

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"net"
	"net/http"
	"runtime/debug"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/p2pcache/p2pcache/transport"
	"github.com/p2pcache/p2pcache/transport/internal/limits"
)

const mebibyte = 1 << 20

// sizedHandler is a handler that knows the length of its values, or has an estimate.
type sizedHandler struct {
	handler
	bytes   int
	unknown bool
}

// ValueBytes implements transport.SizedHandler.
func (h *sizedHandler) ValueBytes(*transport.Request) (int, bool) { return h.bytes, !h.unknown }

// loads returns a handler that allocates a new value for each request.
func loads(bytes int) *sizedHandler {
	h := &sizedHandler{bytes: bytes}
	h.serve = func(context.Context, transport.Request) transport.Response {
		return transport.Response{Value: make([]byte, bytes)}
	}
	return h
}

// budgeted runs a test in a synctest bubble. Its server has a budget for values in transit.
func budgeted(t *testing.T, h transport.Handler, bytes int, test func(*testing.T, *transport.Server, *pipes)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		l := newPipes()
		s := transport.NewServer(transport.ServerConfig{Handler: h})
		s.LimitTransit(bytes)
		s.Start(l)
		defer s.Close()
		test(t, s, l)
	})
}

// sends opens a connection and sends text. It reads no reply.
func sends(t *testing.T, l *pipes, text string) net.Conn {
	t.Helper()
	conn, err := l.dial(t.Context(), "", "")
	if err != nil {
		t.Fatal(err)
	}
	go io.WriteString(conn, text)
	return conn
}

func asks(key string) string { return "GET /_gocache/g/" + key + " HTTP/1.1\r\nHost: x\r\n\r\n" }

// status reads a whole reply, and returns its status.
func status(t *testing.T, conn net.Conn) int {
	t.Helper()
	resp, err := http.ReadResponse(bufio.NewReader(conn), nil)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	if _, err := io.Copy(io.Discard, resp.Body); err != nil {
		t.Fatal(err)
	}
	return resp.StatusCode
}

func TestLargeLoadsStayWithinTransitBudget(t *testing.T) {
	h := loads(mebibyte)
	budgeted(t, h, 8*mebibyte, func(t *testing.T, s *transport.Server, l *pipes) {
		for i := range 100 {
			defer sends(t, l, asks(fmt.Sprint(i))).Close()
		}
		synctest.Wait()
		values, _ := s.InTransit()
		if _, n := h.last(); n != 4 || values != 4*mebibyte {
			t.Errorf("%d values of 1 MiB were loaded, %d bytes are in transit; want 4, half of the budget", n, values)
		}
	})
}

func TestStalledClientYieldsToReadingOne(t *testing.T) {
	h := loads(8 * mebibyte)
	budgeted(t, h, 8*mebibyte, func(t *testing.T, s *transport.Server, l *pipes) {
		defer sends(t, l, asks("idle")).Close()
		synctest.Wait()
		began := time.Now()
		conn := sends(t, l, asks("k"))
		defer conn.Close()
		if code := status(t, conn); code != http.StatusOK || time.Since(began) > 5*time.Second {
			t.Errorf("got %d after %v", code, time.Since(began))
		}
	})
}

func TestStalledSessionYieldsToOthers(t *testing.T) {
	h := loads(mebibyte)
	budgeted(t, h, 8*mebibyte, func(t *testing.T, s *transport.Server, l *pipes) {
		conn, in := upgraded(t, l) // which opens no connection for large frames
		defer conn.Close()
		go io.Copy(io.Discard, in)
		for id := range uint64(8) {
			conn.Write(appendRequest(nil, id+1, transport.Request{Group: "g", Key: fmt.Sprint(id)}, 0))
		}
		synctest.Wait()
		c := transport.NewClient(transport.ClientConfig{Addr: "pipes:0"})
		c.DialWith(l.dial)
		defer c.Close()
		began := time.Now()
		resp, err := c.Do(t.Context(), transport.Request{Group: "g", Key: "k"})
		if err != nil || len(resp.Value) != mebibyte || time.Since(began) > 5*time.Second {
			t.Errorf("got %v %s and %d bytes after %v: %v", resp.Code, resp.Text, len(resp.Value), time.Since(began), err)
		}
	})
}

func TestARequestThatWaitsTooLongForMemoryIsRefused(t *testing.T) {
	release := make(chan struct{})
	h := &sizedHandler{bytes: 4 * mebibyte}
	h.serve = func(context.Context, transport.Request) transport.Response {
		<-release
		return transport.Response{}
	}
	budgeted(t, h, 8*mebibyte, func(t *testing.T, s *transport.Server, l *pipes) {
		release = make(chan struct{})
		defer close(release)
		defer sends(t, l, asks("slow")).Close()
		synctest.Wait()
		conn := sends(t, l, asks("k"))
		defer conn.Close()
		began := time.Now()
		if code := status(t, conn); code != http.StatusServiceUnavailable || time.Since(began) != 5*time.Second {
			t.Errorf("got %d after %v", code, time.Since(began))
		}
	})
}

func TestClientsLeaveMemoryForMembers(t *testing.T) {
	h := loads(mebibyte)
	budgeted(t, h, 8*mebibyte, func(t *testing.T, s *transport.Server, l *pipes) {
		for i := range 50 {
			defer sends(t, l, asks(fmt.Sprint(i))).Close()
		}
		synctest.Wait()
		began := time.Now()
		conn := sends(t, l, strings.Replace(asks("k"), "\r\n\r\n", "\r\nGocache-Hop: 1\r\n\r\n", 1))
		defer conn.Close()
		if code := status(t, conn); code != http.StatusOK || time.Since(began) != 0 {
			t.Errorf("a member got %d after %v", code, time.Since(began))
		}
	})
}

func TestUnknownLengthValuesWaitOnlyBriefly(t *testing.T) {
	release := make(chan struct{})
	h := &sizedHandler{bytes: 4 * mebibyte, unknown: true}
	h.serve = func(_ context.Context, r transport.Request) transport.Response {
		if r.Key == "slow" {
			<-release
		}
		return transport.Response{}
	}
	budgeted(t, h, 8*mebibyte, func(t *testing.T, s *transport.Server, l *pipes) {
		release = make(chan struct{})
		defer close(release)
		defer sends(t, l, asks("slow")).Close()
		synctest.Wait()
		conn := sends(t, l, asks("k"))
		defer conn.Close()
		began := time.Now()
		if code := status(t, conn); code != http.StatusOK || time.Since(began) != time.Second {
			t.Errorf("got %d after %v", code, time.Since(began))
		}
	})
}

func TestStampedeTakesMemoryOfOneValue(t *testing.T) {
	value := make([]byte, 4*mebibyte)
	h := &sizedHandler{bytes: len(value)}
	h.serve = func(ctx context.Context, r transport.Request) transport.Response {
		time.Sleep(time.Second) // fake time
		return transport.Response{Value: value}
	}
	budgeted(t, h, 8*mebibyte, func(t *testing.T, s *transport.Server, l *pipes) {
		var all sync.WaitGroup
		began := time.Now()
		for range 50 {
			conn := sends(t, l, asks("k"))
			all.Go(func() {
				defer conn.Close()
				if code := status(t, conn); code != http.StatusOK {
					t.Errorf("got %d", code)
				}
			})
		}
		all.Wait()
		synctest.Wait()
		if took := time.Since(began); took != time.Second {
			t.Errorf("it took %v, so some waited for others", took)
		}
		if values, _ := s.InTransit(); values != 0 {
			t.Errorf("%d bytes are still in transit", values)
		}
	})
}

func TestStoredValuesTakeNoTransitMemory(t *testing.T) {
	value := make([]byte, 4*mebibyte)
	h := answer(transport.Response{Value: value, Hit: true})
	budgeted(t, h, 8*mebibyte, func(t *testing.T, s *transport.Server, l *pipes) {
		for i := range 50 {
			defer sends(t, l, asks(fmt.Sprint(i))).Close()
		}
		synctest.Wait()
		values, _ := s.InTransit()
		if _, n := h.last(); n != 50 || values != 0 {
			t.Errorf("%d requests were answered, %d bytes are in transit", n, values)
		}
	})
}

func TestBodyWaitsForMemoryUntilTimeout(t *testing.T) {
	put := func(key string, sent int) string {
		head := fmt.Sprintf("PUT /_gocache/g/%s HTTP/1.1\r\nHost: x\r\nContent-Length: %d\r\n\r\n", key, 4*mebibyte)
		return head + strings.Repeat("v", sent)
	}
	budgeted(t, &handler{}, 8*mebibyte, func(t *testing.T, s *transport.Server, l *pipes) {
		stalled := sends(t, l, put("stalled", mebibyte))
		defer stalled.Close()
		synctest.Wait()
		began := time.Now()
		conn := sends(t, l, put("k", 4*mebibyte))
		defer conn.Close()
		if code := status(t, conn); code != http.StatusNoContent || time.Since(began) > 5*time.Second {
			t.Errorf("behind one that stalled: %d after %v", code, time.Since(began))
		}
		synctest.Wait()
		if values, _ := s.InTransit(); values != 0 {
			t.Errorf("%d bytes are still in transit", values)
		}
	})
}

func TestABodyThatIsOnlyAnnouncedKeepsNobodyWaiting(t *testing.T) {
	head := fmt.Sprintf("PUT /_gocache/g/k HTTP/1.1\r\nHost: x\r\nContent-Length: %d\r\n\r\n", 4*mebibyte)
	budgeted(t, &handler{}, 8*mebibyte, func(t *testing.T, _ *transport.Server, l *pipes) {
		for range 3 {
			defer sends(t, l, head+"v").Close()
		}
		synctest.Wait()
		began := time.Now()
		conn := sends(t, l, head+strings.Repeat("v", 4*mebibyte))
		defer conn.Close()
		if code := status(t, conn); code != http.StatusNoContent || time.Since(began) > 0 {
			t.Errorf("%d after %v, want 204 at once", code, time.Since(began))
		}
	})
}

func TestRequestsOfOneSessionLeaveRoomForThoseOfOthers(t *testing.T) {
	release := make(chan struct{})
	h := &handler{serve: func(context.Context, transport.Request) transport.Response {
		<-release
		return transport.Response{}
	}}
	// The budget is enough for 128 requests.
	budgeted(t, h, mebibyte, func(t *testing.T, s *transport.Server, l *pipes) {
		release = make(chan struct{})
		defer close(release)
		for range 2 {
			conn, in := upgraded(t, l)
			defer conn.Close()
			go io.Copy(io.Discard, in)
			_, before := h.last()
			for id := range uint64(1000) {
				conn.Write(appendRequest(nil, id+1, transport.Request{Group: "g", Key: fmt.Sprint(id)}, 0))
			}
			synctest.Wait()
			if _, after := h.last(); after-before < 30 || after-before > 65 {
				t.Errorf("%d requests of a session are under way", after-before)
			}
		}
		if _, requests := s.InTransit(); requests > mebibyte/2 {
			t.Errorf("the requests under way take %d bytes", requests)
		}
	})
}

func TestTheBudgetFollowsTheMemoryLimit(t *testing.T) {
	defer debug.SetMemoryLimit(debug.SetMemoryLimit(-1))
	for limit, want := range map[int64]int{700 * mebibyte: 58 * mebibyte, 100 * mebibyte: 16 * mebibyte, 1<<63 - 1: 256 * mebibyte} {
		debug.SetMemoryLimit(limit)
		if got := limits.TransitBytes(); got/mebibyte != want/mebibyte {
			t.Errorf("%d bytes of %d", got, limit)
		}
	}
}

func TestAClientThatKeepsReadingIsServedToTheEnd(t *testing.T) {
	h := answer(transport.Response{Value: make([]byte, 4*mebibyte), Hit: true})
	budgeted(t, h, 8*mebibyte, func(t *testing.T, _ *transport.Server, l *pipes) {
		for pause, whole := range map[time.Duration]bool{20 * time.Second: true, 3 * time.Minute: false} {
			conn := sends(t, l, asks("k"))
			defer conn.Close()
			resp, err := http.ReadResponse(bufio.NewReader(conn), nil)
			if err != nil {
				t.Fatal(err)
			}
			defer resp.Body.Close()
			for err == nil {
				time.Sleep(pause) // fake time
				_, err = io.CopyN(io.Discard, resp.Body, 64<<10)
			}
			if whole != (err == io.EOF) {
				t.Errorf("with 64 KiB every %v, the reply ended with %v", pause, err)
			}
		}
	})
}

// storingHandler has a store, which holds each value until it is evicted.
type storingHandler struct {
	*sizedHandler
	evicted atomic.Bool
}

// Stores implements transport.StoringHandler.
func (h *storingHandler) Stores(string, string, []byte) bool { return !h.evicted.Load() }

func TestLoadedValueIsInTransitOnlyAfterEviction(t *testing.T) {
	h := &storingHandler{sizedHandler: loads(4 * mebibyte)}
	budgeted(t, h, 8*mebibyte, func(t *testing.T, s *transport.Server, l *pipes) {
		want := func(when string, bytes int) {
			time.Sleep(2 * time.Second) // fake time
			if values, _ := s.InTransit(); values != bytes {
				t.Errorf("%s: %d bytes are in transit, want %d", when, values, bytes)
			}
		}
		conn := sends(t, l, asks("k"))
		want("stored", 0)
		h.evicted.Store(true)
		want("evicted", 4*mebibyte)
		conn.Close()
		want("ended", 0)
	})
}

func TestLoadsTakeTurnsAndDoNotBlockEachOther(t *testing.T) {
	budgeted(t, &handler{}, 8*mebibyte, func(t *testing.T, s *transport.Server, _ *pipes) {
		reserve := func(m *transport.LoadMemory, bytes int) (time.Duration, error) {
			ctx, cancel := context.WithTimeout(t.Context(), 8*time.Second)
			defer cancel()
			began := time.Now()
			err := m.Reserve(ctx, bytes)
			return time.Since(began), err
		}
		oldest, second, short := s.NewLoadMemory(), s.NewLoadMemory(), s.NewLoadMemory()
		for i, step := range []struct {
			memory *transport.LoadMemory
			bytes  int
		}{{oldest, 4 * mebibyte}, {second, 4 * mebibyte}, {oldest, 20 * mebibyte}} {
			if waited, err := reserve(step.memory, step.bytes); waited > 0 || err != nil {
				t.Errorf("step %d: %v after %v", i, err, waited)
			}
		}
		if waited, err := reserve(second, 5*mebibyte); waited != 6*time.Second || err == nil {
			t.Errorf("without room: %v after %v, want an error after 6s", err, waited)
		}
		second.Release()
		if waited, err := reserve(short, mebibyte); waited > 0 || err != nil {
			t.Errorf("a short value beside a long one: %v after %v", err, waited)
		}
		time.AfterFunc(time.Second, oldest.Release)
		if waited, err := reserve(second, 5*mebibyte); waited != time.Second || err != nil {
			t.Errorf("behind a load of one second: %v after %v", err, waited)
		}
		if values, _ := s.InTransit(); values != 6*mebibyte {
			t.Errorf("%d bytes are in transit, want 6 MiB", values)
		}
	})
}

func TestRequestsKeepWaitingWhileLoadsEnd(t *testing.T) {
	h := &sizedHandler{bytes: 4 * mebibyte}
	budgeted(t, h, 8*mebibyte, func(t *testing.T, s *transport.Server, l *pipes) {
		h.serve = func(ctx context.Context, _ transport.Request) transport.Response {
			m := s.NewLoadMemory()
			defer m.Release()
			if err := m.Reserve(ctx, h.bytes); err != nil {
				t.Error(err)
			}
			time.Sleep(3 * time.Second) // fake time
			return transport.Response{}
		}
		var all sync.WaitGroup
		for i := range 8 {
			conn := sends(t, l, asks(fmt.Sprint(i)))
			all.Go(func() {
				defer conn.Close()
				if code := status(t, conn); code != http.StatusOK {
					t.Errorf("got %d", code)
				}
			})
		}
		all.Wait()
	})
}
