package config_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/rs/zerolog"

	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/config"
)

// checkOrigin returns the error of a file whose only origin has some options.
func checkOrigin(t *testing.T, options string) error {
	t.Helper()
	path := filepath.Join(t.TempDir(), "conf.yaml")
	text := "groups: {g: {size: 1MiB, origin: {url: 'http://127.0.0.1:1/{key}', " + options + "}}}"
	if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}
	settings, err := config.Read([]string{"--config", path})
	if err != nil {
		return err
	}
	_, err = settings.Plan(zerolog.Nop())
	return err
}

func TestRedirectHostsMayBeEmpty(t *testing.T) {
	if err := checkOrigin(t, "redirect-hosts: []"); err != nil {
		t.Error(err)
	}
}

func TestAnOddSpaceInAHeaderIsNamedWithoutTheValue(t *testing.T) {
	t.Setenv("PASTED", "Bearer\u202fhunter2")
	for value, want := range map[string]string{
		"Bearer\u00a0hunter2":  "a no-break space (U+00A0)",
		"'${PASTED}'":          "a no-break space (U+202F)",
		"Bearer \u200bhunter2": "the Unicode space U+200B",
	} {
		err := checkOrigin(t, "headers: {Authorization: "+value+"}")
		if err == nil || !strings.Contains(err.Error(), `"Authorization": the header value contains `+want) || strings.Contains(err.Error(), "hunter2") {
			t.Errorf("%+q: got %v, want an error with the header and %q, and without the value", value, err, want)
		}
	}
	if err := checkOrigin(t, "headers: {X-User: Zoë M\u00a0}"); err != nil {
		t.Errorf("a space at the end is trimmed, but got %v", err)
	}
}
