package origin_test

import (
	"os"
	"strings"
	"testing"

	"github.com/rs/zerolog"

	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/origin"
	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/s3test"
)

func TestAWSFilesHaveASizeLimit(t *testing.T) {
	wantRejected := func(t *testing.T, text string) {
		t.Helper()
		if _, err := origin.New(origin.Config{Spec: "s3://b"}, zerolog.Nop()); err == nil || !strings.Contains(err.Error(), text) {
			t.Errorf("got %v, want %q", err, text)
		}
	}
	for _, variable := range []string{
		"AWS_CONFIG_FILE", "AWS_SHARED_CREDENTIALS_FILE", "AWS_CA_BUNDLE", "AWS_WEB_IDENTITY_TOKEN_FILE", "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE",
	} {
		t.Run(variable, func(t *testing.T) {
			s3test.Setenv(t, "http://127.0.0.1:1")
			awsFile(t, variable, "")
			if err := os.Truncate(os.Getenv(variable), 17<<20); err != nil {
				t.Fatal(err)
			}
			wantRejected(t, "exceeds the size limit")
		})
	}
	t.Run("a device in the profile", func(t *testing.T) {
		if _, err := os.Stat("/dev/zero"); err != nil {
			t.Skip(err)
		}
		s3test.Setenv(t, "http://127.0.0.1:1")
		t.Setenv("AWS_CA_BUNDLE", "")
		awsFile(t, "AWS_CONFIG_FILE", "[default]\nca_bundle=/dev/zero\n")
		wantRejected(t, "must be a regular file")
	})
}
