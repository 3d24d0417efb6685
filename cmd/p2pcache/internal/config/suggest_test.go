package config_test

import (
	"slices"
	"strings"
	"testing"

	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/config"
)

func serveFlags() []string { return config.FlagNames(new(config.Default()).Flags()) }

func TestUnknownFlagGetsSuggestion(t *testing.T) {
	for want, all := range map[string]string{
		"join":              "seeds seed retry_join initial-cluster replicaof jion joins",
		"listen":            "bind bind_addr port listen-peer-urls lisen",
		"advertise":         "advertise_addr advertise-client-urls",
		"name":              "node node_name",
		"zone":              "datacenter",
		"secret-file":       "encrypt secret secret-path",
		"client-token-file": "requirepass token-file client-token",
		"snapshot-dir":      "data_dir",
		"tls-ca":            "ca_file trusted-ca-file tls-ca-cert-file",
		"tls-key":           "key_file tls-key-file",
		"group":             "maxmemory",
		"memcached":         "unixsocket memcache",
		"log-level":         "loglevel",
		"min-members":       "bootstrap_expect",
		"":                  "secure tls-crl max maxclients json server log-file timeout l",
	} {
		for written := range strings.FieldsSeq(all) {
			if got := config.Nearest(written, serveFlags()); got != want {
				t.Errorf("%s: suggests %q, want %q", written, got, want)
			}
		}
	}
}

func TestUnknownKeyGetsSuggestionForItsSection(t *testing.T) {
	for text, want := range map[string]string{
		"seeds: ['127.0.0.1:1']":                           "did you mean join?",
		"groups: {a: {maxmemory: 1MiB}}":                   "did you mean size?",
		"groups: {a: {size: 1MiB, max-age: 1s}}":           "did you mean ttl?",
		"groups: {a: {size: 1MiB, timeout: 1s}}":           "did you mean load-timeout?",
		"groups: {a: {size: 1MiB, replication_factor: 2}}": "did you mean replicas?",
		"groups: {a: {size: 1MiB, max-keys: 9}}":           "valid options are",
		"groups: {a: {size: 1MiB, replicaof: b}}":          "valid options are",
	} {
		_, err := config.Resolve("--config", file(t, "conf.yaml", text))
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: error %v, want %q", text, err, want)
		}
	}
}

func TestUnknownVariableGetsSuggestionForCommand(t *testing.T) {
	t.Setenv("P2PCACHE_HOST", "127.0.0.1")
	for isClient, want := range map[bool]string{false: "P2PCACHE_LISTEN?", true: "P2PCACHE_SERVER?"} {
		if got := strings.Join(config.Misspelt(isClient), "\n"); !strings.Contains(got, want) {
			t.Errorf("client %v: got %q, want %s", isClient, got, want)
		}
	}
}

func TestSynonymsAreUnambiguousAndNameWhatExists(t *testing.T) {
	known := slices.Concat(serveFlags(), config.OptionNames, []string{"server", "token-file", "callers"})
	seen := map[string]bool{}
	for ours, theirs := range config.Synonyms {
		for name := range strings.FieldsSeq(ours) {
			if !slices.Contains(known, name) {
				t.Errorf("%s is no setting", name)
			}
		}
		for name := range strings.FieldsSeq(theirs) {
			if seen[name] {
				t.Errorf("%s has two meanings", name)
			}
			seen[name] = true
		}
	}
}
