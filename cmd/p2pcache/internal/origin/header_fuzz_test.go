package origin_test

import (
	"net/http"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/origin"
)

// fuzzNow is the time in these fuzz targets.
var fuzzNow = time.Date(2026, 3, 4, 5, 6, 7, 0, time.UTC)

// FuzzRetryAfter checks that no Retry-After, which may be a date, keeps loads away for more than a
// minute.
func FuzzRetryAfter(f *testing.F) {
	f.Add("Wed, 04 Mar 2026 05:06:07 GMT")
	f.Add("Wednesday, 04-Mar-26 05:06:07 GMT")
	f.Add("Wed Mar  4 05:06:07 2026")
	f.Add("wED, 29 fEB 2028 23:59:59 gmt")
	f.Add("Tuesday, 29-Feb-00 05:06:07 GMT")
	f.Add("99999999999999999999")
	f.Fuzz(func(t *testing.T, text string) {
		_, ok := origin.ParseDate(text)
		wait := origin.RetryAfter(http.Header{"Retry-After": {text}, "Date": {"Wed, 04 Mar 2026 05:06:07 GMT"}})
		if wait > time.Minute || wait > 0 && !ok && strings.Trim(text, "0123456789") != "" {
			t.Errorf("Retry-After %q: wait %v", text, wait)
		}
	})
}

// FuzzFreshness checks that a directive has its effect, whatever stands beside it and in quotes,
// and that a reply lives no longer than it says.
func FuzzFreshness(f *testing.F) {
	f.Add("max-age=60", "5", "Wed, 04 Mar 2026 05:06:00 GMT", "0")
	f.Add("", "7200, 0", "Wed, 04 Mar 2026 05:06:07 GMT", "Thu, 05 Mar 2026 05:06:07 GMT")
	f.Add("s-maxage=99999999999999999999999", "99999999999999999999", "x", "")
	f.Add(`private="a, max-age=3", s-maxage=5`, "", "", "")
	f.Add(`x="a\", no-store", max-age=2`, "", "", "")
	f.Add(`x="a, no-cache`, "", "", "")
	forbidden := regexp.MustCompile(`(?i)no-store|no-cache|private`)
	f.Fuzz(func(t *testing.T, control, age, date, expires string) {
		life := func(cacheControl ...string) time.Duration {
			return origin.ReplyTTLAt(http.Header{"Cache-Control": cacheControl, "Age": {age}, "Date": {date}, "Expires": {expires}}, fuzzNow)
		}
		got := life(control)
		if got == 0 || got < 0 && !forbidden.MatchString(control) {
			t.Errorf("%q, Expires %q: lives %v", control, expires, got)
		}
		if got := life("no-store", control); got >= 0 && !strings.Contains(strings.ToLower(control), "must-understand") {
			t.Errorf("no-store, %q: lives %v, want not kept", control, got)
		}
		if got := life("s-maxage=7", control); got > 7*time.Second {
			t.Errorf("s-maxage=7, %q: lives %v, want 7s at most", control, got)
		}
		if age = ""; life(control) < got {
			t.Errorf("%q lives %v with an Age, and %v without", control, got, life(control))
		}
	})
}

// FuzzContentEncoding checks that a value is used as it came, decoded or refused, and never cut.
func FuzzContentEncoding(f *testing.F) {
	f.Add("gzip", "")
	f.Add("utf-8, identity", "")
	f.Add("br", "gzip, br;q=0.5")
	f.Fuzz(func(t *testing.T, encoding, accepted string) {
		const body = "not encoded"
		got, err := origin.Decode(encoding, accepted, body)
		if err == nil && got != body {
			t.Errorf("Content-Encoding %q, Accept-Encoding %q: read %q", encoding, accepted, got)
		}
		if err != nil && !regexp.MustCompile(`(?i)gzip|br|deflate|compress|zstd|dcb|dcz|exi|aes128gcm`).MatchString(encoding) {
			t.Errorf("Content-Encoding %q: %v", encoding, err)
		}
	})
}
