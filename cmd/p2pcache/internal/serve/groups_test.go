package serve_test

import (
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/rs/zerolog"

	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/config"
	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/serve"
	"github.com/p2pcache/p2pcache/node"
)

func plannedGroups(t *testing.T, text string) []config.PlannedGroup {
	t.Helper()
	path := filepath.Join(t.TempDir(), "conf.yaml")
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	settings, err := config.Read([]string{"--config", path})
	if err != nil {
		t.Fatal(err)
	}
	plan, err := settings.Plan(zerolog.Nop())
	if err != nil {
		t.Fatal(err)
	}
	return plan.Groups
}

func TestAReloadedTTLAppliesToTheTargetOfARedirect(t *testing.T) {
	service := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if r.URL.Path == "/target" {
			io.WriteString(w, "content")
			return
		}
		w.Header().Set("Cache-Control", "max-age=86400")
		http.Redirect(w, r, "/target", http.StatusFound)
	}))
	t.Cleanup(service.Close)
	for _, options := range []string{"size: 8MiB", "size: 8MiB, chunk: 64KiB"} {
		n, err := node.New(node.Config{})
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = n.Close() })
		apply := serve.GroupApplier(n)
		for _, ttl := range []time.Duration{time.Hour, 10 * time.Minute} {
			apply(plannedGroups(t, fmt.Sprintf("groups: {g: {%s, ttl: %v, origin: '%s/{key}'}}", options, ttl, service.URL)))
			reply := httptest.NewRecorder()
			request := httptest.NewRequest(http.MethodGet, "/_gocache/g/"+ttl.String(), nil)
			request.RemoteAddr = "127.0.0.1:4711"
			n.Handler().ServeHTTP(reply, request)
			var seconds float64
			control := reply.Header().Get("Cache-Control")
			fmt.Sscanf(control, "max-age=%f", &seconds)
			if seconds > ttl.Seconds() || seconds < ttl.Seconds()/2 {
				t.Errorf("%s, ttl %v: got the status %d and %v", options, ttl, reply.Code, reply.Header())
			}
		}
	}
}
