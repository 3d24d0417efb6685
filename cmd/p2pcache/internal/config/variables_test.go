package config_test

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"

	"github.com/rs/zerolog"

	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/config"
)

func planOf(t *testing.T, text string, log zerolog.Logger) (config.Plan, error) {
	t.Helper()
	s, err := config.Read([]string{"--config", file(t, "c.yaml", text)})
	if err != nil {
		return config.Plan{}, err
	}
	return s.Plan(log)
}

func TestVariablesAreFilledIntoValuesOnce(t *testing.T) {
	t.Setenv("A", "a: ${B}")
	t.Setenv("B", "127.0.0.1:1")
	s := resolve(t, "--zone", "z", "--config", file(t, "c.yaml",
		"name: &n ${A}\ncluster: *n\nzone: ${P2P_UNSET}\nx-a: ${P2P_UNSET}\njoin: ['${B}']\norigin: http://${B}/${key}\ngroup: g=1MiB\n"))
	if s.Flags["name"] != "a: ${B}" || s.Flags["cluster"] != "a: ${B}" || !slices.Equal(s.Join, []string{"127.0.0.1:1"}) ||
		s.Origin != "http://127.0.0.1:1/${key}" {
		t.Errorf("got %+v", s)
	}
}

func TestVariableErrorShowsLineButNotValue(t *testing.T) {
	t.Setenv("TOKEN", "hunter2")
	t.Setenv("EMPTY", "")
	for text, want := range map[string]string{
		"\nname: ${P2P_UNSET}":                       "c.yaml:2: name: the variable P2P_UNSET is not set",
		"groups:\n g:\n  size: ${P2P_UNSET}":         "c.yaml:3: groups.g.size: the variable P2P_UNSET is not set",
		"tls-cert: ${EMPTY}":                         "${EMPTY} is empty",
		"join: [${TOKEN}]":                           "line 1: did not find expected",
		"weight: ${TOKEN}":                           "${TOKEN}",
		"group: ['g=${TOKEN}']":                      "${TOKEN}",
		"secret-file: ${TOKEN}":                      "${TOKEN}",
		"origin: http://h/${TOKEN}/{key}":            "${TOKEN}",
		"group: g=1MiB\norigin: http://h/${TOKEN}/x": "${TOKEN}",
	} {
		if _, err := planOf(t, text, zerolog.Nop()); err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "hunter2") {
			t.Errorf("%q: error %v, want %q", text, err, want)
		}
	}
}

func TestAnOriginGetsItsVariablesAndNeverShowsThem(t *testing.T) {
	asked := make(chan string, 8)
	s := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		asked <- r.URL.Path + " " + r.Header.Get("A")
		panic(http.ErrAbortHandler) // the client's error has the URL
	}))
	defer s.Close()
	t.Setenv("TOKEN", "hunter2")
	t.Setenv("HEADER", "${TOKEN}")
	var log strings.Builder
	p, err := planOf(t, "groups: {g: 1MiB}\norigin: {url: '"+s.URL+"/${TOKEN}/{key}', retries: 0, headers: {A: '${HEADER}'}}", zerolog.New(&log))
	if err != nil {
		t.Fatal(err)
	}
	_, err = p.Groups[0].Load(t.Context(), "k")
	if got := <-asked; got != "/hunter2/k ${TOKEN}" {
		t.Errorf("the origin got %q", got)
	}
	if shown := fmt.Sprint(err, log.String(), p.Effective()); err == nil || strings.Contains(shown, "hunter2") || !strings.Contains(shown, "/${TOKEN}/") {
		t.Errorf("shown: %s", shown)
	}
}
