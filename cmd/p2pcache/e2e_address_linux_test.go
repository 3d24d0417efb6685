package main_test

import (
	"net"
	"os/exec"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/p2pcache/p2pcache/internal/testenv"
)

// serveIsolated starts a member in a network namespace of its own, with the address 10.0.0.1. Its
// configuration comes from a pipe, and has the group "pages". A line of bash runs first.
func serveIsolated(t *testing.T, line string, args ...string) *process {
	t.Helper()
	isolate := []string{"--net", "--map-root-user"}
	if exec.Command("unshare", append(isolate, "sh", "-c", "nsenter --version && ip link set lo up")...).Run() != nil {
		testenv.Missing(t, "unshare, nsenter and ip, and user namespaces")
	}
	path, err := binary()
	if err != nil {
		t.Fatal(err)
	}
	const script = `ip link set lo up && ip address add 10.0.0.1/32 dev lo && exec "$0" "$@" --config <(echo 'groups: {pages: 1MiB}')`
	p, ready := run(t, exec.Command("unshare", slices.Concat(isolate, []string{
		"bash", "-c", line + "\n" + script, path, "serve", "--insecure",
	}, args)...))
	p.awaitReady(ready)
	return p
}

// runInNamespace runs a command in the network namespace of a process from serveIsolated.
func (p *process) runInNamespace(args ...string) {
	p.t.Helper()
	enter := []string{"--target", strconv.Itoa(p.cmd.Process.Pid), "--user", "--net", "--preserve-credentials"}
	out, err := exec.Command("nsenter", append(enter, args...)...).CombinedOutput()
	if err != nil {
		p.t.Fatalf("%v: %s", err, out)
	}
}

// changeAddress replaces the address of a process from serveIsolated with 10.0.0.2.
func (p *process) changeAddress() {
	p.t.Helper()
	p.runInNamespace("sh", "-ec", "ip address del 10.0.0.1/32 dev lo; ip address add 10.0.0.2/32 dev lo")
}

func TestAMemberRestartsWithTheNewAddressOfItsMachine(t *testing.T) {
	testenv.Check(t)
	t.Parallel()
	p := serveIsolated(t, "", "--listen", ":9999", "--gossip", ":7946")
	p.changeAddress()
	p.awaitLogged("advertise=10.0.0.2:9999 gossip=10.0.0.2:7946 groups=1")
	p.terminate()
}

// Here the snapshot fails. A handoff that loses entries ends with the same error, but only at the
// drain timeout.
func TestAMemberRestartsEvenIfItLosesEntriesWhenItLeaves(t *testing.T) {
	testenv.Check(t)
	t.Parallel()
	const fullDisk = "ulimit -f 8" // a write beyond a few KiB fails
	p := serveIsolated(t, fullDisk, "--listen", ":0", "--gossip", ":0", "--snapshot-dir", t.TempDir())
	path, err := binary()
	must(t, err)
	_, port, err := net.SplitHostPort(p.listen)
	must(t, err)
	p.runInNamespace(path, "put", "pages", "k", strings.Repeat("x", 32<<10), "--server", "127.0.0.1:"+port)

	p.changeAddress()
	eventually(t, waitTimeout, "the member has restarted", func() bool {
		select {
		case <-p.exited:
			t.Fatalf("exit code %d, want a restart", p.exitCode())
		default:
		}
		return strings.Contains(p.logs.soFar(), "advertise=10.0.0.2:")
	})
	p.terminate()
	if !strings.Contains(p.wholeLog(), "entries without an origin were lost") {
		t.Error("the log does not report the loss")
	}
}
