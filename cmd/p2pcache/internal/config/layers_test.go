package config_test

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/config"
)

// file writes a configuration file and returns its path.
func file(t testing.TB, name, content string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), name)
	if err := os.WriteFile(path, []byte(content), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

// resolve returns the settings for args, which must be valid.
func resolve(t testing.TB, args ...string) config.Resolved {
	t.Helper()
	s, err := config.Resolve(args...)
	if err != nil {
		t.Fatalf("serve %q: %v", args, err)
	}
	return s
}

func TestPrecedenceIsFlagVariableFileDefault(t *testing.T) {
	path := file(t, "conf.yaml", "name: of-file\nzone: of-file\nweight: 3\nlog-format: json\n")
	t.Setenv("P2PCACHE_NAME", "of-variable")
	t.Setenv("P2PCACHE_ZONE", "of-variable")
	t.Setenv("P2PCACHE_LISTEN", "") // ignored, because it is empty
	s := resolve(t, "--config", path, "--name", "of-flag")
	for flag, want := range map[string]string{
		"name": "of-flag", "zone": "of-variable", "weight": "3", "log-format": "json",
		"listen": "127.0.0.1:9999", "drain-timeout": "30s", "insecure": "false",
	} {
		if got := s.Flags[flag]; got != want {
			t.Errorf("%s is %q, want %q", flag, got, want)
		}
	}
}

func TestEverySettingHasAVariableAndAKey(t *testing.T) {
	values := map[string]string{
		"name": "n", "cluster": "c", "listen": "127.0.0.1:1", "gossip": "127.0.0.1:2", "advertise": "127.0.0.3", "admin": "127.0.0.1:5", "zone": "z", "weight": "4",
		"drain-timeout": "5s", "join": "127.0.0.1:6", "origin": "none", "group": "g=7B", "secret-file": "/8", "client-listen": "127.0.0.1:8", "client-token-file": "/12", "tls-cert": "/9", "tls-key": "/10", "tls-ca": "/11", "insecure": "true", "require-auth": "true",
		"gossip-profile": "wan,gossip-nodes=5", "min-members": "2", "unclean-recovery": "true", "max-members": "9", "allow-foreign-http": "true",
		"groupcache-compat": "true", "log-format": "json", "log-level": "warn",
		"memcached": "127.0.0.1:13", "memcached-group": "g", "memcached-insecure": "true", "memcached-socket-mode": "0770",
		"reload-socket": "/16", "snapshot-dir": "/14", "snapshot-max-age": "15s", "encryption": "off",
	}
	shown := func(flag string) string { // the value as the flag prints it
		switch flag {
		case "join":
			return "[127.0.0.1:6]"
		case "group":
			return "g"
		}
		return values[flag]
	}
	check := func(how string, s config.Resolved) {
		t.Helper()
		for flag, text := range s.Flags {
			if flag != "config" && flag != "peers" && text != shown(flag) {
				t.Errorf("%s: %s is %q, want %q", how, flag, text, shown(flag))
			}
		}
	}
	var yaml strings.Builder
	for flag, value := range values {
		yaml.WriteString(flag + ": " + value + "\n")
	}
	check("file", resolve(t, "--config", file(t, "conf.yaml", yaml.String())))
	for flag, value := range values {
		t.Setenv("P2PCACHE_"+strings.ToUpper(strings.ReplaceAll(flag, "-", "_")), value)
	}
	check("variables", resolve(t))
}

func TestAGossipProfileTakesTheUnitsOfAllSettings(t *testing.T) {
	for _, text := range []string{"wan,probe-interval=2s", "WAN, Probe_Interval = 2,", "wan,probe-interval=2000 ms"} {
		if s, err := config.Resolve("--gossip-profile", text); err != nil || s.ProbeInterval != 2*time.Second {
			t.Errorf("%q: probes every %v, error %v; want 2s", text, s.ProbeInterval, err)
		}
	}
}

func TestListsComeFromAllPlaces(t *testing.T) {
	seeds, groups := []string{"127.0.0.1:1", "127.0.0.1:2"}, []string{"a", "b"}
	check := func(how string, s config.Resolved) {
		t.Helper()
		if !slices.Equal(s.Join, seeds) || !slices.Equal(s.Groups, groups) {
			t.Errorf("%s: seeds %q, groups %q; want %q, %q", how, s.Join, s.Groups, seeds, groups)
		}
	}
	check("flags", resolve(t, "--join", "127.0.0.1:1,127.0.0.1:2", "--group", "a=1B,ttl=1s", "--group", "b=2B"))
	check("flags, one by one", resolve(t, "--join", "127.0.0.1:1", "--join", "127.0.0.1:2", "--group", "a=1B;b=2B,ttl=1s"))
	check("lists in the file", resolve(t, "--config", file(t, "c.yaml",
		"join: [127.0.0.1:1, '127.0.0.1:2']\ngroup:\n- a=1B,ttl=1s\n- b=2B\n")))
	check("texts in the file", resolve(t, "--config", file(t, "c.yaml",
		"join: 127.0.0.1:1,127.0.0.1:2\ngroup: a=1B,ttl=1s; b=2B\n")))
	t.Setenv("P2PCACHE_CONFIG", file(t, "c.yaml", "join: [127.0.0.1:9]\ngroup: [c=3B]\n"))
	t.Setenv("P2PCACHE_JOIN", "127.0.0.1:1,127.0.0.1:2")
	t.Setenv("P2PCACHE_GROUP", "a=1B,ttl=1s;b=2B")
	check("variables, over a file that a variable names", resolve(t))
}

func TestABadVariableIsNamed(t *testing.T) {
	t.Setenv("P2PCACHE_WEIGHT", "heavy")
	_, err := config.Resolve()
	if want := `P2PCACHE_WEIGHT="heavy": must be an integer from 1 to 100`; err == nil || err.Error() != want {
		t.Errorf("error %v, want %s", err, want)
	}
	if s, err := config.Resolve("--weight", "2"); err != nil || s.Flags["weight"] != "2" {
		t.Errorf("with a flag that replaces it: error %v, want none", err)
	}
}

func TestABadFileIsRefusedWithItsLine(t *testing.T) {
	for content, want := range map[string]string{
		"name: n\nlisten-on: x\n":      "conf.yaml:2: listen-on: unknown setting; did you mean listen?",
		"config: other.yaml\n":         "conf.yaml:1: config: unknown setting",
		"help: true\n":                 "conf.yaml:1: help: unknown setting",
		"colour: blue\n":               "conf.yaml:1: colour: unknown setting; valid settings are admin, advertise, ",
		"\n\nweight: 101\n":            `conf.yaml:3: weight: "101": must be an integer from 1 to 100`,
		"insecure: maybe\n":            `conf.yaml:1: insecure: "maybe": must be true or false`,
		"group:\n- a=1B\n- b\n":        `conf.yaml:1: group: "a=1B, b": must be NAME=SIZE`,
		"group: [a=1B, a=2B]\n":        "group a is defined more than once",
		"group: [[a=1B]]\n":            "conf.yaml:1: group: must be a list of strings",
		"join: {a: 1}\n":               "conf.yaml:1: join: must be a string, a number or a list",
		"name: [a, b]\n":               "conf.yaml:1: name: must be a single value, not a list",
		"zone:\n":                      "conf.yaml:1: zone: the setting has no value; set one",
		"zone: ~\n":                    "conf.yaml:1: zone: the setting has no value; set one",
		"zone: a\nname: n\nzone: b\n":  "line 3: duplicate YAML key zone, first defined on line 1",
		"- name: n\n":                  "line 1: the file must be a YAML mapping of settings, such as listen: 127.0.0.1:9999",
		"just text\n":                  "line 1: the file must be a YAML mapping",
		"name: n\n---\nname: m\n":      "second YAML document",
		"name: 'n\n":                   "conf.yaml: line 1: found unexpected end of stream",
		"name: !!binary n\nweight: x":  `conf.yaml:2: weight: "x"`,
		"log-format: xml\n":            `"xml": must be one of: console json`,
		"drain-timeout: 0s\n":          "must be a positive duration",
		"log-level: [info]\n":          "log-level: must be a single value",
		"a: &a x\nname: *a\n":          "conf.yaml:1: a: unknown setting",
		"name: &a n\nzone: *a\nx: y\n": "conf.yaml:3: x: unknown setting",
	} {
		_, err := config.Resolve("--config", file(t, "conf.yaml", content))
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: error %v, want one with %q", content, err, want)
		}
	}
	if _, err := config.Resolve("--config", "/absent.yaml"); err == nil || !strings.Contains(err.Error(), "--config: open /absent.yaml") {
		t.Errorf("error %v, want one that names the flag and the file", err)
	}
}

func TestAFileWithoutGroupsStartsNoDemo(t *testing.T) {
	for _, content := range []string{"", "\n", "# a comment\n", "---\n", "{}\n", "null\n"} {
		if s := resolve(t, "--config", file(t, "c.yaml", content)); s.Origin != "none" || len(s.Groups) > 0 {
			t.Errorf("%q: groups %q from %q, want none", content, s.Groups, s.Origin)
		}
	}
}

func TestAFlagReplacesAllGroupsOfTheFile(t *testing.T) {
	path := file(t, "conf.yaml", "groups: {a: {size: 1MiB}, b: {size: 1MiB}}\n")
	if s := resolve(t, "--config", path); len(s.Groups) != 2 || s.Origin != "none" {
		t.Errorf("groups %q from %s, want a and b from none", s.Groups, s.Origin)
	}
	if s := resolve(t, "--config", path, "--group", "c=1MiB"); len(s.Groups) != 1 || s.Groups[0] != "c" {
		t.Errorf("groups %q, want c alone", s.Groups)
	}
}
