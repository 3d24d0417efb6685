package objects_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/rs/zerolog"

	"github.com/p2pcache/p2pcache/internal/hook"
	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/nodetest"
	"github.com/p2pcache/p2pcache/node/objects"
)

// watched is a group on a node without a network, and that node's warnings.
type watched struct {
	*objects.Group
	node *node.Node
	log  bytes.Buffer
}

// watch must be called in a bubble.
func watch(t *testing.T, cfg objects.Config) *watched {
	t.Helper()
	w := &watched{}
	var err error
	if w.node, err = node.New(node.Config{Logger: zerolog.New(&w.log).Level(zerolog.WarnLevel)}); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { w.node.Close() })
	w.Group = groupOn(t, cfg, w.node)[0]
	return w
}

func (w *watched) download(key string, header ...string) *httptest.ResponseRecorder {
	reply, r := httptest.NewRecorder(), httptest.NewRequest(http.MethodGet, "/", nil)
	for i := 0; i < len(header); i += 2 {
		r.Header.Set(header[i], header[i+1])
	}
	_ = w.Serve(reply, r, key) // the tests look at the reply and the counters
	return reply
}

// wantFailures checks how many downloads have failed, and that a line of the log has each text.
func (w *watched) wantFailures(t *testing.T, failures int, texts ...string) {
	t.Helper()
	synctest.Wait()
	log := w.log.String()
	if got := hook.Of(w.Parts().Stats()).Downloads.Failures; got != uint64(failures) || strings.Count(log, "\n") != min(failures, 10) {
		t.Errorf("%d failures, want %d; the log:\n%s", got, failures, log)
	}
	for _, text := range texts {
		if !strings.Contains(log, text) {
			t.Errorf("no %s in the log:\n%s", text, log)
		}
	}
}

// counted describes what some groups have counted together.
func counted(groups ...*objects.Group) string {
	var gets, misses, writes, sent uint64
	for _, g := range groups {
		s := g.Parts().Stats()
		for _, n := range s.Gets {
			gets += n
		}
		misses += s.Gets[node.SourceOrigin] + s.PeerLoads
		writes, sent = writes+s.Writes, sent+hook.Of(s).Downloads.Bytes
	}
	return fmt.Sprintf("%d gets, %d misses, %d writes, %d bytes", gets, misses, writes, sent)
}

func TestCacheStatusAndAgeShowReplySource(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var b bucket
		cfg := b.config()
		cfg.TTL, cfg.StaleIfError = time.Minute, time.Hour
		w := watch(t, cfg)
		b.put("a", "1", content(1, 50*chunk), "Age", "5", "Expires", "Sat, 01 Jan 2000 01:00:00 GMT")
		want := func(part, status string, age int) {
			t.Helper()
			h := w.download("a", "Range", "bytes="+part).Header()
			date := time.Now().Add(-time.Duration(age) * time.Second).UTC().Format(http.TimeFormat)
			if h.Get("Cache-Status") != "p2pcache; "+status || h.Get("Age") != strconv.Itoa(age) || h.Get("Date") != date {
				t.Errorf("%v; want %s and the age %d", h, status, age)
			}
		}
		want("0-9", "fwd=uri-miss; ttl=60", 5)
		time.Sleep(20 * time.Second)
		want("0-9", "hit; ttl=40", 25)
		want("40000-40009", "fwd=partial; ttl=40", 25)
		time.Sleep(50 * time.Second)
		want("0-9", "fwd=stale; ttl=60", 5)
		b.mu.Lock()
		b.objects["a"] = stored{Info: objects.Info{Size: -1}} // the Stat fails
		b.mu.Unlock()
		time.Sleep(160500 * time.Millisecond)
		want("0-9", `hit; ttl=-101; detail="stale"`, 165)
	})
}

func TestRepliesKeepExpiresAndOnlyOriginsCORS(t *testing.T) {
	var b bucket
	n := nodetest.Start(t, 1)[0]
	groupOn(t, b.config(), n)
	const expires, site = "Fri, 01 Jan 2100 00:00:00 GMT", "https://site.example"
	b.put("open", "1", content(1, 5*chunk), "Etag", `"x"`, "Expires", expires, "Access-Control-Allow-Origin", site,
		"Access-Control-Allow-Credentials", "true")
	b.put("closed", "1", content(1, chunk))
	browser := []string{"Origin", site, "Accept-Language", "en", "Sec-Fetch-Site", "cross-site"}
	for status, field := range map[int][]string{200: nil, 206: {"Range", "bytes=1-2"}, 304: {"If-None-Match", `"x"`}} {
		got := ask(t, n, http.MethodGet, "open", append(field, browser...)...)
		if h := got.Header; got.StatusCode != status || h.Get("Expires") != expires || h.Get("Access-Control-Allow-Origin") != site ||
			h.Get("Cache-Status") == "" || h.Get("Access-Control-Allow-Credentials") != "" {
			t.Errorf("status %d with %v, want %d", got.StatusCode, h, status)
		}
	}
	for _, c := range []struct {
		method, key string
		status      int
	}{{"GET", "closed", 200}, {"GET", "none", 404}, {"GET", "open%00,info", 404}, {"OPTIONS", "open", 405}, {"DELETE", "open", 401}} {
		if got := ask(t, n, c.method, c.key, browser...); got.StatusCode != c.status || got.Header.Get("Access-Control-Allow-Origin") != "" {
			t.Errorf("%v: status %d with %v", c, got.StatusCode, got.Header)
		}
	}
}

func TestADownloadIsOneGetAndAHitOnAnyMember(t *testing.T) {
	var b bucket
	nodes := nodetest.Start(t, 3)
	groups := groupOn(t, b.config(), nodes...)
	b.put("a", "1", content(1, 50*chunk))
	for i, status := range []string{"fwd=uri-miss", "hit", "hit"} {
		reply := httptest.NewRecorder()
		if err := groups[i].Serve(reply, httptest.NewRequest(http.MethodGet, "/", nil), "a"); err != nil {
			t.Fatal(err)
		}
		keys, _ := hook.Of(nodes[i]).MostRequested(10)
		if got := reply.Header().Get("Cache-Status"); got != "p2pcache; "+status || fmt.Sprint(keys) != "[{files a 1 false}]" {
			t.Errorf("member %d: %s, want %s; most requested: %v", i, got, status, keys)
		}
	}
	if got, want := counted(groups...), "3 gets, 1 misses, 0 writes, 150000 bytes"; got != want {
		t.Errorf("%s, want %s", got, want)
	}
}

func TestEachWayToReadAnObjectIsOneGet(t *testing.T) {
	const size = 50 * chunk
	for name, read := range map[string]func(*watched) ([]byte, error){
		"HTTP": func(w *watched) ([]byte, error) { return w.download("a").Body.Bytes(), nil },
		"Read": func(w *watched) ([]byte, error) { return readAll(context.Background(), w.Group, "a") },
		"WriteTo": func(w *watched) ([]byte, error) {
			o, err := w.Open(context.Background(), "a")
			if err != nil {
				return nil, err
			}
			defer o.Close()
			var to bytes.Buffer
			_, err = o.WriteTo(&to)
			return to.Bytes(), errors.Join(err, o.Close())
		},
		"whole": func(w *watched) ([]byte, error) {
			v, err := w.Get(context.Background(), "files", "a")
			return v.Data, err
		},
		"in parts": func(w *watched) ([]byte, error) {
			o, err := objects.OpenThrough(context.Background(), w, "files", "a")
			if err != nil {
				return nil, err
			}
			defer o.Close()
			return io.ReadAll(o)
		},
	} {
		synctest.Test(t, func(t *testing.T) {
			var b bucket
			cfg := b.config()
			cfg.Stat = b.deliver
			w, data := watch(t, cfg), b.put("a", "1", content(1, size))
			for range 2 {
				if got, err := read(w); err != nil || !bytes.Equal(got, data) {
					t.Fatalf("%s: %d bytes, %v", name, len(got), err)
				}
			}
			if got, want := counted(w.Group), "2 gets, 1 misses, 0 writes, 100000 bytes"; got != want {
				t.Errorf("%s: %s, want %s", name, got, want)
			}
		})
	}
}

func TestOpenAfterRefusedWholeReadIsOneGet(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cfg := new(bucket).config()
		cfg.Stat = func(context.Context, string) (objects.Info, error) {
			return objects.Info{Size: objects.MaxWholeBytes + 1, Version: "1"}, nil
		}
		w := watch(t, cfg)
		for _, key := range []string{"opened", "given up"} {
			if _, err := w.Get(t.Context(), "files", key); !objects.NeedsOpen(err) {
				t.Fatal(err)
			}
		}
		o, err := objects.OpenThrough(t.Context(), w, "files", "opened")
		if err != nil {
			t.Fatal(err)
		}
		o.Close()
		time.Sleep(time.Minute)
		if got, want := counted(w.Group), "2 gets, 2 misses, 0 writes, 0 bytes"; got != want {
			t.Errorf("%s, want %s", got, want)
		}
		w.wantFailures(t, 0)
	})
}

func TestADownloadThatLoadsOnlyItsLastChunkIsNoHit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var b bucket
		w := watch(t, b.config())
		b.put("a", "1", content(1, 50*chunk))
		w.download("a", "Range", "bytes=0-48999")
		w.download("a")
		if got, want := counted(w.Group), "2 gets, 2 misses, 0 writes, 99000 bytes"; got != want {
			t.Errorf("%s, want %s", got, want)
		}
	})
}

func TestAFailedOrCutDownloadIsCountedAndLogged(t *testing.T) {
	for _, c := range []struct {
		from  int64 // the first offset that fails
		err   error
		texts []string
	}{
		{0, errors.New("no disk"), []string{"no disk", `"sent_bytes":0`}},
		{20 * chunk, errors.New("no disk"), []string{"no disk", `"sent_bytes":20000`}},
		{0, objects.ErrChanged, []string{"has changed 3 times in a row"}},
		{20 * chunk, objects.ErrChanged, []string{"has changed", `"sent_bytes":20000`}},
	} {
		synctest.Test(t, func(t *testing.T) {
			var b bucket
			cfg := b.config()
			cfg.Read = func(_ context.Context, _, _ string, _ []byte, offset int64) error {
				if offset < c.from {
					return nil
				}
				time.Sleep(time.Millisecond) // so the reader has sent the chunks before it
				return c.err
			}
			w := watch(t, cfg)
			b.put("dir/é.tar", "1", content(1, 50*chunk))
			w.download("dir/é.tar")
			w.wantFailures(t, 1, append(c.texts, `"key":"dir/é.tar"`, `"group":"files"`)...)
			if _, err := readAll(t.Context(), w.Group, "dir/é.tar"); err == nil {
				t.Error("a program has read the object")
			}
			w.wantFailures(t, 2)
			var failed uint64
			for _, n := range w.Parts().Stats().FailedGets {
				failed += n
			}
			if got := counted(w.Group); failed != 2 || !strings.HasPrefix(got, "0 gets") {
				t.Errorf("%d failed Gets and %s, want only 2 failed ones", failed, got)
			}
		})
	}
}

func TestCanceledDownloadFailsGetOnlyBeforeFirstByte(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := watch(t, new(bucket).config())
		for _, sent := range []int{0, 1} {
			d := hook.Of(w.Parts()).NewDownload("a")
			d.Sent(sent)
			d.End(context.Canceled)
		}
		if failed, got := w.Parts().Stats().FailedGets, counted(w.Group); failed[node.FailureCanceled] != 1 || !strings.HasPrefix(got, "1 gets") {
			t.Errorf("the failed Gets are %v, besides %s", failed, got)
		}
		w.wantFailures(t, 0)
	})
}

func TestFailuresAreAllCountedButLoggedAtALimitedRate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cfg := new(bucket).config()
		cfg.Stat = func(context.Context, string) (objects.Info, error) { return objects.Info{}, io.ErrClosedPipe }
		w := watch(t, cfg)
		for i := range 50 {
			w.download(strconv.Itoa(i) + strings.Repeat("é", 1000))
		}
		w.wantFailures(t, 50, `"key":"0`+strings.Repeat("é", 199)+`"`)
	})
}

// brokenClient takes no bytes.
type brokenClient struct {
	http.ResponseWriter
	err error
}

func (c brokenClient) Write([]byte) (int, error) { return 0, c.err }

func TestAMissingObjectOrAClientThatLeavesIsNoFailure(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		b := bucket{delay: time.Second}
		w, r := watch(t, b.config()), httptest.NewRequest(http.MethodGet, "/", nil)
		b.put("a", "1", content(1, 50*chunk))
		w.download("none")
		w.download("a", "Range", "bytes=99999-")
		ctx, cancel := context.WithCancel(t.Context())
		time.AfterFunc(time.Second/2, cancel)
		_ = w.Serve(httptest.NewRecorder(), r.WithContext(ctx), "a")
		_ = w.Serve(brokenClient{httptest.NewRecorder(), io.ErrClosedPipe}, r, "a")
		_, _ = open(t, w.Group, "a").WriteTo(brokenClient{err: io.ErrClosedPipe})
		w.wantFailures(t, 0)

		_ = w.Serve(brokenClient{httptest.NewRecorder(), os.ErrDeadlineExceeded}, r, "a")
		w.wantFailures(t, 1, "the client is reading too slowly")
		time.Sleep(time.Minute) // for the chunks that were read ahead
	})
}
