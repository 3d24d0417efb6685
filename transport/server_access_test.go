package transport_test

import (
	"bufio"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"github.com/p2pcache/p2pcache/internal/testenv"
	"github.com/p2pcache/p2pcache/transport"
	"github.com/p2pcache/p2pcache/transport/internal/wire"
)

// listenerFrom makes all of its connections seem to come from one IP address.
type listenerFrom struct {
	net.Listener
	ip string
}

func (l listenerFrom) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return connFrom{conn, &net.TCPAddr{IP: net.ParseIP(l.ip), Port: 4711}}, nil
}

type connFrom struct {
	net.Conn
	from net.Addr
}

func (c connFrom) RemoteAddr() net.Addr { return c.from }

// serveFrom is serve for clients that seem to come from ip.
func serveFrom(t *testing.T, ip string, cfg transport.ServerConfig) string {
	t.Helper()
	s, l := transport.NewServer(cfg), listen(t)
	s.Start(listenerFrom{l, ip})
	t.Cleanup(func() { s.Close() })
	return l.Addr().String()
}

// expectAdmitted sends requests in frames and in plain HTTP, and checks whether they are let in.
func expectAdmitted(t *testing.T, want bool, cfg transport.ClientConfig, requests ...transport.Request) {
	t.Helper()
	for _, cfg.Plain = range []bool{false, true} {
		c := connect(t, cfg)
		for _, r := range requests {
			r.Group = "g"
			if resp := must(t, c, r); (resp.Code != transport.Unauthorized) != want {
				t.Errorf("plain %v, token %q, op %d, peer %v: got %v %q", cfg.Plain, cfg.Token, r.Op, r.Peer, resp.Code, resp.Text)
			}
		}
	}
}

// oneItem is a valid reply to all of the requests below.
var oneItem = transport.Response{Items: make([]transport.Response, 1)}

func reads(peer bool) []transport.Request {
	return []transport.Request{{Op: transport.Get, Key: "k", Peer: peer}, {Op: transport.GetMany, Keys: []string{"k"}, Peer: peer}}
}

func writes(peer bool) []transport.Request {
	return []transport.Request{
		{Op: transport.Set, Key: "k", Peer: peer},
		{Op: transport.Set, Key: "k", Value: make([]byte, 1<<20), Peer: peer},
		{Op: transport.Update, Key: "k", Peer: peer},
		{Op: transport.Remove, Key: "k", Peer: peer},
		{Op: transport.RemovePrefix, Key: "k", Peer: peer},
		{Op: transport.Purge, Peer: peer},
	}
}

func TestAllClientsNeedTokenWithOrWithoutKey(t *testing.T) {
	for _, from := range testenv.First(2, []string{"127.0.0.1", "192.0.2.1", "127.0.0.6"}) {
		for _, key := range []string{"", "k"} {
			t.Run(from+" "+key, func(t *testing.T) {
				cfg := transport.ServerConfig{Handler: answer(oneItem), Key: []byte(key), Token: "t0ken"}
				addr := serveFrom(t, from, cfg)
				all := append(reads(false), writes(false)...)
				asMember := append(reads(true), writes(true)...)
				expectAdmitted(t, false, transport.ClientConfig{Addr: addr}, append(asMember, all...)...)
				expectAdmitted(t, true, transport.ClientConfig{Addr: addr, Token: "t0ken"}, all...)
				expectAdmitted(t, key != "", transport.ClientConfig{Addr: addr, Key: []byte(key)}, append(asMember, all...)...)

				cfg.Handler = &held{} // for the fast path
				if got := curl(t, serveFrom(t, from, cfg), "GET", "/_gocache/g/k"); got.status != 401 {
					t.Errorf("the simplest GET: got %d", got.status)
				}
			})
		}
	}
}

func isMemberHost(from, _ netip.Addr) bool { return from.String() == "192.0.2.1" }

func TestGuardedWritesComeFromMembersHosts(t *testing.T) {
	for from, member := range map[string]bool{"192.0.2.1": true, "192.0.2.2": false, "127.0.0.1": false} {
		t.Run(from, func(t *testing.T) {
			cfg := transport.ServerConfig{Handler: answer(oneItem), GuardWrites: true, IsMemberHost: isMemberHost}
			client := transport.ClientConfig{Addr: serveFrom(t, from, cfg)}
			expectAdmitted(t, true, client, append(reads(false), reads(true)...)...)
			expectAdmitted(t, member, client, append(writes(false), writes(true)...)...)
			expectAdmitted(t, member, client, transport.Request{Op: transport.Get, Key: "k", Peer: true, Version: 1})

			cfg.Token = "t0ken"
			expectAdmitted(t, true, transport.ClientConfig{Addr: serveFrom(t, from, cfg), Token: "t0ken"}, writes(false)...)
			expectAdmitted(t, member, transport.ClientConfig{Addr: serveFrom(t, from, cfg)}, append(reads(true), writes(true)...)...)
			cfg.Key = []byte("k")
			expectAdmitted(t, true, transport.ClientConfig{Addr: serveFrom(t, from, cfg), Key: cfg.Key}, writes(true)...)
		})
	}
}

func TestMembersThatRunGroupcacheReadWithoutTheToken(t *testing.T) {
	cfg := transport.ServerConfig{Handler: answer(oneItem), Token: "t0ken", GroupcacheCompat: true, IsMemberHost: isMemberHost}
	for from, want := range map[string]int{"192.0.2.1": 200, "192.0.2.2": 401} {
		addr := serveFrom(t, from, cfg)
		if got := curl(t, addr, "GET", "/_gocache/g/k"); got.status != want {
			t.Errorf("a GET from %s: got %d, want %d", from, got.status, want)
		}
		if got := curl(t, addr, "DELETE", "/_gocache/g/k"); got.status != 401 {
			t.Errorf("a DELETE from %s: got %d", from, got.status)
		}
	}
}

// asked returns the status of a read from an address. If name is not empty, the read has that
// header field.
func asked(t *testing.T, cfg transport.ServerConfig, from, name, value string) int {
	t.Helper()
	cfg.Handler = &handler{}
	s := transport.NewServer(cfg)
	defer s.Close()
	r, w := httptest.NewRequest("GET", "/_gocache/g/k", nil), httptest.NewRecorder()
	r.RemoteAddr = from
	if name != "" {
		r.Header.Set(name, value)
	}
	s.ServeHTTP(w, r)
	return w.Code
}

const here, there = "127.0.0.1:4711", "192.0.2.1:4711"

func TestLocalOnlyAppliesToOtherServers(t *testing.T) {
	for from, local := range map[string]bool{"127.0.0.1": true, "127.0.0.6": false, "192.0.2.1": false} {
		cfg := transport.ServerConfig{Handler: answer(oneItem), LocalOnly: true, IsMemberHost: isMemberHost}
		all := slices.Concat(reads(false), reads(true), writes(false), writes(true))
		expectAdmitted(t, true, transport.ClientConfig{Addr: serveFrom(t, from, cfg)}, all...)

		for _, cfg.GuardWrites = range []bool{false, true} {
			s := transport.NewServer(cfg)
			defer s.Close()
			mounted := httptest.NewUnstartedServer(s)
			mounted.Listener = listenerFrom{mounted.Listener, from}
			mounted.Start()
			defer mounted.Close()
			client := transport.ClientConfig{Addr: mounted.Listener.Addr().String()}
			if cfg.GuardWrites {
				expectAdmitted(t, local || from == "192.0.2.1", client, reads(true)...)
			} else {
				expectAdmitted(t, local, client, all...)
			}
		}
	}
}

func TestAWrongTokenIsRefusedFromAnywhere(t *testing.T) {
	both, tokenAlone := transport.ServerConfig{Key: []byte("k"), Token: "t0ken"}, transport.ServerConfig{Token: "t0ken"}
	keyAlone := transport.ServerConfig{Key: []byte("k")}
	for _, test := range []struct {
		cfg         transport.ServerConfig
		from, shown string
		status      int
	}{
		{both, here, "Bearer t0ken", 200},
		{both, there, "Bearer t0ken", 200},
		{both, there, "bearer t0ken", 200},
		{both, there, "BEARER   t0ken", 200},
		{both, here, "Bearer wrong", 401},
		{both, here, "bearer  wrong", 401},
		{both, here, "Bearer", 401}, // such as from an unset variable
		{both, there, "Bearer wrong", 401},
		{both, there, "Bearert0ken", 401},
		{keyAlone, here, "Basic Ym9iOnNlY3JldA==", 200}, // for another server
		{both, here, "Basic Ym9iOnNlY3JldA==", 401},
		{both, there, "Basic Ym9iOnNlY3JldA==", 401},
		{tokenAlone, here, "Bearer wrong", 401},
		{tokenAlone, there, "Bearer wrong", 401},
		{tokenAlone, there, "Bearer t0ken", 200},
		{keyAlone, here, "Bearer any", 200}, // this server has no token
		{keyAlone, there, "Bearer any", 401},
	} {
		if got := asked(t, test.cfg, test.from, "Authorization", test.shown); got != test.status {
			t.Errorf("%q from %s, key %q, token %q: got %d, want %d", test.shown, test.from, test.cfg.Key, test.cfg.Token, got, test.status)
		}
	}
}

func TestWrongTokenIsRefusedOnUpgrade(t *testing.T) {
	for _, key := range []string{"", "k"} {
		addr := serve(t, transport.ServerConfig{Handler: answer(tom), Key: []byte(key), Token: "t0ken"})
		for token, code := range map[string]transport.Code{"t0ken": transport.OK, "wrong": transport.Unauthorized, "": transport.Unauthorized} {
			c := connect(t, transport.ClientConfig{Addr: addr, Token: token})
			if resp := must(t, c, transport.Request{Group: "g"}); resp.Code != code {
				t.Errorf("key %q, token %q: got %v %q, want %v", key, token, resp.Code, resp.Text, code)
			}
		}
	}
}

func TestASignatureDecidesWhereTheTokenIsWrong(t *testing.T) {
	addr := serve(t, transport.ServerConfig{Handler: answer(tom), Key: []byte("k"), Token: "new"})
	for _, plain := range []bool{false, true} {
		for key, right := range map[string]bool{"k": true, "K": false} {
			c := connect(t, transport.ClientConfig{Addr: addr, Key: []byte(key), Token: "old", Plain: plain})
			resp, err := c.Do(within(t), transport.Request{Group: "g"})
			if answered := err == nil && resp.Code == transport.OK; answered != right {
				t.Errorf("key %q, plain %v: got %v %q, %v", key, plain, resp.Code, resp.Text, err)
			}
		}
	}
}

func TestForwardedRequestsAreNotLocal(t *testing.T) {
	for _, name := range []string{
		"Forwarded", "Via", "X-Forwarded-For", "X-Forwarded-Host", "X-Forwarded-Proto", "X-Real-Ip", "True-Client-Ip", "Cf-Connecting-Ip",
	} {
		for _, value := range []string{"127.0.0.1", ""} {
			if got := asked(t, transport.ServerConfig{Key: []byte("k")}, here, name, value); got != 401 {
				t.Errorf("%s %q: got %d, want 401", name, value, got)
			}
		}
	}
	for _, name := range []string{"", "X-Request-Id", "Traceparent"} {
		if got := asked(t, transport.ServerConfig{Key: []byte("k")}, here, name, "127.0.0.1"); got != 200 {
			t.Errorf("%q: got %d, want 200", name, got)
		}
	}
	addr := serve(t, transport.ServerConfig{Handler: &held{}, Key: []byte("k")})
	if got := curl(t, addr, "GET", "/_gocache/g/k", "X-Forwarded-For: 192.0.2.1"); got.status != 401 {
		t.Errorf("a request that the fast path could take: got %d, want 401", got.status)
	}
}

// TestProxiedFramesAreNotLocal sends a request on an upgraded connection that a proxy has opened.
func TestProxiedFramesAreNotLocal(t *testing.T) {
	addr := serve(t, transport.ServerConfig{Handler: answer(tom), Key: []byte("k")})
	for line, want := range map[string]string{"": "630", "X-Forwarded-For: 192.0.2.1\r\n": "authentication required"} {
		conn, err := net.Dial("tcp", addr)
		if err != nil {
			t.Fatal(err)
		}
		defer conn.Close()
		io.WriteString(conn, strings.TrimSuffix(shake.Request(wire.Prefix, ""), "\r\n")+line+"\r\n")
		conn.Write(appendRequest(nil, 1, transport.Request{Group: "g"}, 0))
		in := bufio.NewReader(conn)
		if reply, err := http.ReadResponse(in, nil); err != nil || reply.StatusCode != http.StatusSwitchingProtocols {
			t.Fatalf("%v, %v", reply, err)
		}
		if _, message, err := readFrame(in); err != nil || !strings.Contains(string(message), want) {
			t.Errorf("%q: got %q, %v, want %q", line, message, err, want)
		}
	}
}

// TestASiteThatClaimsToBeBehindAProxyIsRefused sends the read of a foreign page that adds a proxy's
// field.
func TestASiteThatClaimsToBeBehindAProxyIsRefused(t *testing.T) {
	r := httptest.NewRequest("GET", "http://evil.example/_gocache/g/k", nil)
	r.RemoteAddr = here
	r.Header = http.Header{"Accept-Language": {""}, "X-Forwarded-For": {"192.0.2.1"}}
	s := transport.NewServer(transport.ServerConfig{Handler: &handler{}})
	defer s.Close()
	w := httptest.NewRecorder()
	if s.ServeHTTP(w, r); w.Code != http.StatusUnauthorized {
		t.Errorf("got %d %s", w.Code, w.Body)
	}
}

func TestWithRequireAuthNobodyIsTrustedForBeingLocal(t *testing.T) {
	for _, cfg := range []transport.ServerConfig{
		{Key: []byte("k"), Token: "t0ken", RequireAuth: true}, {Token: "t0ken", RequireAuth: true},
	} {
		cfg.Handler = &held{}
		addr := serve(t, cfg)
		for line, status := range map[string]int{"Accept: */*": 401, "Authorization: Bearer t0ken": 200, "Gocache-Hop: 1": 401} {
			if got := curl(t, addr, "GET", "/_gocache/g/k", line); got.status != status {
				t.Errorf("key %q, %s: got %d, want %d", cfg.Key, line, got.status, status)
			}
		}
		for token, code := range map[string]transport.Code{"": transport.Unauthorized, "t0ken": transport.OK} {
			c := connect(t, transport.ClientConfig{Addr: addr, Token: token})
			if resp := must(t, c, transport.Request{Group: "g"}); resp.Code != code {
				t.Errorf("key %q, token %q in frames: got %v, want %v", cfg.Key, token, resp.Code, code)
			}
		}
		member := connect(t, transport.ClientConfig{Addr: addr, Key: cfg.Key})
		if resp := must(t, member, transport.Request{Group: "g", Peer: true}); (resp.Code == transport.OK) != (len(cfg.Key) > 0) {
			t.Errorf("key %q: a member got %v", cfg.Key, resp.Code)
		}
	}
}

func TestDNSRebindingReadsNothing(t *testing.T) {
	const browser = "Accept-Language: en"
	open := serve(t, transport.ServerConfig{Handler: &held{}, Key: []byte("secret")})
	guarded := serve(t, transport.ServerConfig{Handler: &held{}, Key: []byte("secret"), Token: "t0ken"})
	for _, test := range []struct {
		host   string
		lines  []string
		status int
	}{
		{"evil.example:9999", []string{browser}, 401},
		{"evil.example", []string{"Accept-Language: "}, 401},
		{"evil.example:9999", []string{browser, "Authorization: Bearer t0ken"}, 200},
		{"evil.example:9999", []string{browser, "Authorization: Bearer \ufefft0ken"}, 200},
		{"cache.example:9999", nil, 200}, // not a browser
		{"127.0.0.1:9999", []string{browser}, 200},
		{"[::1]", []string{browser}, 200},
		{"localhost:9999", []string{browser}, 200},
	} {
		for _, method := range []string{"GET", "HEAD"} {
			text := method + " /_gocache/g/k HTTP/1.1\r\nHost: " + test.host + "\r\n" + strings.Join(append(test.lines, "\r\n"), "\r\n")
			addr := open
			if strings.Contains(text, "Bearer") {
				addr = guarded
			}
			if got := raw(t, addr, text)[0]; got.status != test.status {
				t.Errorf("%q: got %d %s", text, got.status, got.body)
			}
		}
	}
}

func TestCrossSiteRequestWritesNothing(t *testing.T) {
	const node, here, there = "127.0.0.1:9999", "127.0.0.1:4711", "192.0.2.1:4711"
	for name, test := range map[string]struct {
		key, method, from, host, origin, token string
		refused                                bool
	}{
		"the node's own page":               {"", "PUT", here, node, "http://" + node, "", false},
		"by name":                           {"", "PUT", here, "localhost:9999", "http://localhost:9999", "", false},
		"over IPv6":                         {"", "PUT", here, "[::1]:9999", "http://[::1]:9999", "", false},
		"no browser":                        {"", "PUT", here, "cache.example:9999", "", "", false},
		"another site":                      {"", "PUT", here, node, "https://evil.example", "", true},
		"another port":                      {"", "DELETE", here, node, "http://127.0.0.1:80", "", true},
		"a name that was rebound":           {"", "PUT", here, "evil.example:9999", "http://evil.example:9999", "", true},
		"a page without a site":             {"", "PUT", here, node, "null", "", true},
		"with a secret as well":             {"secret", "PUT", here, "evil.example:9999", "http://evil.example:9999", "", true},
		"with the token":                    {"secret", "PUT", here, "evil.example:9999", "http://evil.example:9999", "t0ken", false},
		"with another token":                {"secret", "PUT", here, "evil.example:9999", "http://evil.example:9999", "token", true},
		"a read, whose reply it cannot see": {"", "GET", here, node, "https://evil.example", "", false},
		"from another machine":              {"", "PUT", there, "cache.example:9999", "http://cache.example:9999", "", false},
	} {
		cfg := transport.ServerConfig{Handler: &handler{}, Key: []byte(test.key)}
		if test.token != "" {
			cfg.Token = "t0ken"
		}
		s := transport.NewServer(cfg)
		r := httptest.NewRequest(test.method, "/_gocache/g/k", strings.NewReader(""))
		r.RemoteAddr, r.Host = test.from, test.host
		if test.origin != "" {
			r.Header.Set("Origin", test.origin)
		}
		if test.token != "" {
			r.Header.Set("Authorization", "Bearer "+test.token)
		}
		w := httptest.NewRecorder()
		s.ServeHTTP(w, r)
		if refused := w.Code == http.StatusUnauthorized; refused != test.refused {
			t.Errorf("%s: %d %s", name, w.Code, w.Body)
		}
		s.Close()
	}
}
