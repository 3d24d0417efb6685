package config_test

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"reflect"
	"testing"

	"github.com/rs/zerolog"

	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/config"
	"github.com/p2pcache/p2pcache/node"
)

func planFromEnv() (config.Plan, error) {
	s, err := config.Read(nil)
	if err != nil {
		return config.Plan{}, err
	}
	return s.Plan(zerolog.Nop())
}

func TestAnEmbeddedMemberReadsTheSameVariables(t *testing.T) {
	secret := filepath.Join(t.TempDir(), "secret")
	if err := os.WriteFile(secret, []byte("0123456789abcdef\nfedcba9876543210\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	for name, value := range map[string]string{
		"NAME": `"a b"`, "CLUSTER": "c", "zone": "z", "WEIGHT": " 2", "LISTEN": ":1", "GOSSIP": "[::]:2", "ADVERTISE": "fd00::7",
		"ADVERTISE_GOSSIP": ":3", "CLIENT_LISTEN": ":4", "BASE_PATH": "/cache/", "ALLOW_FOREIGN_HTTP": "yes",
		"JOIN": "a:1, b;;c", "GOSSIP_PROFILE": "WAN, probe_interval=9", "MIN_MEMBERS": "2", "MAX_MEMBERS": "9", "UNCLEAN_RECOVERY": "on",
		"SECRET_FILE": secret, "CLIENT_TOKEN_FILE": secret, "REQUIRE_AUTH": "1", "ENCRYPTION": "false",
		"DRAIN_TIMEOUT": "1 min", "SNAPSHOT_DIR": "d", "SNAPSHOT_MAX_AGE": "1h30",
	} {
		t.Setenv("P2PCACHE_"+name, value)
	}
	plan, planErr := planFromEnv()
	got, err := node.ConfigFromEnv()
	if err := errors.Join(planErr, err); err != nil {
		t.Fatal(err)
	}
	want := plan.NodeConfig(nil, nil, got.Logger)
	want.Seeds, want.FieldNames = plan.Join, got.FieldNames
	if !reflect.DeepEqual(got, want) {
		t.Errorf("got  %+v\nwant %+v", got, want)
	}
}

func TestAnEmbeddedMemberGivesTheSameErrors(t *testing.T) {
	for name, value := range map[string]string{
		"WEIGHT": "0", "LISTEN": "9999", "GOSSIP": "localhost:1", "ADVERTISE": "me", "JOIN": "a,b:c", "GOSSIP_PROFILE": "fast",
		"MIN_MEMBERS": "two", "ENCRYPTION": "true", "SECRET_FILE": "missing", "CLIENT_TOKEN_FILE": "missing", "TLS_CERT": "missing",
		"DRAIN_TIMEOUT": "0", "LOG_LEVEL": "loud",
	} {
		t.Run(name, func(t *testing.T) {
			t.Setenv("P2PCACHE_"+name, value)
			_, want := planFromEnv()
			if _, got := node.ConfigFromEnv(); want == nil || fmt.Sprint(got) != "node: "+want.Error() {
				t.Errorf("got %v, want %v", got, want)
			}
		})
	}
}
