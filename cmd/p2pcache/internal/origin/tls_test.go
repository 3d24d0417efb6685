package origin_test

import (
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"io"
	"log"
	"net"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/certstest"
	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/origin"
	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/s3test"
	"github.com/p2pcache/p2pcache/node"
)

// httpsServer is a server that counts its connections.
type httpsServer struct {
	*httptest.Server
	connections atomic.Int64
}

// startHTTPS starts a server with the certificate in files. Unless an edit changes that, it speaks
// HTTP/1.1, and asks for a client certificate of files.CA without requiring it.
func startHTTPS(t *testing.T, files node.TLSFiles, handler http.HandlerFunc, edits ...func(*tls.Config)) *httpsServer {
	t.Helper()
	config, err := files.Config()
	if err != nil {
		t.Fatal(err)
	}
	config.ClientAuth = tls.VerifyClientCertIfGiven
	for _, edit := range edits {
		edit(config)
	}
	s := &httpsServer{Server: httptest.NewUnstartedServer(handler)}
	s.TLS = config
	s.EnableHTTP2 = len(config.NextProtos) > 0
	s.Config.ErrorLog = log.New(io.Discard, "", 0)
	s.Config.ConnState = func(_ net.Conn, state http.ConnState) {
		if state == http.StateNew {
			s.connections.Add(1)
		}
	}
	s.StartTLS()
	t.Cleanup(s.Close)
	return s
}

func (s *httpsServer) with(options origin.TLS) origin.Config {
	return origin.Config{Spec: s.URL + "/{key}", TLS: options}
}

func requireCertificate(c *tls.Config) { c.ClientAuth = tls.RequireAndVerifyClientCert }
func withHTTP2(c *tls.Config)          { c.NextProtos = []string{"h2"} }

func withTLS12(c *tls.Config) {
	c.MinVersion = tls.VersionTLS12
	c.MaxVersion = tls.VersionTLS12
}

// named makes a certificate valid for only one name.
func named(name string) func(*x509.Certificate) {
	return func(c *x509.Certificate) {
		c.DNSNames = []string{name}
		c.IPAddresses = nil
	}
}

func hasExpired(c *x509.Certificate)  { c.NotAfter = time.Now().Add(-time.Minute) }
func notYetValid(c *x509.Certificate) { c.NotBefore = time.Now().Add(time.Hour) }

func optionsOf(f node.TLSFiles) origin.TLS { return origin.TLS{CA: f.CA, Cert: f.Cert, Key: f.Key} }

// clientOf returns the SNI of a request, and the serial number of its certificate.
func clientOf(r *http.Request) string {
	serial := "none"
	if len(r.TLS.PeerCertificates) > 0 {
		serial = r.TLS.PeerCertificates[0].SerialNumber.String()
	}
	return fmt.Sprintf("sni=%s cert=%s", r.TLS.ServerName, serial)
}

func echoClient(w http.ResponseWriter, r *http.Request) { io.WriteString(w, clientOf(r)) }

func TestTLSOriginsGetTheirOwnClientCertificates(t *testing.T) {
	ca := certstest.NewAuthority(t)
	for name, edit := range map[string]func(*tls.Config){"HTTP/1.1": requireCertificate, "HTTP/2": withHTTP2, "TLS 1.2": withTLS12} {
		t.Run(name, func(t *testing.T) {
			s := startHTTPS(t, ca.Issue(t, t.TempDir(), 1), echoClient, requireCertificate, edit)
			first := configured(t, s.with(optionsOf(ca.Issue(t, t.TempDir(), 2))))
			second := configured(t, s.with(optionsOf(ca.Issue(t, t.TempDir(), 3))))
			for range 2 {
				wantData(t, first, "k", "sni= cert=2")
				wantData(t, second, "k", "sni= cert=3")
			}
			if got := s.connections.Load(); got != 2 {
				t.Errorf("%d connections, want one for each origin", got)
			}
		})
	}
}

func TestTLSOptionsApplyToAnS3Endpoint(t *testing.T) {
	ca := certstest.NewAuthority(t)
	s := startHTTPS(t, ca.Issue(t, t.TempDir(), 1, named("store.test")), echoClient, requireCertificate)
	s3test.Setenv(t, s.URL)
	c := origin.Config{Spec: "s3://bucket", TLS: optionsOf(ca.Issue(t, t.TempDir(), 2))}
	wantFailure(t, configured(t, c), "k", "set the origin's tls-server-name")
	if got := s.connections.Load(); got != 1 {
		t.Errorf("%d connections for a failed handshake, want 1", got)
	}
	c.TLS.ServerName = "store.test"
	wantData(t, configured(t, c), "k", "sni=store.test cert=2")
}

func TestTLSServerNameComesFromTheOptionOrTheHostHeader(t *testing.T) {
	ca := certstest.NewAuthority(t)
	files := ca.Issue(t, t.TempDir(), 1, named("api.test"))
	byName := startHTTPS(t, files, echoClient)
	byAddress := startHTTPS(t, ca.Issue(t, t.TempDir(), 2), echoClient)
	stranger := startHTTPS(t, certstest.NewAuthority(t).Issue(t, t.TempDir(), 3, named("api.test")), echoClient)
	outdated := startHTTPS(t, ca.Issue(t, t.TempDir(), 4, hasExpired), echoClient)
	load := func(s *httpsServer, option, host string) node.Loader {
		c := s.with(origin.TLS{CA: files.CA, ServerName: option})
		c.Headers = map[string]string{"Host": host}
		return configured(t, c)
	}
	wantData(t, load(byName, "API.test.", ""), "k", "sni=api.test cert=none")
	wantData(t, load(byName, "", "api.test:8443"), "k", "sni=api.test cert=none")
	wantData(t, load(byName, "api.test", "other.test"), "k", "sni=api.test cert=none")
	wantData(t, load(byAddress, "", "api.test"), "k", "sni=api.test cert=none")
	wantData(t, load(byAddress, "127.0.0.1", "api.test"), "k", "sni= cert=none")
	wantFailure(t, load(byAddress, "api.test", "api.test"), "k", "tls-server-name")
	wantFailure(t, load(byName, "", "other.test"), "k", "valid for api.test, not other.test")
	wantFailure(t, load(stranger, "", "api.test"), "k", "unknown authority")
	wantFailure(t, load(outdated, "", "api.test"), "k", "expired")
}

func TestTLSCAReplacesTheOtherCAsOnlyForTheOrigin(t *testing.T) {
	files := certstest.NewAuthority(t).Issue(t, t.TempDir(), 1)
	public := startHTTPS(t, certstest.NewAuthority(t).Issue(t, t.TempDir(), 2), echoClient)
	from, load := originOf(t, public.with(origin.TLS{CA: files.CA}))
	origin.Trust(from, public.Certificate())
	wantFailure(t, load, "k", "unknown authority")

	c := startHTTPS(t, files, http.RedirectHandler(public.URL, http.StatusFound).ServeHTTP).with(origin.TLS{CA: files.CA})
	c.RedirectHosts = []string{public.URL}
	from, load = originOf(t, c)
	origin.Trust(from, public.Certificate())
	wantData(t, load, "k", "sni= cert=none")
}

func TestTLSIdentityIsNotSentAlongARedirectToAnotherHost(t *testing.T) {
	ca := certstest.NewAuthority(t)
	redirect := func(w http.ResponseWriter, r *http.Request) {
		if to := r.URL.Query().Get("to"); to != "" {
			http.Redirect(w, r, to, http.StatusFound)
			return
		}
		echoClient(w, r)
	}
	home := startHTTPS(t, ca.Issue(t, t.TempDir(), 1, named("api.test")), redirect)
	away := startHTTPS(t, ca.Issue(t, t.TempDir(), 2), redirect)
	options := optionsOf(ca.Issue(t, t.TempDir(), 3))
	options.ServerName = "api.test"
	load := configured(t, origin.Config{Spec: home.URL + "/?to={key}", TLS: options, RedirectHosts: []string{away.URL}})
	wantData(t, load, home.URL, "sni=api.test cert=3")
	wantData(t, load, away.URL, "sni= cert=none")
	wantData(t, load, away.URL+"?to="+home.URL, "sni=api.test cert=none")
}

// tunnel is a proxy for CONNECT to one address. It sends clientOf to seen.
func tunnel(t *testing.T, address string, seen chan<- string) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		seen <- clientOf(r)
		target, err := net.Dial("tcp", address)
		if err != nil {
			t.Error(err)
			return
		}
		defer target.Close()
		client, _, err := http.NewResponseController(w).Hijack()
		if err != nil {
			t.Error(err)
			return
		}
		defer client.Close()
		io.WriteString(client, "HTTP/1.1 200 OK\r\n\r\n")
		go io.Copy(target, client)
		io.Copy(client, target)
	}
}

func TestTLSIdentityIsNotSentToAnHTTPSProxy(t *testing.T) {
	ca := certstest.NewAuthority(t)
	s := startHTTPS(t, ca.Issue(t, t.TempDir(), 1, named("api.test")), echoClient, withHTTP2)
	seen := make(chan string, 1)
	c := s.with(optionsOf(ca.Issue(t, t.TempDir(), 2)))
	c.TLS.ServerName = "api.test"
	c.Proxy = startHTTPS(t, ca.Issue(t, t.TempDir(), 3), tunnel(t, s.Listener.Addr().String(), seen)).URL
	wantData(t, configured(t, c), "k", "sni=api.test cert=2")
	if t.Failed() {
		return
	}
	if got := <-seen; got != "sni= cert=none" {
		t.Errorf("the proxy got %s", got)
	}
	c.Proxy = startHTTPS(t, certstest.NewAuthority(t).Issue(t, t.TempDir(), 4), echoClient).URL
	wantFailure(t, configured(t, c), "k", "TLS handshake with the proxy failed")
}

func TestTLSFailureNamesItsRemedyAndIsNotRetried(t *testing.T) {
	ca := certstest.NewAuthority(t)
	good := ca.Issue(t, t.TempDir(), 1)
	strange := certstest.NewAuthority(t).Issue(t, t.TempDir(), 2)
	trusting := origin.TLS{CA: good.CA}
	onlyTLS11 := func(c *tls.Config) {
		c.MinVersion = tls.VersionTLS11
		c.MaxVersion = tls.VersionTLS11
	}
	for name, c := range map[string]struct {
		server  *httpsServer
		options origin.TLS
		want    string
	}{
		"no CA":        {startHTTPS(t, good, echoClient), origin.TLS{}, "set the origin's tls-ca"},
		"another CA":   {startHTTPS(t, strange, echoClient), trusting, "to the origin's tls-ca"},
		"another name": {startHTTPS(t, ca.Issue(t, t.TempDir(), 3, named("api.test")), echoClient), trusting, "tls-server-name"},
		"expired":      {startHTTPS(t, ca.Issue(t, t.TempDir(), 4, hasExpired), echoClient), trusting, "renew the server's certificate"},
		"TLS 1.1":      {startHTTPS(t, good, echoClient, onlyTLS11), trusting, "TLS 1.2 or later"},
		"no client":    {startHTTPS(t, good, echoClient, requireCertificate, withTLS12), trusting, "set the origin's tls-cert"},
		"an expired client": {
			startHTTPS(t, good, echoClient, withTLS12), optionsOf(ca.Issue(t, t.TempDir(), 5, hasExpired)), "cert.pem expired at",
		},
		"an early client": {
			startHTTPS(t, good, echoClient, withTLS12), optionsOf(ca.Issue(t, t.TempDir(), 6, notYetValid)), "cert.pem is not yet valid",
		},
		"another client": {
			startHTTPS(t, good, echoClient, withTLS12), origin.TLS{CA: good.CA, Cert: strange.Cert, Key: strange.Key}, "tls-cert",
		},
	} {
		t.Run(name, func(t *testing.T) {
			config := c.server.with(c.options)
			config.Retries = 3
			from, load := originOf(t, config)
			wantFailure(t, load, "k", c.want)
			objects, err := from.Objects("g")
			if err != nil {
				t.Fatal(err)
			}
			if err := objects.Read(t.Context(), "k", "v", make([]byte, 1), 0); err == nil || !strings.Contains(err.Error(), c.want) {
				t.Errorf("a chunk got %v, want an error with %q", err, c.want)
			}
			if got := c.server.connections.Load(); got != 2 {
				t.Errorf("%d connections for a value and a chunk, want 2", got)
			}
		})
	}
	plain := strings.Replace(service(t, cut).URL, "http:", "https:", 1)
	wantFailure(t, configured(t, origin.Config{Spec: plain + "/{key}"}), "k", "use http://")
}

// With TLS 1.3, the handshake succeeds for the client, and the server rejects it afterwards.
func TestTLSLateRejectionNamesClientCertificate(t *testing.T) {
	files := certstest.NewAuthority(t).Issue(t, t.TempDir(), 1)
	for name, s := range map[string]*httpsServer{
		"an alert":             startHTTPS(t, files, echoClient, requireCertificate),
		"an alert with HTTP/2": startHTTPS(t, files, echoClient, requireCertificate, withHTTP2),
		"a closed connection":  startHTTPS(t, files, cut),
		"status 400, as nginx": startHTTPS(t, files, status(http.StatusBadRequest)),
	} {
		t.Run(name, func(t *testing.T) {
			wantFailure(t, configured(t, s.with(origin.TLS{CA: files.CA})), "k", "set the origin's tls-cert")
		})
	}
}

func TestTLSOptionsChangeTheIDOnlyWithAnotherServerName(t *testing.T) {
	ca := certstest.NewAuthority(t)
	t.Setenv("AWS_CONFIG_FILE", os.DevNull)
	t.Setenv("AWS_SHARED_CREDENTIALS_FILE", os.DevNull)
	for _, base := range []origin.Config{{Spec: "https://h/{key}"}, {Spec: "s3://b", Endpoint: "https://h"}} {
		with := func(options origin.TLS) origin.Config {
			c := base
			c.TLS = options
			return c
		}
		wantIDs(t,
			[]origin.Config{base, with(optionsOf(ca.Issue(t, t.TempDir(), 1))), with(origin.TLS{ServerName: "h"})},
			[]origin.Config{with(origin.TLS{ServerName: "a"}), with(origin.TLS{ServerName: "A."})},
			[]origin.Config{with(origin.TLS{ServerName: "b"})},
		)
	}
	c := origin.Config{Spec: "https://127.0.0.1/{key}", Headers: map[string]string{"Host": "a"}}
	for _, c.TLS.ServerName = range []string{"", "a", "127.0.0.1"} {
		if got, want := idOf(t, c), "https://127.0.0.1:443/{key}\nhost: a"; got != want {
			t.Errorf("with %q, the ID is %q, want %q", c.TLS.ServerName, got, want)
		}
	}
}
