package origin

import (
	"crypto/x509"
	"io"
	"net/http"
	"strings"
	"sync/atomic"
	"time"
)

// Transport returns a transport whose connections are replaced after age.
func Transport(age time.Duration) http.RoundTripper { return &transport{age: age} }

// Trust makes an HTTP origin trust only one certificate. It must come before the first request.
func Trust(from Origin, certificate *x509.Certificate) {
	connections := from.(loggingOrigin).Origin.(service).connections
	connections.roots = x509.NewCertPool()
	connections.roots.AddCert(certificate)
}

// FilesAt returns the origin for a directory, with a clock that stands at now.
func FilesAt(dir string, now time.Time) Origin { return files{dir, func() time.Time { return now }} }

// ChangeTime is changeTime.
var ChangeTime = changeTime

// GuessedTTL is ReplyTTL with a heuristic.
func GuessedTTL(h http.Header, heuristic float64) time.Duration {
	now := time.Now()
	return newExchange(h, now, now).freshness(heuristic).ttl()
}

// ReplyTTL returns the TTL of a value whose reply had the header h, and took no time.
func ReplyTTL(h http.Header) time.Duration { return ReplyTTLAt(h, time.Now()) }

// ReplyTTLAt is ReplyTTL for a reply that was asked for and arrived at a time.
func ReplyTTLAt(h http.Header, now time.Time) time.Duration {
	return newExchange(h, now, now).freshness(0).ttl()
}

// RetryAfter returns how long a reply with status 503 and the header h asks to wait.
func RetryAfter(h http.Header) time.Duration {
	return retryAfter(&http.Response{StatusCode: http.StatusServiceUnavailable, Header: h})
}

// Decode returns what is read of a reply with an encoding, if an Accept-Encoding was set.
func Decode(encoding, accepted, body string) (string, error) {
	r, err := decodedBody(&http.Response{
		Header: http.Header{"Content-Encoding": {encoding}}, Body: io.NopCloser(strings.NewReader(body)),
	}, accepted)
	if err != nil {
		return "", err
	}
	data, err := io.ReadAll(r)
	return string(data), err
}

// CheckRedirect is checkRedirect for a redirect from one URL to another.
func CheckRedirect(from, to string, listed ...string) error {
	hosts, err := parseRedirectHosts(listed)
	if err != nil {
		return err
	}
	first, err := http.NewRequest(http.MethodGet, from, nil)
	if err != nil {
		return err
	}
	next, err := http.NewRequest(http.MethodGet, to, nil)
	if err != nil {
		return err
	}
	return hosts.checkRedirect(next, []*http.Request{first})
}

// ParseDate is parseDate.
var ParseDate = parseDate

// URL returns the URL for group and key, and whether the key is allowed.
func URL(text, group, key string) (string, bool, error) {
	t, err := parseTemplate(text)
	if err != nil {
		return "", false, err
	}
	keyed, err := t.withGroup(group)
	if err != nil {
		return "", false, err
	}
	target, ok := keyed.url(key)
	return target, ok, nil
}

// SlowChunks returns the number of chunks that count as slow for an origin of objects in HTTP.
func SlowChunks(from Objects) *atomic.Int64 {
	return &from.(loggingObjects).from.(httpObjects).link.slow
}

// AgeTLSFiles makes the next request check an origin's TLS files.
func AgeTLSFiles(from Origin) {
	f := from.TLSFiles()
	f.reading.Lock()
	defer f.reading.Unlock()
	f.checked = time.Now().Add(-tlsCheckInterval)
}
