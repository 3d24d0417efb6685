package main_test

import (
	"bytes"
	"net"
	"os"
	"path/filepath"
	"runtime"
	"strings"
	"testing"

	p2pcache "github.com/p2pcache/p2pcache/cmd/p2pcache"
)

// result is the outcome of a command line.
type result struct {
	code     int
	out, err string
}

// p2p runs a command line in this process. in is its standard input.
func p2p(in string, args ...string) result {
	var out, errOut bytes.Buffer
	code := p2pcache.Run(args, strings.NewReader(in), &out, &errOut)
	return result{code, out.String(), errOut.String()}
}

// file writes a file and returns its path.
func file(t testing.TB, name, content string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), name)
	if err := os.WriteFile(path, []byte(content), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

// wrongCalls are invalid command lines, each with a part of the error.
type wrongCalls []struct{ args, want string }

func (calls wrongCalls) check(t *testing.T) {
	t.Helper()
	for _, c := range calls {
		r := p2p("", strings.Fields(c.args)...)
		if r.code != 2 || !strings.Contains(r.err, c.want) || r.out != "" {
			t.Errorf("%q: exit %d, out %q, error %q; want 2 and %q", c.args, r.code, r.out, r.err, c.want)
		}
	}
}

func TestUsageErrorExitsWith2AndRemedy(t *testing.T) {
	wrongCalls{
		{"", "no command given\nSee 'p2pcache --help'."},
		{"sevre", `unknown command "sevre": did you mean serve?` + "\nSee 'p2pcache --help'."},
		{"xyzzy", `unknown command "xyzzy"`},
		{"rn", `unknown command "rn"` + "\nSee 'p2pcache --help'."},
		{"prge", `unknown command "prge"` + "\nSee 'p2pcache --help'."},
		{"pu", `unknown command "pu": did you mean put` + "?"},
		{"--nope", "unknown flag: --nope"},
		{"help nosuch", `unknown command "nosuch"` + "\nSee 'p2pcache help --help'."},
		{"help serv", `unknown command "serv": did you mean serve?`},
		{"help get scores", "unknown command"},
		{"get scores", "get: expected GROUP KEY..., got 1 argument\nSee 'p2pcache get --help'."},
		{"owner scores Tom Jack", "owner: expected GROUP KEY, got 3 arguments"},
		{"get scores Tom --timeout 0s", "must be a positive duration"},
		{"get scores Tom --server ftp://h:1", `--server "ftp://h:1":`},
		{"get scores Tom --server http://", `--server "http://":`},
		{"members --server h:port", `--server "h:port":`},
		{"rm scores", "rm: expected GROUP KEY..., got 1 argument"},
		{"purge", "purge: expected GROUP, got 0 arguments"},
		{"members x", "members: expected no arguments, got 1 argument"},
		{"owner scores Tom -n 0", "must be an integer from 1"},
		{"put scores Tom", "put: missing value; pass VALUE, - for standard input, or --file FILE"},
		{"put scores Tom 1 2", "with --file, got 4 arguments"},
		{"put scores Tom 1 --file x", "put: VALUE and --file x cannot be used together"},
		{"put scores Tom --file /absent", "--file: open /absent"},
		{"put scores Tom 1 --ttl 0s", "must be a positive duration"},
		{"bench", "bench: expected GROUP, got 0 arguments"},
		{"bench g --zipf x", "must be a number from 0 to 10"},
		{"bench g --plot x.pdf", "must end in .svg"},
		{"bench g --keys 0", "must be an integer from 1"},
		{"warm g", "warm: expected GROUP FILE, got 1 argument"},
		{"warm g /", "FILE: / must be a file"},
		{"top x", "top: expected no arguments, got 1 argument"},
		{"top --interval 0s", "must be a positive duration"},
		{"version x", "version: expected no arguments, got 1 argument"},
		{"get scores Tom --json=maybe", "must be true or false"},
		{"bench g --fill=maybe", "must be true or false"},
	}.check(t)
}

func TestInvalidSettingsExitWith2AndRemedy(t *testing.T) {
	wrongCalls{
		{"serve now", "serve: expected no arguments, got 1 argument\nSee 'p2pcache serve --help'."},
		{"serve --nope", "unknown flag: --nope\nSee 'p2pcache serve --help'."},
		{"serve --lisen x", "unknown flag: --lisen: did you mean --listen?\nSee 'p2pcache serve --help'."},
		{"serve --weight", "flag needs an argument: --weight"},
		{"serve --weight x", `invalid argument "x" for "--weight" flag: must be an integer from 1 to 100`},
		{"serve --weight 0", "must be an integer from 1 to 100"},
		{"serve --drain-timeout soon", "must be a duration such as"},
		{"serve --log-format xml", "must be one of: console json"},
		{"serve --log-level loud", "must be one of: trace debug info warn error disabled"},
		{"serve --insecure=x", "must be true or false"},
		{"serve --encryption required", "--encryption required needs a secret or TLS; set --secret-file"},
		{"serve --group a", "must be NAME=SIZE"},
		{"serve --group a=1MiB --group a=1MiB", "group a is defined more than once"},
		{"serve --origin redis://x --group a=1MiB", `--origin "redis://x": unknown origin type; use demo, none,`},
		{"serve --origin file:/absent --group a=1MiB", `--origin "file:/absent": open /absent`},
		{"serve --origin http://h/ --group a=1MiB", `--origin "http://h/": the URL must contain {key}`},
		{"serve --listen 127.0.0.1", `--listen "127.0.0.1": must be HOST:PORT`},
		{"serve --listen 127.0.0.1:port", `--listen "127.0.0.1:port": must be HOST:PORT`},
		{"serve --gossip localhost:7946", `--gossip "localhost:7946": must be IP:PORT`},
		{"serve --gossip 127.0.0.1", `--gossip "127.0.0.1": must be IP:PORT`},
		{"serve --listen 127.0.0.1:0 --advertise here", `--advertise "here": must be an IP address, such as 10.0.0.1, or HOST:PORT`},
		{"serve --listen 127.0.0.1:0 --advertise :99", `--advertise ":99": must be an IP`},
		{"serve --listen :0", "--listen :0 can be reached from other machines, but no cluster secret is set; set --secret-file FILE, or pass --insecure"},
		{"serve --listen 0.0.0.0:0", "--listen 0.0.0.0:0 can be reached"},
		{"serve --listen [::]:0", "--listen [::]:0 can be reached"},
		{"serve --listen 192.0.2.1:0", "--listen 192.0.2.1:0 can be reached"},
		{"serve --listen 127.0.0.1:0 --gossip 0.0.0.0:0", "--gossip 0.0.0.0:0 can be reached"},
		{"serve --listen 127.0.0.1:0 --secret-file /absent", "--secret-file /absent: no such file"},
		{"serve --listen 127.0.0.1:0 --gossip 127.0.0.1:0 --peers nonsense", "--peers:"},
		{"serve --listen 127.0.0.1:0 --peers http://127.0.0.1:1", "--peers does not list this member; add 127.0.0.1:"},
		{"serve --listen 127.0.0.1:0 --gossip 127.0.0.1:0 --name " + strings.Repeat("n", 256), "name is 256 bytes long, the limit is 255"},
		{"serve --listen 127.0.0.1:0 --gossip 127.0.0.1:0 --zone " + strings.Repeat("z", 65), "zone is 65 bytes long, the limit is 64"},
		{"serve --listen 127.0.0.1:0 --admin nowhere", `--admin "nowhere": must be HOST:PORT`},
		{"serve --listen 127.0.0.1:0 --admin 0.0.0.0:0", "--admin 0.0.0.0:0 can be reached"},
		{"serve --listen 127.0.0.1:0 --client-listen nowhere", `--client-listen "nowhere": must be HOST:PORT`},
		{"serve --listen 127.0.0.1:0 --client-listen 0.0.0.0:0", "--client-listen 0.0.0.0:0 can be reached"},
	}.check(t)
}

func TestUnnamedGroupIsUsageError(t *testing.T) {
	for _, args := range [][]string{{"get", "", "k"}, {"put", "", "k", "v"}, {"rm", "", "k"}, {"purge", ""}, {"owner", "", "k"}, {"bench", ""}, {"warm", "", "-"}} {
		if r := p2p("", args...); r.code != 2 || !strings.Contains(r.err, "GROUP must not be empty") {
			t.Errorf("%q: exit %d, %q; want 2 and that it is empty", args, r.code, r.err)
		}
	}
}

func TestEveryCommandHasHelpWithAnExample(t *testing.T) {
	for _, name := range []string{"serve", "get", "put", "rm", "purge", "members", "groups", "keys", "owner", "stats", "top", "bench", "warm", "config", "version"} {
		r := p2p("", name, "--help")
		if r.code != 0 || !strings.Contains(r.out, "Examples:\n  ") || !strings.Contains(r.out, "p2pcache "+name) {
			t.Errorf("%s --help: exit %d, %s; want 0 and an example", name, r.code, r.out)
		}
		for line := range strings.Lines(r.out) {
			if len(line) > 200 {
				t.Errorf("%s --help: a line of %d bytes, want at most 200: %s", name, len(line), line)
			}
		}
	}
}

func TestVersion(t *testing.T) {
	r := p2p("", "version")
	if want := runtime.Version() + " " + runtime.GOOS + "/" + runtime.GOARCH + "\n"; r.code != 0 || !strings.HasPrefix(r.out, "p2pcache ") || !strings.HasSuffix(r.out, want) {
		t.Errorf("exit %d, %q; want 0 and %q at its end", r.code, r.out, want)
	}
	if flag := p2p("", "--version"); flag != r {
		t.Errorf("--version: exit %d, %q; want what the command says, %q", flag.code, flag.out, r.out)
	}
	if r := p2p("", "version", "--json"); r.code != 0 || !strings.Contains(r.out, `"go":"`+runtime.Version()+`"`) {
		t.Errorf("exit %d, %q; want 0 and JSON", r.code, r.out)
	}
}

func TestPortInUseIsReportedInOneLine(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	busy := l.Addr().String()
	for flag, args := range map[string][]string{
		"listen": {"serve", "--listen", busy, "--gossip", "127.0.0.1:0"},
		"gossip": {"serve", "--listen", "127.0.0.1:0", "--gossip", busy, "--log-level", "disabled"},
		"admin":  {"serve", "--listen", "127.0.0.1:0", "--gossip", "127.0.0.1:0", "--admin", busy},

		"client-listen": {"serve", "--listen", "127.0.0.1:0", "--gossip", "127.0.0.1:0", "--client-listen", busy, "--log-level", "disabled"},
	} {
		want := "p2pcache: " + busy + " is in use by another process: choose another address with --" + flag + "\n"
		if r := p2p("", args...); r.code != 1 || r.err != want || r.out != "" {
			t.Errorf("%s: exit %d, %q, error %q; want 1 and %q", flag, r.code, r.out, r.err, want)
		}
	}
}

func TestASecretFileMustHoldASecret(t *testing.T) {
	for name, c := range map[string]struct{ content, want string }{
		"empty": {"", "file is empty"},
		"blank": {" \n\t\n", "file is empty"},
		"long":  {strings.Repeat("x", 65<<10), "the file exceeds the size limit of 65536 bytes"},
	} {
		path := file(t, name, c.content)
		for _, args := range [][]string{{"serve", "--listen", "127.0.0.1:0"}, {"get", "scores", "Tom"}} {
			r := p2p("", append(args, "--secret-file", path)...)
			if want := "--secret-file " + path + ": " + c.want; r.code != 2 || !strings.Contains(r.err, want) {
				t.Errorf("%s: exit %d, %q; want 2 and %q", name, r.code, r.err, want)
			}
		}
	}
	if r := p2p("", "serve", "--listen", "127.0.0.1:0", "--secret-file", t.TempDir()); r.code != 2 {
		t.Errorf("a directory: exit %d, %q; want 2", r.code, r.err)
	}
}

func TestWorldReadableSecretCausesWarning(t *testing.T) {
	if runtime.GOOS == "windows" {
		t.Skip("no such permissions here")
	}
	path := filepath.Join(t.TempDir(), "secret")
	for mode, warned := range map[os.FileMode]bool{0o644: true, 0o640: false, 0o600: false} {
		if err := os.WriteFile(path, []byte("s3cret\n"), mode); err != nil {
			t.Fatal(err)
		}
		if err := os.Chmod(path, mode); err != nil {
			t.Fatal(err)
		}
		// The last flag makes serve end after it has read all settings, because no machine has this
		// address.
		r := p2p("", "serve", "--listen", "127.0.0.1:0", "--secret-file", path, "--gossip", "192.0.2.1:7946")
		if got := strings.Contains(r.err, "chmod 600"); got != warned || strings.Contains(r.err, "s3cret") {
			t.Errorf("mode %o: warned %v, %q; want %v and no word of the secret", mode, got, r.err, warned)
		}
	}
}

func TestAShortSecretIsWarnedOf(t *testing.T) {
	for secret, warned := range map[string]bool{"s3cret": true, strings.Repeat("x", 16): false, strings.Repeat("x", 16) + "\nold": false} {
		r := p2p("", "serve", "--listen", "127.0.0.1:0", "--secret-file", file(t, "secret", secret), "--gossip", "192.0.2.1:7946")
		if got := strings.Contains(r.err, "short enough"); got != warned {
			t.Errorf("%d bytes: warned %v, %q; want %v", len(secret), got, r.err, warned)
		}
	}
}
