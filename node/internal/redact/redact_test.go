package redact_test

import (
	"strings"
	"testing"

	"github.com/p2pcache/p2pcache/node/internal/redact"
)

func TestSecretsAreHiddenAndTheRestStays(t *testing.T) {
	for text, want := range map[string]string{
		`Get "https://h/a?sig=S3&b=c": EOF`:          `Get "https://h/a?xxxxx": EOF`,
		`postgres://app:S3@db/shop?sslmode=off down`: `postgres://xxxxx@db/shop?xxxxx down`,
		`https://app:S3/S3?S3@h/a`:                   `https://xxxxx`,
		`https://h/a?mail=a@b&sig=S3`:                `https://xxxxx`,
		`open app:S3@tcp(db:3306)/shop`:              `open xxxxx@tcp(db:3306)/shop`,
		`key "a\x00,query?sig=S3"`:                   `key "a\x00,query?xxxxx"`,
		`host=db password='S3 S3' user=app`:          `host=db password=xxxxx user=app`,
		`401: {"access_token": "S3", "code": 7}`:     `401: {"access_token": xxxxx, "code": 7}`,
		`sent Authorization: Basic S3 to h`:          `sent Authorization: Basic xxxxx to h`,
		`rejected Bearer S3`:                         `rejected Bearer xxxxx`,
	} {
		if got := redact.Secrets(text); got != want {
			t.Errorf("%s: got %s, want %s", text, got, want)
		}
	}
	for _, text := range []string{
		"", "dial tcp 10.0.0.7:5432: connect: connection refused", `password authentication failed for user "app"`,
		"failed to get a token: timeout", `cache "rows@2" is closed, is it not?`,
	} {
		if got := redact.Secrets(text); got != text {
			t.Errorf("%s became %s", text, got)
		}
	}
}

func FuzzSecretsHidesTheQueryOfAnyURL(f *testing.F) {
	f.Add("user:pass@host/path", "a=b@c")
	f.Fuzz(func(t *testing.T, address, query string) {
		const secret = "SECRET"
		if strings.Contains(address+query, secret) || strings.ContainsAny(address+query, "\" \t\r\n\f") {
			t.Skip()
		}
		if got := redact.Secrets("https://" + address + "?" + query + "&s=" + secret); strings.Contains(got, secret) {
			t.Errorf("got %s", got)
		}
	})
}
