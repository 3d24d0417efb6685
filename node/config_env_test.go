package node_test

import (
	"fmt"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/p2pcache/p2pcache/internal/setting"
	"github.com/p2pcache/p2pcache/node"
)

// configFrom sets the variables in a text such as "JOIN=a|ZONE=b". The value SECRET is replaced by
// the path of a secret.
func configFrom(t *testing.T, variables string) (node.Config, error) {
	t.Helper()
	for _, v := range setting.Variables() {
		t.Setenv(v.Name, "")
	}
	for variable := range strings.SplitSeq(variables, "|") {
		name, value, _ := strings.Cut(variable, "=")
		if value == "SECRET" {
			value = filepath.Join(t.TempDir(), "secret")
			if err := os.WriteFile(value, []byte("0123456789abcdef\r\nfedcba9876543210\r\n"), 0o600); err != nil {
				t.Fatal(err)
			}
		}
		t.Setenv("P2PCACHE_"+name, value)
	}
	return node.ConfigFromEnv()
}

func TestConfigFromEnvOpensOnlyThePortsThatItNeeds(t *testing.T) {
	for variables, want := range map[string][2]string{
		"":                                       {},
		"NAME=a|JOIN= , ":                        {},
		"GOSSIP=Off":                             {},
		"JOIN=cache|INSECURE=true":               {"127.0.0.1:0", "127.0.0.1:7946"},
		"GOSSIP=[::1]:7947":                      {"[::1]:0", "[::1]:7947"},
		"LISTEN=127.0.0.1:1|GOSSIP=off":          {"127.0.0.1:1", ""},
		"SECRET_FILE=SECRET":                     {"0.0.0.0:9999", "0.0.0.0:7946"},
		"SECRET_FILE=SECRET|ADVERTISE=fd00::7":   {"0.0.0.0:9999", "0.0.0.0:7946"},
		"SECRET_FILE=SECRET|ADVERTISE=127.0.0.2": {"127.0.0.2:9999", "127.0.0.2:7946"},
		"SECRET_FILE=SECRET|LISTEN=10.0.0.1:80":  {"10.0.0.1:80", "10.0.0.1:7946"},
		"SECRET_FILE=SECRET|LISTEN=localhost:80": {"localhost:80", "127.0.0.1:7946"},
	} {
		cfg, err := configFrom(t, variables)
		if got := [2]string{cfg.Listen, cfg.Gossip}; err != nil || got != want {
			t.Errorf("%s: got %q, %v, want %q", variables, got, err, want)
		}
	}
}

func TestConfigFromEnvNamesInvalidVariable(t *testing.T) {
	for variables, want := range map[string]string{
		"LISTEN=:9999|INSECURE=true":           "set P2PCACHE_SECRET_FILE",
		"CLIENT_LISTEN=:9999":                  "P2PCACHE_CLIENT_LISTEN :9999 can be reached",
		"ADVERTISE=10.0.0.1":                   "set P2PCACHE_SECRET_FILE",
		"GOSSIP=[::]:7946":                     "P2PCACHE_GOSSIP [::]:7946 can be reached",
		"GOSSIP=off|JOIN=cache":                "P2PCACHE_JOIN requires gossip",
		"SECRET_FILE=q1/Zm9vYmFyYmF6cXV4Zm9==": "P2PCACHE_SECRET_FILE: no such file",
		"PEERS=http://cache:9999":              "set P2PCACHE_JOIN",
	} {
		if _, err := configFrom(t, variables); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("%s: got %v, want %q", variables, err, want)
		}
	}
}
