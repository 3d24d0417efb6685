//go:build unix

package main_test

import (
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/http"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/internal/testenv"
)

// script is a running scripts/cluster.sh. It has a process group of its own, as if it was started
// from a terminal.
type script struct {
	process
	port, gossipPort int
	out              *output
}

// needShell ends the test if scripts/cluster.sh cannot run on this machine.
func needShell(t testing.TB) {
	t.Helper()
	testenv.Program(t, "bash", "bash")
	testenv.Program(t, "grep", "grep")
	testenv.Program(t, "sleep", "coreutils")
}

// startScript starts scripts/cluster.sh with ports of its own. scripts/docs.sh tests its build.
func startScript(t testing.TB, args ...string) *script {
	t.Helper()
	needShell(t)
	path, err := filepath.Abs("../../scripts/cluster.sh")
	if err != nil {
		t.Fatal(err)
	}
	command, err := binary()
	if err != nil {
		t.Fatal(err)
	}
	first := freeRange(t, 2*portsPerScript)
	s := &script{port: first, gossipPort: first + portsPerScript, out: &output{}}
	s.process = process{t: t, name: "cluster.sh", logs: &output{}, exited: make(chan struct{})}
	// Shells start background processes with SIGINT ignored. The script must react to it
	// nevertheless.
	s.cmd = exec.Command("bash", append([]string{"-c", `trap "" INT; exec bash "$0" "$@"`, path}, args...)...)
	s.cmd.Dir = t.TempDir() // the script works in any directory
	s.cmd.Env = append(os.Environ(), "P2PCACHE="+command,
		fmt.Sprint("P2PCACHE_PORT=", s.port), fmt.Sprint("P2PCACHE_GOSSIP_PORT=", s.gossipPort))
	s.cmd.Stdout, s.cmd.Stderr = s.out, s.logs
	s.cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	s.cmd.WaitDelay = waitTimeout // remaining processes may keep its output open
	if err := s.cmd.Start(); err != nil {
		t.Fatal(err)
	}
	go func() {
		_ = s.cmd.Wait() // the result is read from cmd
		close(s.exited)
	}()
	t.Cleanup(s.end)
	return s
}

// end stops the script in a way that lets it clean up, and kills remaining processes.
func (s *script) end() {
	_ = s.cmd.Process.Signal(syscall.SIGTERM) // usually it has ended already
	select {
	case <-s.exited:
	case <-time.After(waitTimeout):
		s.t.Error("the script does not end")
	}
	for _, pid := range s.pids() {
		if syscall.Kill(pid, 0) == nil {
			s.t.Errorf("process %d is left", pid)
			_ = syscall.Kill(pid, syscall.SIGKILL) // started by this test
		}
	}
	if s.t.Failed() {
		s.t.Logf("output:\n%s\nlogs:\n%s", s.out, s.logs)
	}
}

// portsPerScript is how many consecutive ports of each kind the cluster of a test may use.
const portsPerScript = 5

// freeRange returns the first of n unused ports. They are below the range from which systems choose
// ports for outgoing connections, so they stay free.
func freeRange(t testing.TB, n int) int {
	t.Helper()
	for range 1000 {
		if first := 10_000 + rand.IntN(20_000); isFreeRange(first, n) {
			return first
		}
	}
	t.Fatalf("no %d free ports in a row", n)
	return 0
}

func isFreeRange(first, n int) bool {
	for port := first; port < first+n; port++ {
		l, err := net.Listen("tcp", fmt.Sprint("127.0.0.1:", port))
		if err != nil {
			return false
		}
		defer l.Close()
	}
	return true
}

// running waits until the cluster runs.
func (s *script) running() {
	s.t.Helper()
	eventually(s.t, 3*time.Minute, "the cluster runs", func() bool {
		select {
		case <-s.exited:
			s.t.Fatalf("the script has ended:\n%s%s", s.out, s.logs)
		default:
		}
		return strings.Contains(s.out.soFar(), "Ctrl-C drains")
	})
}

var nodeLine = regexp.MustCompile(`(?m)^cluster: node(\d+) (http://\S+)/ pid (\d+)$`)

// pids returns the process IDs of the nodes.
func (s *script) pids() (pids []int) {
	for _, m := range nodeLine.FindAllStringSubmatch(s.out.soFar(), -1) {
		pid, _ := strconv.Atoi(m[3]) // only digits match
		pids = append(pids, pid)
	}
	return pids
}

// group sends a signal to the whole process group, like a terminal does.
func (s *script) group(signal syscall.Signal) {
	s.t.Helper()
	if err := syscall.Kill(-s.cmd.Process.Pid, signal); err != nil {
		s.t.Fatal(err)
	}
}

// wantNothingLeft requires that all nodes have ended.
func (s *script) wantNothingLeft() {
	s.t.Helper()
	for _, pid := range s.pids() {
		if syscall.Kill(pid, 0) == nil {
			s.t.Errorf("process %d is left", pid)
		}
	}
	for i := range portsPerScript {
		for _, port := range []int{s.port + i, s.gossipPort + i} {
			if conn, err := net.Dial("tcp", fmt.Sprint("127.0.0.1:", port)); err == nil {
				conn.Close()
				s.t.Errorf("port %d is still open", port)
			}
		}
	}
}

func TestTheClusterScriptRunsUntilCtrlC(t *testing.T) {
	s := startScript(t, "3")
	s.running()
	if n := len(s.pids()); n != 3 {
		t.Fatalf("%d nodes, want 3", n)
	}
	curl := fmt.Sprintf("cluster: try: curl http://127.0.0.1:%d/_gocache/scores/Tom\n", s.port)
	if !strings.Contains(s.out.soFar(), curl) {
		t.Errorf("no line %q", curl)
	}
	for i := range 3 {
		got, err := httpClient.Get(fmt.Sprintf("http://127.0.0.1:%d/_gocache/scores/Tom", s.port+i))
		if err != nil {
			t.Fatal(err)
		}
		text, err := io.ReadAll(got.Body)
		got.Body.Close()
		if err != nil || got.StatusCode != http.StatusOK || string(text) != "630" {
			t.Errorf("node%d: %s %q, error %v; want 630", i+1, got.Status, text, err)
		}
	}
	s.group(syscall.SIGINT)
	if code := s.exitCode(); code != 0 {
		t.Errorf("exit code %d after Ctrl-C, want 0", code)
	}
	if times := strings.Count(s.wholeLog(), "search Tom"); times != 1 {
		t.Errorf("Tom was searched %d times, want once", times)
	}
	if times := strings.Count(s.wholeLog(), "INF left"); times != 3 {
		t.Errorf("%d nodes say that they have drained and left, want 3", times)
	}
	s.wantNothingLeft()
}

// ignoresHangup says whether the tests run under nohup. It is read before any test: signal.Ignored
// says no once anything in this process has listened for SIGHUP, but the scripts that the tests
// start still inherit the ignored signal.
var ignoresHangup = signal.Ignored(syscall.SIGHUP)

func TestTheClusterScriptOutlivesANodeAndEndsBySignals(t *testing.T) {
	signals := []syscall.Signal{syscall.SIGTERM, syscall.SIGHUP}
	if ignoresHangup { // a script cannot catch a signal that it finds ignored
		signals = signals[:1]
	}
	for _, signal := range signals {
		s := startScript(t, "2", "--", "--group", "pages=1MiB", "--origin", "none")
		s.running()
		if !strings.Contains(s.out.soFar(), "/_gocache/GROUP/KEY") {
			t.Error("the curl line names a demonstration that does not run")
		}
		if err := syscall.Kill(s.pids()[1], syscall.SIGKILL); err != nil {
			t.Fatal(err)
		}
		s.awaitLogged("cluster: node2 has ended (killed by signal 9): 1 left\n")
		s.signal(signal)
		if code := s.exitCode(); code != 0 {
			t.Errorf("exit code %d after %v, want 0", code, signal)
		}
		s.wantNothingLeft()
	}
}

func TestTheClusterScriptStopsAtOnceOnASecondCtrlC(t *testing.T) {
	s := startScript(t, "2")
	s.running()
	for _, pid := range s.pids() { // so that they cannot drain
		if err := syscall.Kill(pid, syscall.SIGSTOP); err != nil {
			t.Fatal(err)
		}
	}
	s.group(syscall.SIGINT)
	// Wait until the script has seen the first signal. Two pending signals would be merged.
	s.out.await(t, "draining")
	s.group(syscall.SIGINT)
	if code := s.exitCode(); code != 1 {
		t.Errorf("exit code %d after two Ctrl-C, want 1", code)
	}
	s.wantNothingLeft()
}

func TestTheClusterScriptRefusesAPortInUse(t *testing.T) {
	needShell(t)
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	port := l.Addr().(*net.TCPAddr).Port
	for name, text := range map[string]string{"P2PCACHE_PORT": "9", "P2PCACHE_GOSSIP_PORT": "11"} {
		cmd := exec.Command("bash", "../../scripts/cluster.sh", "2")
		cmd.Env = append(os.Environ(), "P2PCACHE_PORT=9", "P2PCACHE_GOSSIP_PORT=11", fmt.Sprintf("%s=%d", name, port))
		out, err := cmd.CombinedOutput()
		want := fmt.Sprintf("cluster: port %d is in use: stop what uses it, or set %s to the first of 2 free ports\n", port, name)
		if cmd.ProcessState.ExitCode() != 1 || string(out) != want {
			t.Errorf("with %s=%s: error %v, %q; want exit code 1 and %q", name, text, err, out, want)
		}
	}
}

func TestClusterScriptNamesNodeThatFailedToStart(t *testing.T) {
	s := startScript(t, "2", "--origin", "nonsense", "--group", "a=1MiB")
	if code := s.exitCode(); code != 1 {
		t.Errorf("exit code %d, want 1", code)
	}
	if !regexp.MustCompile(`cluster: node[12] ended as it started \(exit code 2\): its last line is above\n`).MatchString(s.wholeLog()) ||
		!strings.Contains(s.wholeLog(), `--origin "nonsense": unknown origin type`) {
		t.Errorf("said %q, want which node ended and why", s.logs)
	}
	s.wantNothingLeft()
}

func TestClusterScriptRejectsInvalidArguments(t *testing.T) {
	needShell(t)
	for _, c := range []struct {
		env, arg, want string
	}{
		{"", "0", "0 is no number of nodes: want 1 to 50"},
		{"", "51", "51 is no number of nodes"},
		{"", "three", "three is no number of nodes"},
		{"", "1e1", "1e1 is no number of nodes"},
		{"P2PCACHE_PORT=http", "3", "P2PCACHE_PORT is http: want a port"},
		{"P2PCACHE_GOSSIP_PORT=65534", "3", "P2PCACHE_GOSSIP_PORT is 65534: want a port with 2 more above it"},
		{"P2PCACHE_PORT=7948", "3", "ports 7948 and 7946 are less than 3 apart"},
	} {
		cmd := exec.Command("bash", "../../scripts/cluster.sh", c.arg)
		cmd.Env = append(os.Environ(), "P2PCACHE_PORT=9999", "P2PCACHE_GOSSIP_PORT=7946")
		if c.env != "" {
			cmd.Env = append(cmd.Env, c.env)
		}
		out, err := cmd.CombinedOutput()
		if cmd.ProcessState.ExitCode() != 2 || !strings.Contains(string(out), c.want) {
			t.Errorf("%s cluster.sh %s: error %v, %q; want exit code 2 and %q", c.env, c.arg, err, out, c.want)
		}
	}
	out, err := exec.Command("bash", "../../scripts/cluster.sh", "--help").Output()
	if err != nil || !strings.HasPrefix(string(out), "usage: scripts/cluster.sh") {
		t.Errorf("--help: error %v, %q; want the usage", err, out)
	}
}
