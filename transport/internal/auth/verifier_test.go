package auth_test

import (
	"crypto/sha256"
	"net/http"
	"net/http/httptest"
	"net/url"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/p2pcache/p2pcache/transport/internal/auth"
)

// signer is an auth.Signer for bodies that are strings.
type signer struct{ *auth.Signer }

func newSigner(key string) signer { return signer{auth.NewSigner(auth.NewKeyring([]byte(key)))} }

// Sign signs a request.
func (s signer) Sign(r *http.Request, body string) { s.Signer.Sign(r, []byte(body)) }

// verifier is an auth.Verifier that has seen the whole request.
type verifier struct{ *auth.Verifier }

func newVerifier(key string) verifier {
	return verifier{auth.NewVerifier(auth.NewKeyring([]byte(key)))}
}

// Verify returns why a request may not pass, or nil.
func (v verifier) Verify(r *http.Request, body string) error {
	sig, err := v.Check(r)
	if err != nil {
		return err
	}
	return v.Verifier.Verify(sig, r, sha256.Sum256([]byte(body)))
}

// write returns a member's PUT, as it arrives from another host.
func write(body string) *http.Request {
	r := httptest.NewRequest("PUT", "/_gocache/g/a%2Fb", strings.NewReader(body))
	r.Header.Set("Gocache-Hop", "1")
	r.Header.Set("Gocache-Ttl", "1000")
	return r
}

func read() *http.Request {
	r := httptest.NewRequest("GET", "/_gocache/g/k", nil)
	r.Header.Set("Gocache-Hop", "1")
	return r
}

// refused checks that err refuses a request for the given reason.
func refused(t *testing.T, what string, err error, reason string) {
	t.Helper()
	if err == nil || !strings.Contains(err.Error(), reason) {
		t.Errorf("%s: got %v, want %q", what, err, reason)
	}
}

func TestASignedRequestPasses(t *testing.T) {
	v, s := newVerifier("k"), newSigner("k")
	for _, r := range []*http.Request{write("v"), read(), write("v")} {
		body := map[string]string{"PUT": "v"}[r.Method]
		s.Sign(r, body)
		if err := v.Verify(r, body); err != nil {
			t.Errorf("%s: %v", r.Method, err)
		}
	}
}

func TestUnsignedRequestIsRefusedUnlessLocal(t *testing.T) {
	v := newVerifier("k")
	for _, test := range []struct {
		from, hop string
		passes    bool
	}{
		{"127.0.0.1:5", "", true},
		{"[::1]:5", "", true},
		{"[::ffff:127.0.0.1]:5", "", true},
		{"[::ffff:127.9.9.9]:5", "", false},
		{"127.0.0.1:5", "1", false},
		{"10.0.0.1:5", "", false},
		{"10.0.0.1:5", "1", false},
		{"[fe80::1%lo]:5", "", false},
		{"localhost:5", "", false},
		{"127.0.0.1", "", false},
		{"@", "", false},
		{"", "", false},
	} {
		r := httptest.NewRequest("GET", "/_gocache/g/k", nil)
		r.RemoteAddr = test.from
		if test.hop != "" {
			r.Header.Set("Gocache-Hop", test.hop)
		}
		if err := v.Verify(r, ""); (err == nil) != test.passes {
			t.Errorf("from %q, hop %q: %v", test.from, test.hop, err)
		}
	}
}

func TestATamperedRequestIsRefused(t *testing.T) {
	for name, tamper := range map[string]func(*http.Request){
		"method":                func(r *http.Request) { r.Method = "DELETE" },
		"key":                   func(r *http.Request) { r.URL.Path, r.URL.RawPath = "/_gocache/g/c", "" },
		"how a key is written":  func(r *http.Request) { r.URL.RawPath = "" },
		"prefix":                func(r *http.Request) { r.URL.RawQuery = "prefix=a" },
		"hop":                   func(r *http.Request) { r.Header.Del("Gocache-Hop") },
		"life":                  func(r *http.Request) { r.Header.Set("Gocache-Ttl", "2000") },
		"no life":               func(r *http.Request) { r.Header.Del("Gocache-Ttl") },
		"max-age":               func(r *http.Request) { r.Header.Set("Cache-Control", "max-age=1") },
		"a second max-age":      func(r *http.Request) { r.Header["Cache-Control"] = []string{"", "max-age=1"} },
		"version":               func(r *http.Request) { r.Header.Set("Gocache-Version", "9") },
		"sender":                func(r *http.Request) { r.Header.Set("Gocache-Sender", "9") },
		"wants":                 func(r *http.Request) { r.Header.Set("Gocache-Wants", "9") },
		"time":                  part(func(parts []string) { parts[0] += "1" }),
		"session":               part(func(parts []string) { parts[1] += "A" }),
		"number":                part(func(parts []string) { parts[2] += "1" }),
		"the mac":               part(func(parts []string) { parts[3] = strings.Repeat("0", 64) }),
		"a shorter mac":         part(func(parts []string) { parts[3] = parts[3][:62] }),
		"no mac":                part(func(parts []string) { parts[3] = "" }),
		"a mac that is not hex": part(func(parts []string) { parts[3] = "x" + parts[3][1:] }),
		"nothing but a space":   func(r *http.Request) { r.Header.Set("Gocache-Auth", " ") },
		"too much":              func(r *http.Request) { r.Header.Set("Gocache-Auth", r.Header.Get("Gocache-Auth")+" x") },
		"numbers that are none": func(r *http.Request) { r.Header.Set("Gocache-Auth", "x s y 00") },
	} {
		v, s := newVerifier("k"), newSigner("k")
		r := write("v")
		s.Sign(r, "v")
		tamper(r)
		if v.Verify(r, "v") == nil {
			t.Errorf("%s was changed, and it passed", name)
		}
	}
	v, s, r := newVerifier("k"), newSigner("k"), write("v")
	s.Sign(r, "v")
	refused(t, "another body", v.Verify(r, "w"), "invalid request signature")
	refused(t, "another key", newVerifier("K").Verify(r, "v"), "secrets differ")
	if err := v.Verify(r, "v"); err != nil {
		t.Errorf("what was tampered with hinders the original: %v", err)
	}
}

// part returns a func that changes the parts of a request's signature.
func part(change func([]string)) func(*http.Request) {
	return func(r *http.Request) {
		parts := strings.Split(r.Header.Get("Gocache-Auth"), " ")
		change(parts)
		r.Header.Set("Gocache-Auth", strings.Join(parts, " "))
	}
}

func TestClocksMayDifferByTheWindow(t *testing.T) {
	for age, passes := range map[time.Duration]bool{
		0: true, auth.AuthWindow: true, auth.AuthWindow + time.Millisecond: false,
	} {
		synctest.Test(t, func(t *testing.T) {
			v, s := newVerifier("k"), newSigner("k")
			for _, r := range []*http.Request{write(""), read()} {
				s.Sign(r, "")
				late := time.Now().Add(age)
				time.Sleep(time.Until(late))
				if err := v.Verify(r, ""); (err == nil) != passes {
					t.Errorf("signed %v ago: %v", age, err)
				}
			}
		})
	}
}

func TestAClockMayNotBeAheadByMore(t *testing.T) {
	requests := map[time.Duration]*http.Request{auth.AuthWindow: read(), auth.AuthWindow + time.Millisecond: read()}
	for ahead, r := range requests {
		synctest.Test(t, func(t *testing.T) { // fake time starts at the same second in each bubble
			time.Sleep(ahead)
			newSigner("k").Sign(r, "")
		})
		synctest.Test(t, func(t *testing.T) {
			if err := newVerifier("k").Verify(r, ""); (err == nil) != (ahead <= auth.AuthWindow) {
				t.Errorf("signed %v ahead: %v", ahead, err)
			}
		})
	}
}

// FuzzVerify checks that a request passes only if it was signed, is unchanged, and has not been
// seen before.
func FuzzVerify(f *testing.F) {
	f.Add("", "GET", "/_gocache/g/k", "v", false)
	f.Add("1 s 0 00", "PUT", "/_gocache/g/k", "v", true)
	f.Add("   ", "DELETE", "/_gocache/g/k", "", false)
	f.Fuzz(func(t *testing.T, auth, method, path, body string, signed bool) {
		u, err := url.ParseRequestURI(path)
		if err != nil {
			t.Skip()
		}
		r := httptest.NewRequest("PUT", "/", nil)
		r.Method, r.URL = method, u
		r.Header.Set("Gocache-Auth", auth)
		v := newVerifier("secret")
		if v.Verify(r, body) == nil {
			t.Fatalf("%q passed", auth)
		}
		if !signed {
			return
		}
		newSigner("secret").Sign(r, body)
		if err := v.Verify(r, body); err != nil {
			t.Fatalf("%q was refused: %v", r.Header.Get("Gocache-Auth"), err)
		}
		read := method == "GET" || method == "HEAD"
		if err := v.Verify(r, body); (err == nil) != read {
			t.Fatalf("the second time: %v", err)
		}
		if r.Header.Set("Gocache-Auth", r.Header.Get("Gocache-Auth")+auth); auth != "" && v.Verify(r, body) == nil {
			t.Fatal("with something behind it, it passed")
		}
	})
}

const zeros = "AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA=" // a digest in Base64

func FuzzDigest(f *testing.F) {
	for _, text := range []string{
		"", "sha-256=:" + zeros + ":", "md5=:AA==:, sha-256=:" + zeros + ":", "sha-256=:AA==:", "sha-256=:::", "sha-256=:" + zeros[:3] + "\n" + zeros[3:] + ":",
	} {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		h := http.Header{"Content-Digest": {text}}
		if told, ok := auth.ContentDigest(h); ok && !strings.Contains(text, auth.FormatDigest(told)) {
			t.Errorf("%q was read as %q", text, told)
		}
	})
}
