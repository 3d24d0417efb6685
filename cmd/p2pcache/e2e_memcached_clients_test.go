package main_test

import (
	"context"
	"fmt"
	"io"
	"net"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"

	"github.com/p2pcache/p2pcache/internal/testenv"
)

const (
	// python is Debian's own interpreter. Another one in PATH would not find Debian's packages.
	python = "/usr/bin/python3"
	// jars is the class path of Debian's Java libraries.
	jars = "/usr/share/java/*"
	// sessionsGroup is the group that the manual recommends for sessions.
	sessionsGroup = "sessions=1GiB,replicas=2"
)

// clientLibrary is what a program in scripts/memcached needs.
type clientLibrary struct {
	source string   // how to get it
	probe  []string // a command that succeeds if it is installed
}

func fromDebian(packages string, probe ...string) clientLibrary {
	return clientLibrary{packages + " from Debian", probe}
}

var (
	phpMemcached = fromDebian("php-cli and php-memcached", "php", "-r", "new Memcached;")
	symfony      = fromDebian("php-symfony-cache and php-memcached", "php", "-r", "require 'Symfony/Component/Cache/autoload.php'; new Memcached;")
	pymemcache   = fromDebian("python3-pymemcache", python, "-c", "import pymemcache")
	pylibmc      = fromDebian("python3-pylibmc", python, "-c", "import pylibmc")
	django       = fromDebian("python3-django, python3-pymemcache and python3-pylibmc", python, "-c", "import django, pymemcache, pylibmc")
	spymemcached = fromDebian("default-jdk-headless and libspymemcached-java", "javap", "-cp", jars, "net.spy.memcached.MemcachedClient")
	dalli        = fromDebian("ruby and ruby-dalli", "ruby", "-e", "require 'dalli'")
	gomemcache   = fromDebian("golang", "go", "version")
	npmClients   = clientLibrary{"Node.js and `npm --prefix scripts/memcached ci`", []string{"node", "-e", "require('memjs'); require('memcached')"}}
)

// need ends the test if the library is not installed.
func (l clientLibrary) need(t *testing.T) {
	t.Helper()
	if _, err := runClient(t, nil, l.probe...); err != nil {
		testenv.Missing(t, fmt.Sprintf("%s (%v)", l.source, err))
	}
}

// runClient runs a command in scripts/memcached, with env added to its environment. It returns all
// output, and kills a command that waits for a reply for too long.
func runClient(t *testing.T, env []string, command ...string) (string, error) {
	ctx, cancel := context.WithTimeout(t.Context(), 2*waitTimeout) // some are compiled first
	defer cancel()
	cmd := exec.CommandContext(ctx, command[0], command[1:]...)
	cmd.Dir = filepath.Join("..", "..", "scripts", "memcached")
	cmd.Env = append(cmd.Environ(), env...)
	cmd.WaitDelay = waitTimeout // the child of "go run" keeps the output open
	out, err := cmd.CombinedOutput()
	return string(out), err
}

// memcachedProgram is a program in scripts/memcached that checks a server.
type memcachedProgram struct {
	library clientLibrary
	command []string // without the last argument, which is the server's address
}

func (m memcachedProgram) run(t *testing.T, p *process, env ...string) (string, error) {
	return runClient(t, env, append(slices.Clone(m.command), p.memcachedAddr())...)
}

var memcachedPrograms = map[string]memcachedProgram{
	"pymemcache":          {pymemcache, []string{python, "pymemcache_test.py"}},
	"pylibmc-text":        {pylibmc, []string{python, "pylibmc_test.py", "text"}},
	"pylibmc-binary":      {pylibmc, []string{python, "pylibmc_test.py", "binary"}},
	"django":              {django, []string{python, "django_test.py"}},
	"php-text":            {phpMemcached, []string{"php", "memcached_test.php", "text"}},
	"php-binary":          {phpMemcached, []string{"php", "memcached_test.php", "binary"}},
	"symfony":             {symfony, []string{"php", "symfony_test.php"}},
	"spymemcached-text":   {spymemcached, []string{"java", "-cp", jars, "Spymemcached.java", "text"}},
	"spymemcached-binary": {spymemcached, []string{"java", "-cp", jars, "Spymemcached.java", "binary"}},
	"dalli":               {dalli, []string{"ruby", "dalli_test.rb"}},
	"memjs":               {npmClients, []string{"node", "memjs_test.mjs"}},
	"npm-memcached":       {npmClients, []string{"node", "memcached_test.mjs"}},
	"gomemcache":          {gomemcache, []string{"go", "run", "./gomemcache"}},
}

// sessionProgram takes the number of requests and the server's address.
const sessionProgram = "session_test.php"

func TestMemcachedsClientsWork(t *testing.T) {
	testenv.Check(t)
	t.Parallel()
	for name, program := range memcachedPrograms {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			program.library.need(t)
			nodes := cluster(t, 3, memcached, "--group", "pages=64MiB")
			if out, err := program.run(t, nodes[1]); err != nil {
				t.Errorf("%v\n%s", err, out)
			}
		})
	}
}

func TestMemcachedSessionsOfPHPLoseNoIncrement(t *testing.T) {
	testenv.Check(t)
	t.Parallel()
	phpMemcached.need(t)
	const workers, requests = 6, 20
	nodes := cluster(t, 3, memcached, "--group", sessionsGroup)
	outputs := make([]string, workers)
	var running sync.WaitGroup
	for i := range workers {
		addr := nodes[i%len(nodes)].memcachedAddr()
		running.Go(func() {
			var err error
			if outputs[i], err = runClient(t, nil, "php", sessionProgram, strconv.Itoa(requests), addr); err != nil {
				t.Errorf("%v\n%s", err, outputs[i])
			}
		})
	}
	running.Wait()
	counts := strings.Fields(strings.Join(outputs, ""))
	for count := 1; count <= workers*requests; count++ {
		if !slices.Contains(counts, strconv.Itoa(count)) {
			t.Fatalf("no request counted to %d: %q", count, outputs)
		}
	}
}

func TestMemcachedsClientsLogInWithTheToken(t *testing.T) {
	testenv.Check(t)
	t.Parallel()
	const token = "0123456789abcdef0123"
	for name, refusal := range map[string]struct{ wrongPassword, noPassword string }{
		"dalli":      {"Error authenticating", "Response error 32"},
		"memjs":      {"authentication failed", "authentication failed"},
		"php-binary": {"AUTHENTICATION FAILURE", "AUTHENTICATION FAILURE"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			program, tokenFile := memcachedPrograms[name], file(t, "token", token)
			program.library.need(t)
			p := cluster(t, 3, memcached, "--group", "pages=64MiB", "--require-auth", "--client-token-file", tokenFile,
				"--secret-file", file(t, "secret", "one secret of the cluster\n"))[1]
			login := func(password string) []string {
				return []string{"MEMCACHE_USERNAME=anybody", "MEMCACHE_PASSWORD=" + password}
			}
			wantRefusal := func(message string, env ...string) {
				if out, err := program.run(t, p, env...); err == nil || !strings.Contains(out, message) {
					t.Errorf("with %q: %v, want a failure with %q\n%s", env, err, message, out)
				}
			}

			// A program that is let in flushes the group, which would remove this key.
			want(t, tool(t, "put", "pages", "kept", "text", "--server", p.listen, "--token-file", tokenFile), 0, "")
			wantRefusal(refusal.wrongPassword, login("wrong")...)
			wantRefusal(refusal.noPassword)
			want(t, tool(t, "get", "pages", "kept", "--server", p.listen, "--token-file", tokenFile), 0, "text")

			if out, err := program.run(t, p, login(token)...); err != nil {
				t.Errorf("with the token: %v\n%s", err, out)
			}
		})
	}
}

func TestManualListsTestedMemcachedClients(t *testing.T) {
	manual := readManual(t, "docs/memcached.md")
	named := allMatches(`\(\.\./scripts/memcached/([^/)]+)`, manual)
	tested := []string{sessionProgram}
	for _, program := range memcachedPrograms {
		i := slices.IndexFunc(program.command, func(arg string) bool { return strings.Contains(arg, ".") })
		tested = append(tested, filepath.Base(program.command[i]))
	}
	if untested := without(named, tested); len(untested) > 0 {
		t.Errorf("the manual names %q, which no test runs", untested)
	}
	if unnamed := without(tested, named); len(unnamed) > 0 {
		t.Errorf("the manual does not name %q", unnamed)
	}
	if !strings.Contains(manual, "--group "+sessionsGroup) {
		t.Errorf("the manual does not recommend the group %s, with which sessions are tested", sessionsGroup)
	}
}

func TestMemcapablePasses(t *testing.T) {
	testenv.Check(t)
	memccapable := testenv.Program(t, "memccapable", "libmemcached-tools")
	t.Parallel()
	host, port, _ := net.SplitHostPort(cluster(t, 3, memcached, "--group", "pages=64MiB")[1].memcachedAddr())
	for _, protocol := range []string{"-a", "-b"} {
		out, err := runClient(t, nil, memccapable, protocol, "-h", host, "-p", port)
		if err != nil || !strings.Contains(out, "All tests passed") {
			t.Errorf("%s: %v\n%s", protocol, err, out)
		}
	}
}

func TestMemcachedToolFinishes(t *testing.T) {
	perl := testenv.Program(t, "perl", "perl")
	script := testenv.Program(t, "/usr/share/memcached/scripts/memcached-tool", "memcached")
	t.Parallel()
	p := cluster(t, 3, memcached, "--group", "pages=64MiB")[1]
	if err := p.memcachedClient().ask("set a 0 0 1\r\nx\r\n", "STORED\r\n"); err != nil {
		t.Fatal(err)
	}
	for mode, want := range map[string]string{
		"stats": "cmd_set", "settings": "maxbytes", "display": "Item_Size", "sizes": "Count", "dump": "Dumping", "keys": "Dumping",
	} {
		if out, err := runClient(t, nil, perl, script, p.memcachedAddr(), mode); err != nil || !strings.Contains(out, want) {
			t.Errorf("%s: %v, want output with %q\n%s", mode, err, want, out)
		}
	}
}

// startMemcachedExporter starts Prometheus's exporter for a node, and returns its address.
func startMemcachedExporter(t *testing.T, path string, p *process) string {
	t.Helper()
	addr, logs := freePorts(t, 1)[0], &output{}
	cmd := exec.CommandContext(t.Context(), path, "--memcached.address", p.memcachedAddr(), "--web.listen-address", addr)
	cmd.Stderr = logs
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		_ = cmd.Wait() // returns an error because it was killed
		if t.Failed() || strings.Contains(logs.soFar(), "level=ERROR") {
			t.Errorf("logs of the exporter:\n%s", logs)
		}
	})
	logs.await(t, "Listening on")
	return addr
}

func TestMemcachedExporterScrapesANode(t *testing.T) {
	testenv.Check(t)
	path, err := exec.LookPath(filepath.Join("..", "..", "bin", "tools", "memcached_exporter"))
	if err != nil {
		testenv.Missing(t, "bin/tools/memcached_exporter, which `.ci/run race` installs")
	}
	t.Parallel()
	p := cluster(t, 3, memcached, "--group", "pages=64MiB")[1]
	if err := p.memcachedClient().ask("set a 0 0 1\r\nx\r\n", "STORED\r\n"); err != nil {
		t.Fatal(err)
	}
	reply, err := httpClient.Get("http://" + startMemcachedExporter(t, path, p) + "/metrics")
	if err != nil {
		t.Fatal(err)
	}
	defer reply.Body.Close()
	metrics, err := io.ReadAll(reply.Body)
	for _, line := range []string{"memcached_up 1", `memcached_commands_total{command="set",status="hit"} 1`} {
		if !strings.Contains(string(metrics), "\n"+line+"\n") {
			t.Errorf("no line %q: %v\n%s", line, err, metrics)
		}
	}
}
