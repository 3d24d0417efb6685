package bench

import (
	"bufio"
	"context"
	"crypto/rand"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"path"
	"path/filepath"
	"runtime"
	"strconv"
	"strings"
	"testing"

	"github.com/bradfitz/gomemcache/memcache"
	"github.com/prometheus/procfs"
)

// httpClient is the Client of a RowSetup for the HTTP API of p2pcache, and for nginx.
const httpClient = "http"

// The operations of the clients of servers.
const (
	serverGet = "GET"
	serverPut = "PUT"
)

const (
	rowPath              = "/_gocache/" + remoteGroup + "/"
	serverMembers        = 3
	connectionsPerClient = 18 // as many to each member
	hotRows              = 32 // so few that each member has copies after the first turn
)

// httpConn is a minimal client. Unlike http.Client, it tells which connection a request takes.
type httpConn struct {
	net.Conn
	replies *bufio.Reader
	headers string
}

func (c httpConn) do(method string, id int, body string) (reply []byte, _ error) {
	request := method + " " + rowPath + keyName(id) + " HTTP/1.1\r\n" + c.headers
	if body != "" {
		request += "Content-Length: " + strconv.Itoa(len(body)) + "\r\n"
	}
	if _, err := io.WriteString(c, request+"\r\n"+body); err != nil {
		return nil, err
	}
	response, err := http.ReadResponse(c.replies, nil)
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	if response.StatusCode >= http.StatusMultipleChoices {
		return nil, fmt.Errorf("%s of row %d: %s", method, id, response.Status)
	}
	return io.ReadAll(response.Body)
}

// httpPool uses its connections in turn, as a load balancer would.
type httpPool chan httpConn

func newHTTPPool(s RowSetup) (httpPool, error) {
	headers := "Host: localhost\r\n"
	if s.Token != "" {
		headers += "Authorization: Bearer " + s.Token + "\r\n"
	}
	pool := make(httpPool, connectionsPerClient)
	for i := range connectionsPerClient {
		conn, err := net.Dial("tcp", s.Servers[i%len(s.Servers)])
		if err != nil {
			return nil, err
		}
		pool <- httpConn{conn, bufio.NewReader(conn), headers}
	}
	return pool, nil
}

func (p httpPool) do(method string, id int, body string) ([]byte, error) {
	conn := <-p
	defer func() { p <- conn }()
	return conn.do(method, id, body)
}

func (p httpPool) get(_ context.Context, ids []int) error {
	value, err := p.do(http.MethodGet, ids[0], "")
	return checkRow(ids[0], value, err)
}

func (p httpPool) put(_ context.Context, ids []int) error {
	_, err := p.do(http.MethodPut, ids[0], rowValue(ids[0]))
	return err
}

func httpOperations(s RowSetup) (operations, error) {
	pool, err := newHTTPPool(s)
	if err != nil {
		return nil, err
	}
	if s.PutsFirst {
		for id := range connectionsPerClient {
			if err := pool.put(context.Background(), []int{id}); err != nil {
				return nil, err
			}
		}
	}
	return operations{serverGet: pool.get, serverPut: pool.put}, nil
}

func memcachedOperations(s RowSetup) operations {
	c := newMemcachedClient(s.Servers...)
	return operations{
		serverGet: func(_ context.Context, ids []int) error {
			item, err := c.Get(keyName(ids[0]))
			if err != nil {
				return err
			}
			return checkRow(ids[0], item.Value, nil)
		},
		serverPut: func(_ context.Context, ids []int) error {
			return c.Set(&memcache.Item{Key: keyName(ids[0]), Value: []byte(rowValue(ids[0]))})
		},
	}
}

// startRowOrigin serves rows from this process, whose CPU time is not counted.
func startRowOrigin(b *testing.B) (address string) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.Method == http.MethodGet { // nginx passes a PUT on
			io.WriteString(w, loadRow(idOfName(path.Base(r.URL.Path))))
		}
	}))
	b.Cleanup(server.Close)
	return server.Listener.Addr().String()
}

// deployServers starts the servers of each system, and one client for them.
func deployServers(b *testing.B, common RowSetup, rival string) []*deployment {
	b.Cleanup(stopSystems)
	origin := startRowOrigin(b)
	all := withRivals([]string{rival})
	for _, d := range all {
		setup := common
		setup.Client = httpClient
		switch d.name {
		case nginx:
			setup.Servers = d.startRowNginx(b, origin, setup.Token)
		case "memcached":
			setup.Client = d.name
			for range serverMembers {
				d.startServer(b, "127.0.0.1", &setup.Setup)
			}
			must(b, await(setup.checkServers))
		default:
			setup.Servers = d.startRowMembers(b, origin, setup.Token)
		}
		d.startRowApps(b, os.Args[0], setup, 1)
	}
	return all
}

func (d *deployment) startRowMembers(b *testing.B, origin, token string) (addresses []string) {
	program := filepath.Join(*binFlag, p2pcache)
	if d.baseline != "" {
		program = strings.TrimSuffix(d.baseline, ".test") + "." + p2pcache
	}
	common := []string{"--gossip", "127.0.0.1:0", "--origin", "http://" + origin + "/{key}"}
	if token != "" {
		secret := rand.Text() + rand.Text() // members with a token need one
		common = append(common, "--client-token-file", fileWith(b, token), "--secret-file", fileWith(b, secret))
	}
	c := &cluster{token: token}
	for i := range serverMembers {
		args := append([]string{"--name", memberName(i)}, common...)
		if i > 0 {
			args = append(args, "--join", c.members[0].gossip)
		}
		m := startMemberOf(b, program, "64MiB", args...)
		c.members = append(c.members, m)
		d.serverPIDs = append(d.serverPIDs, m.pid)
		addresses = append(addresses, m.listen)
	}
	c.awaitRing(b)
	return addresses
}

func fileWith(b *testing.B, text string) (name string) {
	name = filepath.Join(b.TempDir(), "file")
	must(b, os.WriteFile(name, []byte(text), 0o600))
	return name
}

// rowDirectives keep the connections of clients and the files of the cache open.
const rowDirectives = `proxy_cache_key $uri; keepalive_requests 1000000000; keepalive_timeout 1h; open_file_cache max=500; `

func (d *deployment) startRowNginx(b *testing.B, origin, token string) (addresses []string) {
	directives := rowDirectives
	if token != "" {
		directives += `if ($http_authorization != "Bearer ` + token + `") { return 401; }`
	}
	address, master := startNginxWith(b, origin, directives)
	must(b, await(func() error {
		d.serverPIDs = nginxProcesses(b, master)
		if len(d.serverPIDs) <= runtime.NumCPU() { // the cache manager starts after the workers
			return fmt.Errorf("nginx has started only %d processes", len(d.serverPIDs))
		}
		return nil
	}))
	return []string{address}
}

// nginxProcesses returns the workers and the cache manager. The cache loader ends after a minute.
func nginxProcesses(b *testing.B, master int) (pids []int) {
	all, err := procfs.AllProcs()
	must(b, err)
	for _, p := range all {
		if stat, err := p.Stat(); err != nil || stat.PPID != master {
			continue
		}
		title, _ := p.CmdLine() // empty if the process has ended
		if text := strings.Join(title, " "); strings.Contains(text, "worker") || strings.Contains(text, "manager") {
			pids = append(pids, p.PID)
		}
	}
	return pids
}

// BenchmarkServer sends requests to three processes of the command, and to memcached or nginx.
func BenchmarkServer(b *testing.B) {
	for _, c := range []struct {
		name, rival, operation string
		setup                  RowSetup
		turn                   rowTurn
	}{
		{"put", "memcached", serverPut, RowSetup{}, storing(serverGet)},
		{"cold-get", nginx, serverGet, RowSetup{}, missing},
		{"hit", nginx, serverGet, RowSetup{}, hitting(hotRows, serverGet)},
		{"hit-after-put", nginx, serverGet, RowSetup{PutsFirst: true}, hitting(hotRows, serverGet)},
		{"hit-with-token", nginx, serverGet, RowSetup{Token: rand.Text()}, hitting(hotRows, serverGet)},
	} {
		b.Run("request="+c.name, func(b *testing.B) {
			all := deployServers(b, c.setup, c.rival)
			for _, callers := range callerCounts(b) {
				j := Job{Operation: c.operation, Keys: 1600, Batch: 1, Callers: callers}
				compareCosts(b, fmt.Sprint("callers=", callers), all, j, c.turn)
			}
		})
	}
}
