package main_test

import (
	"bufio"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"runtime"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/internal/testenv"
)

// dial opens a connection to the node. It is closed when the test ends.
func (p *process) dial() net.Conn {
	p.t.Helper()
	conn, err := net.Dial("tcp", p.listen)
	if err != nil {
		p.t.Fatal(err)
	}
	p.t.Cleanup(func() { conn.Close() })
	if err := conn.SetDeadline(time.Now().Add(waitTimeout)); err != nil {
		p.t.Fatal(err)
	}
	return conn
}

// head requests a path with the given header lines, unchanged. It returns the reply without its
// body.
func (p *process) head(path string, lines ...string) *http.Response {
	p.t.Helper()
	conn := p.dial()
	text := strings.Join(append([]string{"GET " + path + " HTTP/1.1", "Connection: close"}, lines...), "\r\n")
	if !strings.Contains(text, "\r\nHost: ") {
		text += "\r\nHost: " + p.listen
	}
	if _, err := io.WriteString(conn, text+"\r\n\r\n"); err != nil {
		p.t.Fatal(err)
	}
	got, err := http.ReadResponse(bufio.NewReader(conn), nil)
	if err != nil {
		p.t.Fatalf("%s, %q: %v", path, lines, err)
	}
	got.Body.Close()
	return got
}

// expect checks the status of the reply for a path.
func (p *process) expect(status int, path string, lines ...string) {
	p.t.Helper()
	if got := p.head(path, lines...).StatusCode; got != status {
		p.t.Errorf("%s, %q: got %d, want %d", path, lines, got, status)
	}
}

// protectedPaths are the paths of a value and of a page for operators.
var protectedPaths = []string{value("scores", "Tom"), "/debug/ring"}

// openPaths are the pages that everybody may see.
var openPaths = []string{"/healthz", "/readyz", "/metrics"}

func TestAWrongTokenIsRefusedOnTheNodesMachineToo(t *testing.T) {
	t.Parallel()
	p := serve(t, "--secret-file", file(t, "secret", "one secret of the cluster\n"), "--client-token-file", file(t, "token", "t0ken\n"))
	for _, path := range protectedPaths {
		p.expect(http.StatusUnauthorized, path)
		for shown, status := range map[string]int{
			"Bearer t0ken": 200, "bearer   t0ken": 200, "Bearer wrong": 401, "BEARER": 401, "Basic Ym9iOnNlY3JldA==": 401,
		} {
			p.expect(status, path, "Authorization: "+shown)
		}
		if got := p.head(path, "Authorization: Bearer wrong").Header.Get("WWW-Authenticate"); got == "" {
			t.Errorf("%s: a 401 without WWW-Authenticate", path)
		}
	}
	for _, path := range openPaths {
		p.expect(http.StatusOK, path, "Authorization: Bearer of-another-system")
	}
	wrong := tool(t, "get", "scores", "Tom", "--server", p.listen, "--token-file", file(t, "wrong", "wrong"))
	wantError(t, wrong, 1, "rejected the token in --token-file")
}

func TestProxiedRequestsAreNotLocal(t *testing.T) {
	t.Parallel()
	p := serve(t, "--secret-file", file(t, "secret", "one secret of the cluster\n"), "--client-token-file", file(t, "token", "t0ken\n"))
	for _, line := range []string{"Forwarded: for=192.0.2.1", "X-Forwarded-For: 192.0.2.1", "Via: 1.1 proxy", "X-Real-IP: 192.0.2.1", "X-Forwarded-Host: cache.example"} {
		for _, path := range protectedPaths {
			p.expect(http.StatusUnauthorized, path, line)
		}
		p.expect(http.StatusOK, value("scores", "Tom"), line, "Authorization: Bearer t0ken")
		for _, path := range openPaths {
			p.expect(http.StatusOK, path, line)
		}
	}
}

func TestATokenIsEnforcedWithoutASecret(t *testing.T) {
	t.Parallel()
	const proxy = "Via: 1.1 proxy"
	p := serve(t, "--client-token-file", file(t, "token", "t0ken\n"))
	for _, path := range append(protectedPaths, "/", "/debug/stats", "/debug/cluster", "/debug/hot", "/debug/sql", "/debug/sql/own") {
		p.expect(http.StatusUnauthorized, path)
		p.expect(http.StatusUnauthorized, path, proxy)
		p.expect(http.StatusUnauthorized, path, "Gocache-Hop: 1")
		p.expect(http.StatusOK, path, proxy, "Authorization: Bearer t0ken")
	}
	for _, path := range openPaths {
		p.expect(http.StatusOK, path, proxy)
	}
}

// The server has checked its addresses, so a proxy in front of them is the operator's choice.
func TestAServerWithoutCredentialsServesALocalProxy(t *testing.T) {
	t.Parallel()
	p := serve(t, "--admin", "127.0.0.1:0")
	admin := &process{t: t, listen: p.address("serving the admin dashboard"), logs: p.logs}
	for _, path := range protectedPaths {
		p.expect(http.StatusOK, path, "Via: 1.1 proxy")
		admin.expect(http.StatusOK, path, "Via: 1.1 proxy")
	}
}

func TestBrowserIsDetectedWithEmptyAcceptLanguage(t *testing.T) {
	t.Parallel()
	p := serve(t)
	for _, path := range protectedPaths {
		for _, line := range []string{"Accept-Language: en", "Accept-Language:"} {
			p.expect(http.StatusUnauthorized, path, "Host: site.example", line)
			p.expect(http.StatusOK, path, line)
		}
	}
}

func TestATokenOrRequireAuthAppliesToLocalClients(t *testing.T) {
	t.Parallel()
	secret, token := file(t, "secret", "one secret of the cluster\n"), file(t, "token", "t0ken\n")
	for name, args := range map[string][]string{
		"both": {"--secret-file", secret, "--client-token-file", token}, "a token": {"--client-token-file", token}, "a secret": {"--secret-file", secret, "--require-auth"},
	} {
		p := serve(t, args...)
		for _, path := range protectedPaths {
			p.expect(http.StatusUnauthorized, path)
			if name != "a secret" {
				p.expect(http.StatusOK, path, "Authorization: Bearer t0ken")
			}
		}
		for _, path := range openPaths {
			p.expect(http.StatusOK, path)
		}
		wantError(t, tool(t, "get", "scores", "Tom", "--server", p.listen), 1, "requires authentication")
		needed := map[string]string{"both": "--token-file", "a token": "--token-file", "a secret": "--secret-file"}[name]
		for _, command := range []string{"get scores Tom", "members", "stats", "top --count 1"} {
			wantError(t, tool(t, append(strings.Fields(command), "--server", p.listen)...), 1, needed)
		}
		wantError(t, tool(t, "keys", "scores", "--server", p.listen, "--token-file", token), 1, "--secret-file")
		if name != "a token" {
			want(t, tool(t, "get", "scores", "Tom", "--server", p.listen, "--secret-file", secret), 0, "630")
			if r := tool(t, "members", "--server", p.listen, "--secret-file", secret); r.code != 0 {
				t.Errorf("%s: members: exit %d, %s", name, r.code, r.err)
			}
		}
		if name != "a secret" {
			want(t, tool(t, "get", "scores", "Tom", "--server", p.listen, "--token-file", token), 0, "630")
			if r := tool(t, "members", "--server", p.listen, "--token-file", token); r.code != 0 {
				t.Errorf("%s: members with the token: exit %d, %s", name, r.code, r.err)
			}
		}
	}
	nodes := cluster(t, 2, "--secret-file", secret, "--require-auth")
	for _, p := range nodes {
		want(t, tool(t, "get", "scores", "Tom", "--server", p.listen, "--secret-file", secret), 0, "630")
	}
}

func TestAuthenticationThatCannotWorkFailsTheStart(t *testing.T) {
	token := file(t, "token", "t0ken\n")
	wrongCalls{
		{"serve --require-auth", "--require-auth needs a secret or a token to authenticate clients; set --secret-file FILE or --client-token-file FILE"},
		{fmt.Sprintf("serve --client-token-file %s --join 127.0.0.1:1", token), "--client-token-file: members need the cluster secret"},
		{fmt.Sprintf("serve --client-token-file %s --peers http://127.0.0.1:1", token), "--client-token-file: members need the cluster secret"},
	}.check(t)
}

// TestAnUnwantedUploadIsRefusedAtOnce sends only the headers of uploads that are refused.
func TestAnUnwantedUploadIsRefusedAtOnce(t *testing.T) {
	t.Parallel()
	p := serve(t, "--group", "notes=64MiB,max-value=1MiB", "--secret-file", file(t, "secret", "one secret of the cluster\n"), "--client-token-file", file(t, "token", "t0ken\n"))
	const mostTime = 30 * time.Second // a node waits a minute for a missing body
	const token = "Authorization: Bearer t0ken\r\n"
	for head, status := range map[string]int{
		"PUT " + value("notes", "k") + " HTTP/1.1\r\nGocache-Hop: 1\r\n":              401,
		"PUT " + value("notes", "k") + " HTTP/1.1\r\nVia: 1.1 proxy\r\n":              401,
		"PUT " + value("notes", "k") + " HTTP/1.1\r\nAuthorization: Bearer wrong\r\n": 401,
		"PUT " + value("none", "k") + " HTTP/1.1\r\n" + token:                         404,
		"PUT " + value("notes", "k") + " HTTP/1.1\r\nGocache-Ttl: x\r\n" + token:      400,
		"PUT /healthz HTTP/1.1\r\n":                                                   405,
	} {
		for _, length := range []string{"Content-Length: 9", "Content-Length: 9\r\nExpect: 100-continue", "Transfer-Encoding: chunked", "Content-Length: 200000"} {
			conn, began := p.dial(), time.Now()
			if _, err := io.WriteString(conn, head+"Host: "+p.listen+"\r\n"+length+"\r\n\r\n"); err != nil {
				t.Fatal(err)
			}
			got, err := http.ReadResponse(bufio.NewReader(conn), nil)
			if err != nil {
				t.Fatalf("%q, %s: %v", head, length, err)
			}
			got.Body.Close()
			if took := time.Since(began); got.StatusCode != status || !got.Close || took > mostTime {
				t.Errorf("%q, %s: got %d, close %v, after %v; want %d at once", head, length, got.StatusCode, got.Close, took, status)
			}
		}
	}
}

// TestRefusedUploadReceivesReason sends all of a large value before it reads the reply.
func TestRefusedUploadReceivesReason(t *testing.T) {
	testenv.Long(t)
	t.Parallel()
	p := serve(t, "--group", "notes=64MiB", "--client-token-file", file(t, "token", "t0ken\n"))
	const length = 32 << 20
	conn := p.dial()
	fmt.Fprintf(conn, "PUT %s HTTP/1.1\r\nHost: x\r\nAuthorization: Bearer wrong\r\nContent-Length: %d\r\n\r\n", value("notes", "k"), length)
	if n, err := conn.Write(make([]byte, length)); err != nil {
		t.Errorf("after %d bytes: %v", n, err)
	}
	got, err := http.ReadResponse(bufio.NewReader(conn), nil)
	if err != nil {
		t.Fatal(err)
	}
	got.Body.Close()
	if got.StatusCode != http.StatusUnauthorized || !got.Close {
		t.Errorf("got %d, close %v", got.StatusCode, got.Close)
	}
}

// TestUnauthenticatedClientsTakeLittleMemory sends several large values at once. Their signatures
// can only be verified when all of a value has arrived.
func TestUnauthenticatedClientsTakeLittleMemory(t *testing.T) {
	t.Parallel()
	p := serveMeasured(t, "", "--group", "notes=64MiB", "--secret-file", file(t, "secret", "one secret of the cluster\n"))
	before := p.peakMemory()
	const strangers, length, mostTaken = 6, 64 << 20, 300 << 20
	body := make([]byte, length)
	var sending sync.WaitGroup
	for i := range strangers {
		conn := p.dial()
		sending.Go(func() {
			fmt.Fprintf(conn, "PUT %s HTTP/1.1\r\nHost: x\r\nGocache-Hop: 1\r\nGocache-Auth: %d s %d %064d\r\nContent-Length: %d\r\n\r\n",
				value("notes", "k"), time.Now().UnixMilli(), i, 0, length)
			_, _ = conn.Write(body) // fails if the body had to wait too long
			got, err := http.ReadResponse(bufio.NewReader(conn), nil)
			if err != nil {
				t.Error(err)
				return
			}
			got.Body.Close()
			if got.StatusCode != http.StatusUnauthorized && got.StatusCode != http.StatusServiceUnavailable {
				t.Errorf("got %d", got.StatusCode)
			}
		})
	}
	sending.Wait()
	took := p.peakMemory() - before
	t.Logf("%d strangers took %d MiB", strangers, took>>20)
	if took > mostTaken {
		t.Errorf("want %d MiB at most", mostTaken>>20)
	}
}

// peakMemory returns the highest memory use of the process so far, in bytes. The pages of the
// program's file are left out: GOMEMLIMIT does not count them, and the kernel can drop them.
func (p *process) peakMemory() int {
	p.t.Helper()
	if runtime.GOOS != "linux" {
		p.t.Skip("only Linux tells how much memory a process takes")
	}
	status, err := os.ReadFile(fmt.Sprintf("/proc/%d/status", p.cmd.Process.Pid))
	if err != nil {
		p.t.Fatal(err)
	}
	field := func(name string) (kib int) {
		_, line, _ := strings.Cut(string(status), name)
		if _, err := fmt.Sscan(line, &kib); err != nil {
			p.t.Fatal(err)
		}
		return kib
	}
	return (field("VmHWM:") - field("RssFile:")) << 10
}

func TestServeLimitsHeadersAndIdleConnections(t *testing.T) {
	t.Parallel()
	p := serve(t, "--group", "notes=1MiB", "--group", "long=8MiB,max-key=100KiB")
	path := func(length int) string { return "/_gocache/long/" + strings.Repeat("%ff", length) }
	p.expect(http.StatusGatewayTimeout, path(100<<10), "Cache-Control: only-if-cached")
	p.expect(http.StatusRequestHeaderFieldsTooLarge, path(200<<10))
	const tries = 5 // a busy machine may close it late
	for try := 1; ; try++ {
		took := p.timeToEviction()
		if took < 9*time.Second { // any connection without a request is closed after 10 s
			break
		}
		if t.Logf("try %d: the oldest connection ended after %v only", try, took); try == tries {
			t.Fatal("it does not make room for others")
		}
	}
	p.expect(http.StatusOK, "/healthz")
}

// timeToEviction opens more connections than are allowed without a request. It returns how long it
// takes until the oldest is closed.
func (p *process) timeToEviction() time.Duration {
	p.t.Helper()
	first, began := p.dial(), time.Now()
	for range 1100 {
		defer p.dial().Close()
	}
	if _, err := first.Read(make([]byte, 1)); !errors.Is(err, io.EOF) && !errors.Is(err, syscall.ECONNRESET) {
		p.t.Errorf("the oldest connection: %v, want its end", err)
	}
	return time.Since(began)
}
