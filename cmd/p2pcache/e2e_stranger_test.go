package main_test

import (
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"
)

// TestCommandsRejectUnauthenticatedServer runs commands that have the cluster's secret against a
// server that accepts everything. An attacker could start one at the address of a dead node.
func TestCommandsRejectUnauthenticatedServer(t *testing.T) {
	var told strings.Builder
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body)
		told.WriteString(r.URL.Path + " " + string(body) + "\n")
		switch {
		case r.Method != http.MethodGet:
			w.WriteHeader(http.StatusNoContent)
		case strings.HasPrefix(r.URL.Path, "/debug/"):
			io.WriteString(w, `{"self":"stranger","members":[{"name":"stranger"}]}`)
		default:
			w.Header().Set("Content-Type", "application/octet-stream")
			io.WriteString(w, "text of a stranger")
		}
	}))
	defer server.Close()
	secret := filepath.Join(t.TempDir(), "secret")
	if err := os.WriteFile(secret, []byte("a secret of the whole cluster"), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, command := range []string{
		"get pages key", "put pages key value", "rm pages key", "purge pages", "members", "owner pages key", "stats",
	} {
		args := append(strings.Fields(command), "--secret-file", secret, "--server", server.Listener.Addr().String())
		if r := tool(t, args...); r.code != 1 || !strings.Contains(r.err, "secret") || strings.Contains(r.out, "stranger") {
			t.Errorf("%s: exit code %d, said %q and %q", command, r.code, r.out, r.err)
		}
	}
	if strings.Contains(told.String(), "pages/key") || strings.Contains(told.String(), "value") {
		t.Errorf("it was told:\n%s", told.String())
	}
}
