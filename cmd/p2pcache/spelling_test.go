package main_test

import (
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
)

// spelling is a setting as people write it: in a file of testdata/settings, as flags and as
// variables. It is read as intended, or refused with the cause.
type spelling struct {
	flags     []string
	variables string // NAME=VALUE, each on a line
	want      string // lines of config check, each as NAME=VALUE
	refused   string // part of the error, without the place
}

const aDay = "groups.pages.size=64MiB\ngroups.pages.ttl=1d"

var spellings = map[string]spelling{
	"1d":              {[]string{"--group=pages=64MiB,ttl=1d"}, "GROUP=pages=64MiB,ttl=1d", aDay, ""},
	"anchor1":         {want: "groups.a.size=64MiB\ngroups.a.ttl=5m"},
	"caps":            {[]string{"--Listen=127.0.0.1:26009"}, "Listen=127.0.0.1:26009", "listen=127.0.0.1:26009", ""},
	"cp1252":          {refused: "line 1: invalid trailing UTF-8 octet"},
	"empty":           {want: "origin=none\nlisten=127.0.0.1:9999"},
	"groupblank":      {[]string{"--group", "pages =64MiB"}, "GROUP=pages =64MiB", "groups.pages=64MiB", ""},
	"groupcommaspace": {[]string{"--group", "pages=64MiB, ttl=5m"}, "GROUP=pages=64MiB, ttl=5m", "groups.pages=64MiB, ttl=5m", ""},
	"groupeqspace":    {[]string{"--group", "pages = 64MiB"}, `GROUP="pages = 64MiB"`, "groups.pages=64MiB", ""},
	"joincomma":       {[]string{"--join", "127.0.0.1:1, 127.0.0.1:2,", "--group=p=64MiB"}, "JOIN=127.0.0.1:1, 127.0.0.1:2\nGROUP=p=64MiB", "join=[127.0.0.1:1,127.0.0.1:2]", ""},
	"joinspace":       {[]string{"--join", "127.0.0.1:1 127.0.0.1:2", "--groups=p=64MiB"}, "JOIN=127.0.0.1:1 127.0.0.1:2\r\nGROUPS=p=64MiB;", "join=[127.0.0.1:1,127.0.0.1:2]\ngroups.p=64MiB", ""},
	"logcase":         {[]string{"--log-level=INFO", "--log-format=JSON"}, "LOG_LEVEL=INFO\nLOG_FORMAT=JSON", "log-level=INFO\nlog-format=JSON", ""},
	"merge":           {want: "groups.a.ttl=5m\ngroups.b.ttl=5m\ngroups.c.size=64MiB\ngroups.c.ttl=1m"},
	"numttl":          {[]string{"--group=pages=64 MiB,ttl=300"}, "GROUP=pages=64 MiB,ttl=300", "groups.pages.size=64 MiB\ngroups.pages.ttl=300", ""},
	"shortgroup":      {want: "groups.pages=64MiB"},
	"tab":             {refused: "line 3: found character that cannot start any token"},
	"underscore":      {[]string{"--drain_timeout=5s"}, "DRAIN-TIMEOUT=5s", "drain-timeout=5s", ""},
	"warning":         {[]string{"--log-level=warning"}, "LOG_LEVEL=warning", "log-level=warning", ""},
	"winesc":          {refused: "line 1: found unknown escape character"},
	"yes":             {[]string{"--insecure=yes", "--group=p=64MiB"}, "INSECURE=Yes\nGROUP=p=64MiB", "insecure=yes", ""},
}

func TestSettingsAcceptCommonSpellings(t *testing.T) {
	files, err := filepath.Glob("testdata/settings/*.yaml")
	if err != nil || len(files) != len(spellings) {
		t.Fatalf("%d files for %d spellings, %v", len(files), len(spellings), err)
	}
	nothing := file(t, "nothing.yaml", "")
	for _, path := range files {
		name := strings.TrimSuffix(filepath.Base(path), ".yaml")
		s := spellings[name]
		t.Run(name, func(t *testing.T) {
			s.check(t, path)
			if s.flags != nil {
				s.check(t, nothing, s.flags...)
			}
			for line := range strings.Lines(s.variables) {
				variable, value, _ := strings.Cut(strings.TrimSuffix(line, "\n"), "=")
				t.Setenv("P2PCACHE_"+variable, value)
			}
			if s.variables != "" {
				s.check(t, nothing)
			}
		})
	}
}

// check runs config check, and compares the settings that it prints.
func (s spelling) check(t *testing.T, path string, flags ...string) {
	t.Helper()
	r := p2p("", append([]string{"config", "check", path}, flags...)...)
	if s.refused != "" {
		wantError(t, r, 2, s.refused)
		if n := strings.Count(r.err, "p2pcache: "); n != 1 {
			t.Errorf("%d messages for one mistake:\n%s", n, r.err)
		}
		return
	}
	if r.code != 0 || r.err != "" {
		t.Fatalf("%s %q: exit %d, %s", path, flags, r.code, r.err)
	}
	shown := map[string]string{}
	for line := range strings.Lines(r.out) {
		if words := strings.Fields(line); len(words) > 2 {
			shown[words[0]] = strings.Join(words[2:], " ")
		}
	}
	for line := range strings.Lines(s.want) {
		name, value, _ := strings.Cut(strings.TrimSpace(line), "=")
		got := shown[name]
		if group := strings.Split(name, "."); got == "" && len(group) == 3 { // given as one text
			got = textOfOption(shown[group[0]+"."+group[1]], group[2])
		}
		if !strings.EqualFold(got, value) {
			t.Errorf("%s %q: %s is %q, want %q", path, flags, name, got, value)
		}
	}
}

// textOfOption returns the value of an option in a text such as 64MiB,ttl=5m.
func textOfOption(text, option string) string {
	for part := range strings.SplitSeq("size="+text, ",") {
		if name, value, _ := strings.Cut(part, "="); name == option {
			return value
		}
	}
	return ""
}

func TestAMisspeltVariableIsNamed(t *testing.T) {
	path := file(t, "conf.yaml", "")
	for name, want := range map[string]string{
		"P2PCACHE_LISEN": "; did you mean P2PCACHE_LISTEN?\n", "P2PCACHE_SECRET": "; did you mean P2PCACHE_SECRET_FILE?\n",
		"P2PCACHE_COLOUR_OF_IT": "\n",
		"P2PCACHE_SERVICE_HOST": "", "P2PCACHE_PORT": "", "P2PCACHE_PORT_7946_TCP_ADDR": "", "P2PCACHE_SERVER": "", "P2PCACHE_TIMEOUT": "",
	} {
		t.Run(name, func(t *testing.T) {
			t.Setenv(name, "10.0.0.1")
			if want != "" {
				want = "p2pcache: ignoring unknown environment variable " + name + want
			}
			if r := p2p("", "config", "check", path); r.code != 0 || r.err != want {
				t.Errorf("exit %d, %q; want %q", r.code, r.err, want)
			}
		})
	}
	t.Setenv("P2PCACHE_GROUP", "a=1MiB")
	t.Setenv("P2PCACHE_GROUPS", "a=1MiB")
	wantError(t, p2p("", "config", "check", path), 2, "P2PCACHE_GROUP and P2PCACHE_GROUPS set the same option")
}

func TestSecretsAreDecodedOrRefused(t *testing.T) {
	t.Parallel()
	p := serve(t, "--secret-file", file(t, "secret", longSecret), "--group", "g=1MiB")
	for name, refused := range map[string]string{
		"bom": "", "utf16": "", "zero-byte": "NUL bytes",
	} {
		r := p2p("", "members", "--server", p.listen, "--secret-file", filepath.Join("testdata/secrets", name))
		if refused != "" {
			wantError(t, r, 2, refused)
		} else if r.code != 0 {
			t.Errorf("%s: exit %d, %s", name, r.code, r.err)
		}
	}
}

func TestConfigCheckShowsWhereEachSettingComesFrom(t *testing.T) {
	t.Setenv("P2PCACHE_ZONE", "z")
	path := file(t, "conf.yaml", "weight: 2\ngroups:\n  pages: {size: 1MiB, origin: {url: 'http://u:HUNTER2@127.0.0.1:1/{key}', headers: {A: HUNTER2}}}\n")
	r := p2p("", "config", "check", path, "--name", "n")
	for _, want := range []string{
		"name  --name  n", "zone  P2PCACHE_ZONE  z", "weight  conf.yaml:1  2", "drain-timeout  default  30s", "groups.pages.size  conf.yaml:3  1MiB",
		"groups.pages.origin.url  conf.yaml:3  http://xxxxx@127.0.0.1:1/{key}", "groups.pages.origin.headers.A  conf.yaml:3  xxxxx",
	} {
		if !slices.ContainsFunc(strings.Split(r.out, "\n"), func(line string) bool { return strings.Join(strings.Fields(line), "  ") == want }) {
			t.Errorf("no line %q in\n%s", want, r.out)
		}
	}
	if strings.Contains(r.out, "HUNTER2") {
		t.Errorf("a password is shown:\n%s", r.out)
	}
}

func TestNodeReportsItsSettings(t *testing.T) {
	t.Parallel()
	path := file(t, "conf.yaml", "log-level: info\nweight: 2\ngroups: {a: 1MiB}\n")
	p := serve(t, "--config", path)
	show := func(want ...string) {
		t.Helper()
		r := tool(t, "config", "show", "--server", p.listen)
		lines := strings.Split(r.out, "\n")
		for _, w := range want {
			if !slices.ContainsFunc(lines, func(line string) bool { return strings.Join(strings.Fields(line), " ") == w }) {
				t.Errorf("exit %d, no %q in\n%s%s", r.code, w, r.out, r.err)
			}
		}
	}
	show("log-level conf.yaml:1 info", "weight conf.yaml:2 2", "groups.a conf.yaml:3 1MiB", "gossip --gossip 127.0.0.1:0")
	if err := os.WriteFile(path, []byte("weight: 3\ngroups: {a: {size: 2MiB, replicas: 2}}\nlog-level: debug\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	p.reload(`needs_restart=["group a","weight"]`)
	show("log-level conf.yaml:3 debug", "weight conf.yaml:2 2", "groups.a conf.yaml:3 1MiB")
}

func TestKeyListsLoadInCommonEncodings(t *testing.T) {
	startNode(t)
	for _, key := range []string{"home", "a/b", "empty"} {
		want(t, p2p("", "put", "notes", key, "v"), 0, "")
	}
	for name, says := range map[string]string{
		"bom": "2 keys warmed, 0 not found", "utf16": "2 keys warmed, 0 not found", "blank": "2 keys warmed, 0 not found", "cr": "3 keys warmed, 0 not found",
		"quoted": "2 keys warmed, 0 not found",
	} {
		if r := p2p("", "warm", "notes", filepath.Join("testdata/keys", name), "--callers", "1"); r.code != 0 || !strings.Contains(r.out, says) {
			t.Errorf("%s: exit %d, %s%s; want %s", name, r.code, r.out, r.err, says)
		}
	}
	if r := p2p("", "warm", "notes", "testdata/keys/csv"); r.code != 1 || !strings.Contains(r.err, "warm: line 1: found several columns") {
		t.Errorf("two columns: exit %d, %s", r.code, r.err)
	}
}

func TestCommandVariablesAreNotReportedUnknown(t *testing.T) {
	names := regexp.MustCompile(`P2PCACHE_\w+`).FindAllString(p2p("", "get", "--help").out, -1)
	if len(names) < 3 {
		t.Fatalf("help tells of the variables %q", names)
	}
	for _, name := range names {
		t.Setenv(name, "1s")
	}
	if r := p2p("", "config", "check", file(t, "conf.yaml", "")); strings.Contains(r.err, "ignoring unknown") {
		t.Errorf("%q: %s", names, r.err)
	}
}
