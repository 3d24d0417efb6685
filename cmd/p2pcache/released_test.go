package main_test

import (
	"bytes"
	"net/http"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/config"
	"github.com/p2pcache/p2pcache/internal/metrics"
	"github.com/p2pcache/p2pcache/internal/testenv"
)

// checkReleased checks the names of one kind that the release documents. exists gets the rest of
// each line, without its remark.
func checkReleased(t *testing.T, kind string, exists func(name string) bool) {
	t.Helper()
	testenv.SkipUnderRace(t, "it only looks for names")
	names := allMatches(`(?m)^`+kind+` (.+?)(?: \(.*\))?$`, readManual(t, "docs/released/command.txt"))
	if len(names) == 0 {
		t.Fatalf("command.txt has no %s", kind)
	}
	for _, name := range names {
		if !exists(name) {
			t.Errorf("the %s %s is gone, and the release documents it", kind, name)
		}
	}
}

func TestReleasedListHasOnlyKindsThatAreChecked(t *testing.T) {
	checked := strings.Fields("command alias flag variable key route header metric problem")
	listed := allMatches(`(?m)^([^#\s]+)`, readManual(t, "docs/released/command.txt"))
	if others := without(listed, checked); len(others) > 0 {
		t.Errorf("no test checks the lines that begin with %q", others)
	}
}

// helpOf returns the help of a command, or "" if there is no such command.
func helpOf(command string) string {
	help := p2p("", strings.Fields("help "+command)...)
	if help.code != 0 {
		return ""
	}
	return help.out
}

func TestReleasedCommandsExist(t *testing.T) {
	checkReleased(t, "command", func(name string) bool {
		return helpOf(strings.TrimPrefix(strings.TrimPrefix(name, "p2pcache "), "help ")) != ""
	})
	checkReleased(t, "alias", func(names string) bool {
		alias, command, _ := strings.Cut(names, " ")
		return helpOf(alias) == helpOf(command)
	})
	checkReleased(t, "flag", func(line string) bool {
		command, flags, _ := strings.Cut(line, " --")
		long, short, hasShort := strings.Cut(flags, " ")
		if !hasShort {
			return regexp.MustCompile(`(?m)^  (-.,|   ) --` + long + `[ \[]`).MatchString(helpOf(command))
		}
		return strings.Contains(helpOf(command), "\n  "+short+", --"+long+" ")
	})
}

func TestReleasedVariablesExist(t *testing.T) {
	checkReleased(t, "variable", func(name string) bool {
		if !strings.HasPrefix(name, "P2PCACHE_") {
			return bytes.Contains(binaryContent(t), []byte(name)) // libraries read most of these
		}
		before := len(config.Misspelt(false))
		t.Setenv(name, "1")
		return len(config.Misspelt(false)) == before
	})
}

// binaryContent returns the content of the command's binary.
func binaryContent(t *testing.T) []byte {
	t.Helper()
	path, err := binary()
	if err != nil {
		t.Fatal(err)
	}
	content, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return content
}

func TestReleasedKeysExist(t *testing.T) {
	unknown := regexp.MustCompile(`unknown \w+(; valid|; did you mean| ")`)
	exists := func(key string) bool {
		text := `"?"` // this is no address, so nothing is resolved
		if option, ok := strings.CutPrefix(key, "gossip-profile."); ok {
			key, text = "gossip-profile", `"lan,`+option+`=1"`
		}
		for _, part := range slices.Backward(strings.Split(key, ".")) {
			text = `{"` + part + `": ` + text + "}"
		}
		return !unknown.MatchString(p2p("", "config", "check", file(t, "conf.yaml", text)).err)
	}
	checkReleased(t, "key", exists)
	for _, key := range []string{"nosuch", "groups.NAME.nosuch", "origin.nosuch", "gossip-profile.nosuch"} {
		if exists(key) {
			t.Errorf("this test takes %s for a key", key)
		}
	}
}

func TestReleasedRoutesExist(t *testing.T) {
	testenv.SkipUnderRace(t, "it only looks for names")
	t.Parallel()
	p := serve(t, "--group", "GROUP=1MiB", "--admin", "127.0.0.1:0")
	admin := "http://" + p.address("serving the admin dashboard") // has all routes
	protobuf := http.Header{"Content-Type": {"application/x-protobuf"}}
	frames := http.Header{
		"Connection": {"Upgrade"}, "Upgrade": {"gocache"},
		"Gocache-Frames": {"1"}, "Gocache-Nonce": {"0123456789abcdef"},
	}
	checkReleased(t, "route", func(route string) bool {
		methods, path, hasMethods := strings.Cut(route, " ")
		if !hasMethods {
			methods, path = http.MethodGet, route
		}
		switch path {
		case "/_gocache/":
			return statusOf(t, methods, "http://"+p.listen+path, frames) == http.StatusSwitchingProtocols
		case "/debug/pprof/profile", "/debug/pprof/trace":
			path += "?seconds=1"
		}
		for method := range strings.SplitSeq(methods, ",") {
			p.ask(http.MethodPut, value("GROUP", "KEY"), "1") // a missing key would get 404 too
			code := statusOf(t, method, admin+path, protobuf)
			if code == http.StatusNotFound || code == http.StatusMethodNotAllowed {
				return false
			}
		}
		return true
	})
}

func statusOf(t *testing.T, method, url string, header http.Header) int {
	t.Helper()
	req, err := http.NewRequest(method, url, nil)
	if err != nil {
		t.Fatal(err)
	}
	req.Header = header
	got, err := httpClient.Do(req)
	if err != nil {
		t.Fatal(err)
	}
	defer got.Body.Close()
	return got.StatusCode
}

// A member sends some headers, and reports most problems, only in a state that takes long to reach.
// Other tests do that, and this one looks for their constants.
func TestReleasedHeadersAndProblemsExist(t *testing.T) {
	testenv.SkipUnderRace(t, "it only looks for names")
	const format = `{{if and .Module .Module.Main}}{{range .GoFiles}}{{$.Dir}}/{{.}}{{"\n"}}{{end}}{{end}}`
	files, err := exec.Command("go", "list", "-deps", "-f", format).Output()
	if err != nil {
		t.Fatal(err)
	}
	var source []byte
	for file := range strings.Lines(string(files)) {
		text, err := os.ReadFile(strings.TrimSpace(file))
		if err != nil {
			t.Fatal(err)
		}
		source = append(source, text...)
	}
	checkReleased(t, "header", func(name string) bool { return bytes.Contains(source, []byte(`= "`+name+`"`)) })
	checkReleased(t, "problem", func(name string) bool {
		return bytes.Contains(source, []byte(`ProblemKind = "`+name+`"`)) || isGoneWithItsCause(t, name)
	})
}

func TestReleasedMetricsExist(t *testing.T) {
	testenv.SkipUnderRace(t, "it only looks for names")
	t.Parallel()
	served := allMatches(`(?m)^# TYPE (\w+) `, serve(t).ask(http.MethodGet, "/metrics", "").body)
	for _, metric := range metrics.All() { // some have no series in this member
		served = append(served, metric.Name)
	}
	checkReleased(t, "metric", func(name string) bool {
		return slices.Contains(served, name) || isGoneWithItsCause(t, name)
	})
}

// isGoneWithItsCause reports whether the changelog names a metric or a kind of problem. Only then
// may it go.
func isGoneWithItsCause(t *testing.T, name string) bool {
	t.Helper()
	return strings.Contains(readManual(t, "CHANGELOG.md"), "`"+name+"`")
}
