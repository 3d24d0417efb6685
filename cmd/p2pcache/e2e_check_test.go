package main_test

import (
	"bytes"
	"context"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/certstest"
)

// badSettings are the contents of files with which no node can start, each with a part of the
// error.
var badSettings = map[string]string{
	"":                           "", // valid: the check must accept it, and the node must start
	"name: n\nweight: 2\n":       "",
	"weight: 0\n":                "must be an integer from 1 to 100",
	"colour: blue\n":             "unknown setting",
	"listen: 127.0.0.1\n":        "must be HOST:PORT",
	"listen: 127.0.0.1:70000\n":  "must be HOST:PORT",
	"listen: 0.0.0.0:0\n":        "can be reached from other machines",
	"gossip: localhost:0\n":      "must be IP:PORT",
	"gossip: 0.0.0.0:0\n":        "can be reached from other machines",
	"gossip: 127.0.0.2:0\n":      "does not match the gossip IP address",
	"admin: nowhere\n":           "must be HOST:PORT",
	"client-listen: 0.0.0.0:0\n": "can be reached from other machines",
	"listen: 127.0.0.1:4\nadmin: 127.0.0.1:4\n":                  "uses the same port as",
	"listen: 127.0.0.1:4\ngossip: 127.0.0.1:4\n":                 "uses the same port as",
	"admin: 127.0.0.1:4\nclient-listen: :4\ninsecure: true":      "uses the same port as",
	"advertise: here\n":                                          "must be an IP",
	"advertise: 0.0.0.0\n":                                       "must be a specific IP address",
	"advertise: 127.0.0.1:0\n":                                   "port must be between 1 and 65535",
	"advertise: 'node1:http'\n":                                  "port must be between 1 and 65535",
	"advertise: 198.51.100.1\n":                                  "which other machines cannot reach",
	"name: " + strings.Repeat("n", 256) + "\n":                   "name is 256 bytes long",
	"name: \"a\\nb\"\n":                                          "control characters",
	"zone: " + strings.Repeat("z", 65) + "\n":                    "zone is 65 bytes long",
	"cluster: " + strings.Repeat("c", 256) + "\n":                "256 bytes long",
	"peers: [nonsense]\n":                                        "peer",
	"peers: ['https://127.0.0.1:1']\n":                           "must be http://host:port",
	"peers: ['http://127.0.0.1:1']\njoin: ['127.0.0.1:1']\n":     "mutually exclusive",
	"join: ['127.0.0.1:port']\n":                                 "join",
	"gossip: off\njoin: ['127.0.0.1:1']\n":                       "requires gossip",
	"gossip-profile: fast\n":                                     "gossip-profile",
	"origin: none\n":                                             "no cache group is defined",
	"origin: file:/absent\ngroup: a=1MiB\n":                      "/absent",
	"group: a=1KiB\n":                                            "at least 2048",
	"groups: {a: {size: 1MiB, max-key: 1MiB}}\n":                 "at most 262144",
	"groups: {" + strings.Repeat("g", 256) + ": {size: 1MiB}}\n": "1 to 255 bytes",
	"secret-file: DIR/absent\n":                                  "no such file",
	"secret-file: DIR/five\n":                                    "at most 4 secrets, one per line with the active one first, got 5",
	"secret-file: DIR/nul\n":                                     "NUL bytes",
	"client-token-file: DIR/five\n":                              "at most 4 tokens, one per line, got 5",
	"tls-ca: DIR/ca.pem\n":                                       "requires a server certificate",
	"tls-cert: DIR/cert.pem\n":                                   "must be set together",
	"tls-cert: DIR/cert.pem\ntls-key: DIR/nul\n":                 "not in PEM",
	"tls-cert: DIR/cert.pem\ntls-key: DIR/other/key.pem\n":       "does not match",
	"tls-cert: DIR/cert.pem\ntls-key: DIR/key.pem\npeers: ['http://127.0.0.1:1']\n": "must be https://host:port",
}

func TestConfigCheckRefusesWhatServeRefuses(t *testing.T) {
	t.Parallel()
	dir := filesOfSettings(t)
	for text, want := range badSettings {
		path := file(t, "conf.yaml", withPorts(strings.ReplaceAll(text, "DIR", dir)))
		checked := tool(t, "config", "check", path)
		if want == "" {
			serve(t, "--config", path)
			if checked.code != 0 {
				t.Errorf("%s\nstarts, and is refused: %s", text, checked.err)
			}
			continue
		}
		started := wantRefused(t, path)
		if started.code != 2 || checked.code != 2 || started.err != strings.Replace(checked.err, "config check", "serve", 1) || !strings.Contains(started.err, want) {
			t.Errorf("%s\nserve: exit %d, %s\ncheck: exit %d, %s\nwant 2 and %q from both", text, started.code, started.err, checked.code, checked.err, want)
		}
	}
}

// filesOfSettings writes the files that badSettings refer to, and returns their directory.
func filesOfSettings(t *testing.T) string {
	t.Helper()
	dir := t.TempDir()
	other := filepath.Join(dir, "other")
	if err := os.Mkdir(other, 0o700); err != nil {
		t.Fatal(err)
	}
	certstest.NewAuthority(t).Issue(t, dir, 1)
	certstest.NewAuthority(t).Issue(t, other, 1)
	for name, content := range map[string]string{
		"five": "1\n2\n3\n4\n5\n", "nul": "\x00\n",
	} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(content), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	return dir
}

// withPorts adds free ports to settings without ports, because the default ports may be in use.
func withPorts(text string) string {
	for _, name := range []string{"listen", "gossip"} {
		if !strings.Contains("\n"+text, "\n"+name+":") {
			text += "\n" + name + ": 127.0.0.1:0\n"
		}
	}
	return text
}

// wantRefused runs serve with a file that it must refuse.
func wantRefused(t *testing.T, path string) result {
	t.Helper()
	command, err := binary()
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), waitTimeout)
	defer cancel()
	var errOut bytes.Buffer
	cmd := exec.CommandContext(ctx, command, "serve", "--config", path, "--log-level", "disabled")
	cmd.Stderr = &errOut
	_ = cmd.Run() // the exit code is checked below
	return result{code: cmd.ProcessState.ExitCode(), err: errOut.String()}
}
