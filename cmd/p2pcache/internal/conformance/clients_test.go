//go:build linux

package conformance_test

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"net/http/httputil"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
)

// A client is a program that downloads to the file "out".
type client struct {
	name, debianPackage string
	args                string
	usesMirrors         bool // it asks all members, as any client may behind a load balancer
}

var clients = []client{
	{name: "curl", debianPackage: "curl", args: "--disable --fail --silent --show-error --output out"},
	{name: "wget", debianPackage: "wget", args: "--no-config --no-verbose --tries=3 --waitretry=0 --output-document=out"},
	{
		name: "aria2c", debianPackage: "aria2", usesMirrors: true,
		args: "--no-conf --console-log-level=error --download-result=hide --show-console-readout=false --max-tries=3 " +
			"--split=4 --max-connection-per-server=4 --min-split-size=1M --file-allocation=none --out=out",
	},
}

// download returns the file if the client reports success. All urls name the same object.
func (c client) download(t *testing.T, urls []string, args ...string) ([]byte, error) {
	t.Helper()
	if !c.usesMirrors {
		urls = urls[:1]
	}
	ctx, cancel := context.WithTimeout(t.Context(), waitTimeout)
	defer cancel()
	cmd := exec.CommandContext(ctx, c.name, slices.Concat(strings.Fields(c.args), args, urls)...)
	cmd.Dir = t.TempDir()
	cmd.Env = []string{"HOME=" + cmd.Dir} // without the user's settings and proxies
	out, err := cmd.CombinedOutput()
	if ctx.Err() != nil {
		t.Fatalf("%s hangs: %s", c.name, out)
	}
	if err != nil {
		return nil, fmt.Errorf("%s: %w: %s", c.name, err, bytes.TrimSpace(out))
	}
	return os.ReadFile(filepath.Join(cmd.Dir, "out"))
}

// A tap is a proxy between a client and a member. It records the replies that have content.
type tap struct {
	url    string
	server *httptest.Server

	mu      sync.Mutex // guards replies
	replies []*reply
}

type reply struct {
	offset int // of the body in the object
	body   bytes.Buffer
}

// startTap starts a tap for an object's URL. It calls begun before it reads the first body.
func startTap(t *testing.T, object string, begun func()) *tap {
	target, err := url.Parse(object)
	if err != nil {
		t.Fatal(err)
	}
	p := &tap{}
	begun = sync.OnceFunc(begun)
	dialer := net.Dialer{Control: shrinkBuffers}
	p.server = httptest.NewServer(&httputil.ReverseProxy{
		Rewrite:       func(r *httputil.ProxyRequest) { r.Out.URL, r.Out.Host = target, "" },
		Transport:     &http.Transport{DialContext: dialer.DialContext, DisableKeepAlives: true, DisableCompression: true},
		FlushInterval: -1,
		ErrorLog:      log.New(io.Discard, "", 0), // replies are expected to break off
		ModifyResponse: func(r *http.Response) error {
			if r.StatusCode == http.StatusOK || r.StatusCode == http.StatusPartialContent {
				begun()
				p.record(r)
			}
			return nil
		},
	})
	t.Cleanup(p.server.Close)
	p.url = p.server.URL + target.Path
	return p
}

// shrinkBuffers keeps a member from sending far ahead of the tap. Linux sizes the sender's buffer
// by the segments, and those of loopback would let it take megabytes.
func shrinkBuffers(_, _ string, conn syscall.RawConn) error {
	return conn.Control(func(fd uintptr) {
		syscall.SetsockoptInt(int(fd), syscall.IPPROTO_TCP, syscall.TCP_MAXSEG, 1400)
		syscall.SetsockoptInt(int(fd), syscall.SOL_SOCKET, syscall.SO_RCVBUF, 64<<10)
	})
}

func (p *tap) record(r *http.Response) {
	recorded := &reply{}
	fmt.Sscanf(r.Header.Get("Content-Range"), "bytes %d-", &recorded.offset) // a 200 has none
	r.Body = struct {
		io.Reader
		io.Closer
	}{io.TeeReader(r.Body, &recorded.body), r.Body}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.replies = append(p.replies, recorded)
}

// stop waits for the end of all replies, and returns them.
func (p *tap) stop() []*reply {
	p.server.Close()
	return p.replies
}
