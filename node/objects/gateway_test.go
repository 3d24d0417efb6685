package objects_test

import (
	"bytes"
	"context"
	"errors"
	"io"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"strings"
	"testing"

	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/nodetest"
	"github.com/p2pcache/p2pcache/node/objects"
)

type reply struct {
	*http.Response
	body []byte
	err  error // of the body
}

func ask(t *testing.T, n *node.Node, method, key string, header ...string) reply {
	t.Helper()
	r, _ := http.NewRequestWithContext(t.Context(), method, "http://"+n.Self().HTTPAddr+"/_gocache/files/"+key, nil)
	r.Close = true
	r.Header.Set("Accept-Encoding", "identity")
	for i := 0; i < len(header); i += 2 {
		r.Header.Set(header[i], header[i+1])
	}
	resp, err := http.DefaultClient.Do(r)
	if err != nil {
		t.Fatal(err)
	}
	defer resp.Body.Close()
	body, err := io.ReadAll(resp.Body)
	return reply{resp, body, err}
}

func TestRepliesHaveTheOriginsFieldsButNoCookieAndNoRights(t *testing.T) {
	var b bucket
	n := nodetest.Start(t, 1)[0]
	groupOn(t, b.config(), n)
	data := b.put("a/b.html", "1", content(1, 5*chunk), "Content-Type", "text/html", "Content-Encoding", "br", "Etag", `"x"`,
		"Cache-Control", "max-age=60", "Age", "7", "Set-Cookie", "a=b", "Content-Security-Policy", "default-src *")
	got := ask(t, n, http.MethodGet, "a/b.html")
	for name, want := range map[string]string{
		"Content-Type": "text/html", "Content-Encoding": "br", "Etag": `"x"`, "Cache-Control": "max-age=60", "Age": "7", "Set-Cookie": "",
		"Content-Security-Policy": "sandbox", "X-Content-Type-Options": "nosniff", "Content-Length": "5000", "Accept-Ranges": "bytes",
	} {
		if value := strings.Join(got.Header[name], ", "); value != want || !bytes.Equal(got.body, data) {
			t.Errorf("%s: %q, want %q; %d bytes", name, value, want, len(got.body))
		}
	}
}

func TestRepliesHaveTheFieldsThatBrowsersAndCachesNeed(t *testing.T) {
	const date, expires = "Wed, 04 Mar 2099 05:06:07 GMT", "Wed, 04 Mar 2099 05:07:07 GMT" // the origin's clock is ahead
	var b bucket
	n := nodetest.Start(t, 1)[0]
	groupOn(t, b.config(), n)
	b.put("a", "1", content(1, chunk), "Etag", "unquoted", "Date", date, "Expires", expires, "Age", "7",
		"Access-Control-Expose-Headers", "Content-Range")
	got := ask(t, n, http.MethodGet, "a")
	for name, want := range map[string]string{"Date": date, "Expires": expires, "Access-Control-Expose-Headers": "Content-Range"} {
		if value := got.Header.Get(name); value != want {
			t.Errorf("%s: %q, want %q", name, value, want)
		}
	}
	if again := ask(t, n, http.MethodGet, "a", "If-None-Match", got.Header.Get("Etag")); again.StatusCode != http.StatusNotModified {
		t.Errorf("the ETag %s gets the status %d, want 304", got.Header.Get("Etag"), again.StatusCode)
	}
}

func TestRangesHeadAndConditionsLoadOnlyWhatTheyNeed(t *testing.T) {
	var b bucket
	n := nodetest.Start(t, 1)[0]
	groupOn(t, b.config(), n)
	data := b.put("a", "1", content(1, 100*chunk))
	head := ask(t, n, http.MethodHead, "a")
	b.wantAsked(t, 1, 0)
	for _, c := range []struct {
		field, value   string
		status, loaded int
		body           []byte
	}{
		{"If-None-Match", head.Header.Get("Etag"), 304, 0, nil},
		{"If-Match", `"other"`, 412, 0, []byte("precondition failed: the value does not match the request's conditional headers\n")},
		{"Range", "bytes=50010-50109", 206, chunk, data[50010:50110]},
		{"Range", "bytes=10000-14999", 206, 5 * chunk, data[10000:15000]},
		{"Range", "bytes=-1", 206, chunk, data[len(data)-1:]},
	} {

		if got := ask(t, n, http.MethodGet, "a", c.field, c.value); got.StatusCode != c.status || !bytes.Equal(got.body, c.body) || got.err != nil {
			t.Errorf("%s: %s: status %d with %d bytes, %v", c.field, c.value, got.StatusCode, len(got.body), got.err)
		}
		b.wantAsked(t, 0, c.loaded)
	}
	if got := ask(t, n, http.MethodGet, "a", "Range", "bytes=0-1,70000-70001"); !bytes.Contains(got.body, data[70000:70002]) || head.ContentLength != 100*chunk {
		t.Errorf("two ranges: %q; HEAD: %d bytes", got.body, head.ContentLength)
	}
	for key, want := range map[string]int{"a": 416, "none": 404} {
		if got := ask(t, n, http.MethodGet, key, "Range", "bytes=100000-"); got.StatusCode != want {
			t.Errorf("%s: status %d, want %d", key, got.StatusCode, want)
		}
	}
}

func TestARefusalHasACodeAndDoesNotDescribeTheObject(t *testing.T) {
	var b bucket
	n := nodetest.Start(t, 1)[0]
	groupOn(t, b.config(), n)
	b.put("a", "1", content(1, chunk), "Cache-Control", "max-age=60", "Content-Encoding", "br", "Content-Disposition", "attachment")
	for status, field := range map[int][]string{412: {"If-Match", `"other"`}, 416: {"Range", "bytes=1000-"}} {
		got := ask(t, n, http.MethodGet, "a", field...)
		if h := got.Header; got.StatusCode != status || h.Get("Gocache-Error") != "bad-request" || h.Get("Cache-Control") != "no-store" ||
			h.Get("Content-Encoding")+h.Get("Content-Disposition") != "" || status == 416 && h.Get("Content-Range") != "bytes */1000" {
			t.Errorf("%q: status %d with %v", field, got.StatusCode, h)
		}
	}
}

func TestSuffixRangeOfEmptyObjectIsNotPartial(t *testing.T) {
	var b bucket
	nodes := append(nodetest.Start(t, 1), nodetest.Start(t, 1)...)
	groupOn(t, b.config(), nodes[0])
	b.put("a", "1", nil)
	load := func(context.Context, string) (node.Value, error) { return node.Value{}, nil }
	if _, err := nodes[1].NewGroup("files", node.GroupConfig{Load: load}); err != nil {
		t.Fatal(err)
	}
	for i, kind := range []string{"an object", "a value"} {
		if got := ask(t, nodes[i], http.MethodGet, "a", "Range", "bytes=-5"); got.StatusCode != http.StatusOK {
			t.Errorf("%s: status %d with %v", kind, got.StatusCode, got.Header)
		}
	}
}

func TestAReplyIsOfOneVersionOrIsCut(t *testing.T) {
	var b bucket
	n := nodetest.Start(t, 1)[0]
	cfg, third := b.config(), content(3, 100*chunk)
	cfg.Read = func(ctx context.Context, key, version string, p []byte, offset int64) error {
		if offset >= 10*chunk && offset < 99*chunk {
			b.put("a", "3", third)
		}
		return b.read(ctx, key, version, p, offset)
	}
	groupOn(t, cfg, n)
	b.put("a", "1", content(1, 100*chunk))
	ask(t, n, http.MethodHead, "a")
	second := b.put("a", "2", content(2, 100*chunk))
	if got := ask(t, n, http.MethodGet, "a", "Range", "bytes=0-9999"); !bytes.Equal(got.body, second[:10000]) {
		t.Errorf("before the reply has begun: status %d with %d bytes", got.StatusCode, len(got.body))
	}
	if got := ask(t, n, http.MethodGet, "a"); !bytes.Equal(got.body, second[:10000]) || !errors.Is(got.err, io.ErrUnexpectedEOF) {
		t.Errorf("afterwards: %d bytes, %v", len(got.body), got.err)
	}
	if got := ask(t, n, http.MethodGet, "a"); !bytes.Equal(got.body, third) {
		t.Errorf("the next reply: status %d with %d bytes", got.StatusCode, len(got.body))
	}
}

func TestAClientReadsAndRemovesObjectsButCannotWrite(t *testing.T) {
	var b bucket
	cfg, ctx, nodes := b.config(), t.Context(), nodetest.Start(t, 2)
	cfg.ChunkBytes = 1 << 20
	groupOn(t, cfg, nodes...)
	c, err := node.NewClient(node.ClientConfig{Server: nodes[0].Self().HTTPAddr})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	large := b.put("large", "1", content(1, objects.MaxWholeBytes+1))
	for seed := range byte(2) {
		small := b.put("small", "1", content(seed, 3<<20))
		removed := c.Remove(ctx, "files", "small")
		if got, err := c.GetMany(ctx, "files", []string{"small", "large", "none"}); removed != nil || !bytes.Equal(got["small"].Data, small) || !objects.NeedsOpen(err) {
			t.Errorf("%d values: %v, %v", len(got), removed, err)
		}
	}
	o, err := objects.OpenThrough(ctx, c, "files", "large")
	if err != nil {
		t.Fatal(err)
	}
	defer o.Close()
	if got, err := io.ReadAll(o); err != nil || !bytes.Equal(got, large) {
		t.Errorf("%d bytes, %v", len(got), err)
	}
	_, updated := c.Update(ctx, "files", "small", node.Update{Op: node.Put})
	if set := c.Set(ctx, "files", "small\x00,info", node.Value{}); !errors.Is(set, errors.ErrUnsupported) || !errors.Is(updated, errors.ErrUnsupported) {
		t.Errorf("Set: %v; Update: %v", set, updated)
	}
	if got := ask(t, nodes[0], http.MethodPut, "small"); got.StatusCode != http.StatusMethodNotAllowed || !strings.Contains(string(got.body), "object groups are read-only") {
		t.Errorf("PUT: status %d: %s", got.StatusCode, got.body)
	}
}

// Most proxies pass on no upgrade to frames, so the client sends plain HTTP.
func TestAClientReadsObjectsThroughAProxy(t *testing.T) {
	var b bucket
	n := nodetest.Start(t, 1)[0]
	groupOn(t, b.config(), n)
	proxy := httptest.NewServer(&httputil.ReverseProxy{Rewrite: func(r *httputil.ProxyRequest) {
		r.SetURL(&url.URL{Scheme: "http", Host: n.Self().HTTPAddr})
		r.Out.Header.Del("Upgrade")
		r.Out.Close = true
	}})
	defer proxy.Close()
	c, err := node.NewClient(node.ClientConfig{Server: proxy.Listener.Addr().String()})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	data := b.put("site.css", "1", content(1, 3*chunk), "Content-Type", "text/css")
	if got, err := c.Get(t.Context(), "files", "site.css"); err != nil || !bytes.Equal(got.Data, data) {
		t.Errorf("Get: %d bytes, %v", len(got.Data), err)
	}
	data = b.put("cold", "1", content(2, 3*chunk))
	o, err := objects.OpenThrough(t.Context(), c, "files", "cold")
	if err != nil {
		t.Fatal(err)
	}
	defer o.Close()
	if got, err := io.ReadAll(o); err != nil || !bytes.Equal(got, data) {
		t.Errorf("OpenThrough: %d bytes, %v", len(got), err)
	}
}

// A binary key, such as a hash, may end in a zero byte.
func TestAClientGetsTheObjectOfAKeyWithZeroBytes(t *testing.T) {
	var b bucket
	n := nodetest.Start(t, 1)[0]
	g := groupOn(t, b.config(), n)[0]
	c, err := node.NewClient(node.ClientConfig{Server: n.Self().HTTPAddr})
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	wantContent(t, g, "a", b.put("a", "1", content(9, chunk)))
	if got := ask(t, n, http.MethodGet, "a%00", "Cache-Control", "only-if-cached"); got.StatusCode != http.StatusGatewayTimeout {
		t.Errorf("only-if-cached: status %d with %q", got.StatusCode, got.body)
	}
	for i, key := range []string{"a\x00", "\x00", "a\x00\x00", "a\x00b"} {
		data := b.put(key, "1", content(byte(i), 2*chunk))
		if got, err := c.Get(t.Context(), "files", key); err != nil || !bytes.Equal(got.Data, data) {
			t.Errorf("Get of %q: %.40q, %v", key, got.Data, err)
		}
		if got := ask(t, n, http.MethodGet, url.PathEscape(key)); !bytes.Equal(got.body, data) {
			t.Errorf("GET of %q: status %d with %.40q", key, got.StatusCode, got.body)
		}
	}
}
