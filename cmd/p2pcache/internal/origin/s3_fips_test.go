package origin_test

import (
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/rs/zerolog"

	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/origin"
	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/s3test"
	"github.com/p2pcache/p2pcache/internal/testenv"
)

func TestFIPSOnlyRefusesAWSSettingsThatWouldPanic(t *testing.T) {
	testenv.FIPSOnly(t, func() {
		url := service(t, func(w http.ResponseWriter, _ *http.Request) { _, _ = w.Write([]byte("value")) }).URL
		s3test.Setenv(t, url)
		wantData(t, loader(t, "s3://b", "g"), "k", "value")

		config := filepath.Join(t.TempDir(), "config")
		text := "[default]\nsso_session = s\n[sso-session s]\nsso_region = us-east-1\nsso_start_url = " + url + "\n"
		if err := os.WriteFile(config, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		for name, value := range map[string]string{"AWS_SECRET_ACCESS_KEY": "test", "AWS_CONFIG_FILE": config} {
			s3test.Setenv(t, url)
			t.Setenv(name, value)
			if _, err := origin.New(origin.Config{Spec: "s3://b"}, zerolog.Nop()); err == nil || !strings.Contains(err.Error(), "fips140=only") {
				t.Errorf("with %s, got %v", name, err)
			}
		}
	})
}
