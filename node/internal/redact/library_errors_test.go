package redact_test

import (
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"testing"

	"github.com/p2pcache/p2pcache/node/internal/redact"
)

// An unescaped password is the usual reason why a URL is invalid, and package url quotes it.
func TestSecretsHidesThePasswordOfAnInvalidURL(t *testing.T) {
	for _, password := range []string{"S3 S3", `S3"S3`, "S3/S3", "S3#S3", "S3?S3", "S3%S3"} {
		_, err := url.Parse("postgres://app:" + password + "@db/shop")
		if err == nil {
			t.Fatalf("the URL with the password %s is valid", password)
		}
		if got := redact.Secrets(err.Error()); strings.Contains(got, "S3") || !strings.HasPrefix(got, `parse "postgres://`) {
			t.Errorf("%v became %s", err, got)
		}
	}
}

func TestSecretsHidesCredentialsAsPackageFmtPrintsThem(t *testing.T) {
	for _, text := range []string{
		fmt.Sprintf("cannot connect with %+v", struct{ User, Password string }{"app", "S3"}),
		fmt.Sprintf("cannot connect with %#v", struct{ User, Password string }{"app", "S3 S3"}),
		fmt.Sprintf("status 401: %q", `{"access_token":"S3"}`),
		fmt.Sprintf("sent %v", http.Header{"Authorization": {"Basic S3"}, "X-Api-Key": {"S3"}}),
		"sent X-Api-Key: S3",
		"host=db password='S3 S3 ...", // a long error is cut before it is redacted
	} {
		if got := redact.Secrets(text); strings.Contains(got, "S3") {
			t.Errorf("%s became %s", text, got)
		}
	}
}
