package main_test

import (
	"os/exec"
	"regexp"
	"strings"
	"testing"
)

func TestStartLineIsLoggedBeforeWarnings(t *testing.T) {
	t.Parallel()
	p := serve(t, "--name", "first", memcached, "--admin", "127.0.0.1:0", "--group", "a=1MiB", "--group", "b=1MiB", "--memcached-group", "a",
		"--origin", "http://user:hunter2@127.0.0.1:1/{key}", "--origin", "none")
	log := terminateAll(p)
	first, rest, _ := strings.Cut(log, "\n")
	for _, want := range []string{
		"INF starting p2pcache member", "version=", "node=first", "listen=" + p.listen, "gossip=" + p.gossip, "admin=127.0.0.1:", p.memcachedAddr(), "groups=2",
	} {
		if !strings.Contains(first, want) {
			t.Errorf("the first line lacks %q: %s", want, first)
		}
	}
	if !strings.Contains(rest, "WRN --origin was given more than once") || strings.Contains(log, "hunter2") {
		t.Errorf("want a warning about --origin, without its value:\n%s", log)
	}
	dated := regexp.MustCompile(`^\d{4}-\d\d-\d\dT\d\d:\d\d:\d\d\.\d{3}(Z|[+-]\d\d:\d\d) [A-Z]{3} `)
	for line := range strings.Lines(log) {
		if !dated.MatchString(line) {
			t.Errorf("no date and zone: %s", line)
		}
	}
}

func TestACleanStartReloadAndShutdownLogNoWarning(t *testing.T) {
	t.Parallel()
	command, err := binary()
	if err != nil {
		t.Fatal(err)
	}
	addrs := freePorts(t, 2)
	p, out := run(t, exec.Command(command, "serve", "--listen", addrs[0], "--gossip", addrs[1], memcached, "--admin", "127.0.0.1:0",
		"--secret-file", file(t, "secret", longSecret), "--group", "a=1MiB", "--reload-socket", socketPath(t)))
	p.awaitReady(out)
	p.reload("configuration reloaded")
	if log := terminateAll(p); strings.Contains(log, " WRN ") || strings.Contains(log, " ERR ") {
		t.Errorf("it warns:\n%s", log)
	}
}

func TestConfigCheckWarnsOfARepeatedFlag(t *testing.T) {
	r := p2p("", "config", "check", file(t, "conf.yaml", ""), "--zone", "a", "--zone", "b", "--group", "a=1MiB", "--group", "b=1MiB")
	if want := "p2pcache: --zone was given more than once; using the last value\n"; r.code != 0 || r.err != want {
		t.Errorf("exit %d, %q; want 0 and %q", r.code, r.err, want)
	}
}
