package main_test

import (
	"bufio"
	"crypto/tls"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/certstest"
)

// memcached serves memcached's clients of a process on a free port.
const memcached = "--memcached=127.0.0.1:0"

func (p *process) memcachedAddr() string {
	return p.address("serving the memcached protocol")
}

// memcachedClient is a connection that speaks memcached's protocol.
type memcachedClient struct {
	net.Conn
	replies *bufio.Reader
}

func (p *process) memcachedClient() memcachedClient {
	p.t.Helper()
	return dialMemcached(p.t, "tcp", p.memcachedAddr())
}

// ask returns an error unless a command is answered as wanted.
func (c memcachedClient) ask(command, want string) error {
	io.WriteString(c, command)
	got := make([]byte, len(want))
	if n, err := io.ReadFull(c.replies, got); string(got) != want {
		return fmt.Errorf("%q was answered with %q, %v; want %q", command, got[:n], err, want)
	}
	return nil
}

// valueReply is the reply to a get.
func valueReply(key, value string) string {
	return fmt.Sprintf("VALUE %s 0 %d\r\n%s\r\nEND\r\n", key, len(value), value)
}

func TestMemcachedStampedeLoadsOnce(t *testing.T) {
	t.Parallel()
	var loads atomic.Int64
	origin := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		loads.Add(1)
		<-time.After(50 * time.Millisecond) // duration of a load
		fmt.Fprint(w, "of ", r.URL.Path)
	}))
	t.Cleanup(origin.Close)
	nodes := cluster(t, 3, memcached, "--origin", origin.URL+"/{group}/{key}", "--group", "pages=1MiB")
	var clients sync.WaitGroup
	for i := range 100 {
		c := nodes[i%3].memcachedClient()
		clients.Go(func() {
			if err := c.ask("get home\r\n", valueReply("home", "of /pages/home")); err != nil {
				t.Error(err)
			}
		})
	}
	clients.Wait()
	if n := loads.Load(); n != 1 {
		t.Errorf("%d loads for 100 clients of one key, want 1", n)
	}
}

// setDespiteDeath sets a key. It counts unknown outcomes, and accepts only the first: that of the
// write that was under way when its owner died.
func (c memcachedClient) setDespiteDeath(key string, unknown *int) error {
	io.WriteString(c, "set "+key+" 0 0 1\r\nx\r\n")
	reply, err := c.replies.ReadString('\n')
	if strings.HasPrefix(reply, "SERVER_ERROR the outcome is unknown") {
		if *unknown++; *unknown == 1 {
			return nil
		}
	}
	if reply != "STORED\r\n" {
		return fmt.Errorf("the set of %s was answered with %q, %v", key, reply, err)
	}
	return nil
}

func TestMemcachedCrashFailsOnlyInFlightWrites(t *testing.T) {
	t.Parallel()
	nodes := cluster(t, 3, "--gossip-profile=lan", memcached, "--origin", "http://"+echoOrigin(t)+"/{key}", "--group", "pages=8MiB")
	var clients sync.WaitGroup
	var over atomic.Bool
	var commands atomic.Int64
	for i := range 8 {
		c := nodes[i%2].memcachedClient()
		clients.Go(func() {
			unknown := 0
			for n := 0; !over.Load(); n++ {
				key := fmt.Sprintf("%d-%d", i, n%500)
				err := c.ask("get "+key+"\r\n", valueReply(key, "of /"+key))
				if err == nil {
					err = c.setDespiteDeath("own"+key, &unknown)
				}
				if err != nil {
					t.Error(err)
					return
				}
				commands.Add(2)
			}
		})
	}
	eventually(t, waitTimeout, "clients are busy", func() bool { return commands.Load() > 1000 })
	nodes[2].signal(os.Kill)
	awaitAgreement(t, waitTimeout, nodes[:2]...)
	over.Store(true)
	clients.Wait()
}

func TestMemcachedServesDuringLeave(t *testing.T) {
	t.Parallel()
	nodes := cluster(t, 2, memcached, "--group", "pages=8MiB")
	c := nodes[1].memcachedClient()
	if err := c.ask("set a 0 0 1\r\nx\r\n", "STORED\r\n"); err != nil {
		t.Fatal(err)
	}
	nodes[1].signal(syscall.SIGTERM)
	for {
		io.WriteString(c, "get a\r\n")
		line, err := c.replies.ReadString('\n')
		if err != nil {
			if line != "" {
				t.Errorf("the connection ended within the reply %q", line)
			}
			break
		}
		rest := make([]byte, len("x\r\nEND\r\n"))
		if _, err := io.ReadFull(c.replies, rest); line != "VALUE a 0 1\r\n" || err != nil {
			t.Fatalf("%q, %q, %v", line, rest, err)
		}
	}
	if code := nodes[1].exitCode(); code != 0 {
		t.Errorf("exit code %d, want 0", code)
	}
	if err := nodes[0].memcachedClient().ask("get a\r\n", valueReply("a", "x")); err != nil {
		t.Error(err)
	}
}

func TestMemcachedsClientsMaySpeakTLS(t *testing.T) {
	t.Parallel()
	authority := certstest.NewAuthority(t)
	files := authority.Issue(t, t.TempDir(), 2)
	p := serve(t, append(tlsFlags(files), memcached, "--group", "pages=1MiB")...)
	config, err := files.Config()
	if err != nil {
		t.Fatal(err)
	}
	conn, err := tls.Dial("tcp", p.memcachedAddr(), config)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	if err := (memcachedClient{conn, bufio.NewReader(conn)}).ask("set a 0 0 1\r\nx\r\n", "STORED\r\n"); err != nil {
		t.Error(err)
	}
	if err := p.memcachedClient().ask("get a\r\n", valueReply("a", "x")); err != nil {
		t.Errorf("without TLS: %v", err)
	}
}

// memcachedAddrs returns the n addresses of --memcached, in their order.
func (p *process) memcachedAddrs(n int) (addrs []string) {
	p.t.Helper()
	find := regexp.MustCompile(`serving the memcached protocol .* addr=(\S+)`)
	eventually(p.t, waitTimeout, "all addresses are logged", func() bool { return len(find.FindAllString(p.logs.soFar(), -1)) == n })
	for _, match := range find.FindAllStringSubmatch(p.logs.soFar(), -1) {
		addrs = append(addrs, match[1])
	}
	return addrs
}

func dialMemcached(t testing.TB, network, addr string) memcachedClient {
	t.Helper()
	conn, err := net.Dial(network, addr)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	conn.SetDeadline(time.Now().Add(waitTimeout))
	return memcachedClient{conn, bufio.NewReader(conn)}
}

func TestMemcachedIsServedOnEveryAddress(t *testing.T) {
	t.Parallel()
	socket := socketPath(t)
	p := serve(t, memcached, "--memcached", socket+",127.0.0.1:0", "--group", "pages=1MiB")
	addrs := p.memcachedAddrs(3)
	if err := dialMemcached(t, "unix", socket).ask("set a 0 0 1\r\nx\r\n", "STORED\r\n"); err != nil {
		t.Fatal(err)
	}
	for _, addr := range []string{addrs[0], addrs[2]} {
		if err := dialMemcached(t, "tcp", addr).ask("get a\r\n", valueReply("a", "x")); err != nil {
			t.Errorf("%s: %v", addr, err)
		}
	}
	if log := terminateAll(p); strings.Contains(log, "more than once") {
		t.Errorf("a list is warned of:\n%s", log)
	}
}

// The member also listens on a local address.
func TestMemcachedRequiresTLSOnExposedAddress(t *testing.T) {
	t.Parallel()
	files := certstest.NewAuthority(t).Issue(t, t.TempDir(), 2)
	p := serve(t, append(tlsFlags(files), "--memcached", "0.0.0.0:0", memcached, "--group", "pages=1MiB")...)
	addrs := p.memcachedAddrs(2)
	if err := dialMemcached(t, "tcp", addrs[1]).ask("set a 0 0 1\r\nx\r\n", "STORED\r\n"); err != nil {
		t.Fatal(err)
	}
	exposed := strings.Replace(addrs[0], "0.0.0.0", "127.0.0.1", 1)
	if dialMemcached(t, "tcp", exposed).ask("get a\r\n", valueReply("a", "x")) == nil {
		t.Error("the exposed address serves a client without TLS")
	}
	config, err := files.Config()
	if err != nil {
		t.Fatal(err)
	}
	config.ServerName = "127.0.0.1"
	secure := tls.Client(dialMemcached(t, "tcp", exposed).Conn, config)
	if err := (memcachedClient{secure, bufio.NewReader(secure)}).ask("get a\r\n", valueReply("a", "x")); err != nil {
		t.Errorf("with TLS: %v", err)
	}
}

func TestMemcachedAccessFollowsSettings(t *testing.T) {
	t.Parallel()
	config := file(t, "config.yaml", "group: scores=1MiB") // checking it starts nothing
	token := " --client-token-file " + file(t, "token", "0123456789abcdef0123")
	secret := " --secret-file " + file(t, "secret", "one secret of the cluster\n")
	for _, c := range []struct{ args, want string }{
		{"--memcached 0.0.0.0:11211", "--memcached-insecure"},
		{"--memcached 127.0.0.1:11211 --require-auth" + secret, "--memcached-insecure"},
		{"--memcached 127.0.0.1:11211 --group a=1MiB --group b=1MiB", "--memcached-group to one of: a, b"},
		{"--memcached 127.0.0.1:11211 --memcached-group other", "--memcached-group to one of: scores"},
		{"--memcached 127.0.0.1:9999", "uses the same port as"},
		{"--memcached nowhere", "must be HOST:PORT"},
		{"--memcached cache.sock", "begins with / or ./"},
		{"--memcached /run/", "not of a directory"},
		{"--memcached /" + strings.Repeat("a", 110), "bytes long, got 111"},
		{"--memcached /run/cache.sock --memcached-socket-mode 1777", "must be an octal mode"},
		{"--memcached /run/cache.sock --require-auth" + secret, "--memcached-insecure"},
		{"--memcached 127.0.0.1:11211 --memcached-socket-mode 0770", "applies only to Unix sockets"},
		{"--memcached /of/another/machine.sock --memcached-socket-mode 0770", ""},
		{"--memcached ./cache.sock", ""},
		{"--memcached 0.0.0.0:11211 --memcached /run/cache.sock", "--memcached-insecure"},
		{"--memcached /run/cache.sock,0.0.0.0:11211", "--memcached-insecure"},
		{"--memcached 127.0.0.1:11211,127.0.0.1:9999", "uses the same port as"},
		{"--memcached 127.0.0.1:11211 --memcached /run/", "not of a directory"},
		{"--memcached 127.0.0.1:11211,/run/cache.sock --memcached-socket-mode 0770", ""},
		{"--memcached /run/cache.sock --reload-socket /run/cache.sock", "uses the same socket as"},
		{"--memcached 0.0.0.0:11211 --memcached-insecure", ""},
		{"--memcached 0.0.0.0:11211" + token, ""},
		{"--memcached 127.0.0.1:11211 --require-auth" + token, ""},
		{"--memcached 127.0.0.1:11211 --group a=1MiB --group b=1MiB --memcached-group b", ""},
	} {
		code := 2
		if c.want == "" {
			code = 0
		}
		got := p2p("", append([]string{"config", "check", config}, strings.Fields(c.args)...)...)
		if got.code != code || !strings.Contains(got.err, c.want) {
			t.Errorf("%s: exit code %d and %q, want %d and %q", c.args, got.code, got.err, code, c.want)
		}
	}
}
