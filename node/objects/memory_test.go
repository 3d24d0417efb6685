package objects_test

import (
	"bytes"
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"runtime"
	"runtime/debug"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/objects"
)

const (
	transit   = 16 << 20 // the least memory for values in transit
	longChunk = 512 << 10
)

// crowd is a node with little memory for values in transit, and its clients. All objects have the
// same content. The origin hangs for those whose key begins with "hung".
type crowd struct {
	*testing.T
	node    *node.Node
	data    []byte
	clients sync.WaitGroup
}

func withCrowd(t *testing.T, test func(*crowd)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		before := debug.SetMemoryLimit(12 * transit)
		n, err := node.New(node.Config{})
		if debug.SetMemoryLimit(before); err != nil {
			t.Fatal(err)
		}
		c := &crowd{T: t, node: n, data: content(1, 4*longChunk)}
		t.Cleanup(func() { c.clients.Wait(); n.Close() })
		cfg := objects.Config{ChunkBytes: longChunk, Read: c.read}
		cfg.MaxBytes = 4 << 20
		cfg.Stat = func(context.Context, string) (objects.Info, error) {
			return objects.Info{Size: int64(len(c.data)), Version: "1"}, nil
		}
		groupOn(t, cfg, n)
		test(c)
	})
}

func (c *crowd) read(ctx context.Context, key, _ string, p []byte, offset int64) error {
	if strings.HasPrefix(key, "hung") {
		<-ctx.Done()
		return ctx.Err()
	}
	copy(p, c.data[offset:])
	return nil
}

// stalling is a client that reads nothing until resume is closed. It keeps no bytes.
type stalling struct {
	*httptest.ResponseRecorder
	resume <-chan struct{}
	left   []byte // what it has yet to get
}

func (s *stalling) Write(b []byte) (int, error) {
	<-s.resume
	s.left, _ = bytes.CutPrefix(s.left, b)
	return len(b), nil
}

func (c *crowd) serve(w http.ResponseWriter, path string, header ...string) {
	ctx, cancel := context.WithTimeout(c.Context(), time.Minute)
	defer cancel()
	r := httptest.NewRequestWithContext(ctx, http.MethodGet, "/_gocache/"+path, nil)
	r.RemoteAddr = "127.0.0.1:4711"
	for i := 0; i < len(header); i += 2 {
		r.Header.Set(header[i], header[i+1])
	}
	c.node.Handler().ServeHTTP(w, r)
}

// stall starts so many downloads of different objects, and lets them settle.
func (c *crowd) stall(n int, prefix string, resume <-chan struct{}, header ...string) (all []*stalling) {
	for i := range n {
		s := &stalling{httptest.NewRecorder(), resume, c.data}
		all = append(all, s)
		c.clients.Go(func() { c.serve(s, fmt.Sprint("files/", prefix, i), header...) })
	}
	time.Sleep(5 * time.Second)
	return all
}

func (c *crowd) wantSoon(path string) {
	c.Helper()
	reply, began := httptest.NewRecorder(), time.Now()
	c.serve(reply, path)
	if took := time.Since(began); !bytes.Equal(reply.Body.Bytes(), c.data) || took > 2*time.Second {
		c.Errorf("%s: status %d with %.60q after %v", path, reply.Code, reply.Body, took)
	}
}

func liveBytes() int {
	var m runtime.MemStats
	runtime.GC()
	runtime.ReadMemStats(&m)
	return int(m.HeapAlloc)
}

func TestStalledDownloadsStayWithinTransitBudget(t *testing.T) {
	for _, ranges := range []string{"", "bytes=0-999999,1500000-"} {
		withCrowd(t, func(c *crowd) {
			const clients, each = 80, 100 << 10 // each has buffers, beside its chunks
			before := liveBytes()
			c.stall(clients, "a", c.Context().Done(), "Range", ranges)
			if grown := liveBytes() - before; grown > transit+clients*each {
				c.Errorf("ranges %q: the clients hold %d MiB", ranges, grown>>20)
			}
		})
	}
}

func TestStalledDownloadsBlockNobodyAndResume(t *testing.T) {
	withCrowd(t, func(c *crowd) {
		load := func(context.Context, string) (node.Value, error) { return node.Value{Data: c.data}, nil }
		if _, err := c.node.NewGroup("plain", node.GroupConfig{Load: load}); err != nil {
			c.Fatal(err)
		}
		ctx, resume := context.WithCancel(c.Context())
		stalled := c.stall(60, "a", ctx.Done())
		c.wantSoon("files/b")
		c.wantSoon("plain/a")
		resume()
		c.clients.Wait()
		for i, s := range stalled {
			if len(s.left) > 0 {
				c.Errorf("client %d lacks %d bytes", i, len(s.left))
			}
		}
	})
}

func TestPendingDownloadsLeaveRoomForCachedOnes(t *testing.T) {
	withCrowd(t, func(c *crowd) {
		c.wantSoon("files/a")
		c.stall(40, "hung", c.Context().Done())
		c.wantSoon("files/a")
	})
}

// writes notes the length of each Write.
type writes struct {
	*httptest.ResponseRecorder
	lengths []int
}

func (w *writes) Write(b []byte) (int, error) {
	w.lengths = append(w.lengths, len(b))
	return len(b), nil
}

func TestAfterClientsHaveLeftADownloadWritesWholeChunks(t *testing.T) {
	withCrowd(t, func(c *crowd) {
		ctx, leave := context.WithCancel(c.Context())
		for i := range 60 {
			r := httptest.NewRequestWithContext(ctx, http.MethodGet, fmt.Sprint("/_gocache/files/", i), nil)
			r.RemoteAddr = "127.0.0.1:4711"
			c.clients.Go(func() { c.node.Handler().ServeHTTP(&stalling{httptest.NewRecorder(), ctx.Done(), nil}, r) })
		}
		time.Sleep(100 * time.Millisecond) // some still wait for memory
		leave()
		c.clients.Wait()
		w := &writes{ResponseRecorder: httptest.NewRecorder()}
		if c.serve(w, "files/a"); len(w.lengths) > len(c.data)/(256<<10) {
			c.Errorf("the writes had %d bytes", w.lengths)
		}
	})
}
