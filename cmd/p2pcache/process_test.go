package main_test

import (
	"bufio"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/internal/testenv"
)

const (
	// waitTimeout limits every wait. It is long enough for a busy machine, so a longer wait means a
	// fault.
	waitTimeout = 2 * time.Minute
	// slowSuspicion makes members wait longer before they declare another one dead. Otherwise a
	// busy machine could cause that.
	slowSuspicion = "--gossip-profile=lan,suspicion-mult=40"
	// pollInterval is how often a condition is checked.
	pollInterval = 20 * time.Millisecond
)

// binary is the path of the command, which is built once for all tests. TestMain removes it.
var binary = sync.OnceValues(build)

func build() (string, error) {
	path := filepath.Join(scratch, "p2pcache")
	args := []string{"build", "-o", path}
	if testenv.Race {
		args = append(args, "-race")
	}
	out, err := exec.Command("go", append(args, ".")...).CombinedOutput()
	if err != nil {
		return "", fmt.Errorf("go build: %w\n%s", err, out)
	}
	return path, nil
}

// scratch is a directory for this run of the tests. TestMain creates it.
var scratch string

func TestMain(m *testing.M) {
	dir, err := os.MkdirTemp("", "p2pcache-test-")
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
	scratch = dir
	code := m.Run()
	os.RemoveAll(dir)
	os.Exit(code)
}

// process is a running "p2pcache serve".
type process struct {
	t                    testing.TB
	cmd                  *exec.Cmd
	name, listen, gossip string // from its ready line
	logs                 *output
	exited               chan struct{} // closed after it has ended
}

// launch starts "p2pcache serve" with args and free ports. The process ends with the test.
func launch(t testing.TB, args ...string) (p *process, ready *bufio.Reader) {
	t.Helper()
	path, err := binary()
	if err != nil {
		t.Fatal(err)
	}
	return launchBinary(t, path, args...)
}

// launchUnder is like launchBinary, but first runs a line of sh, for example to set a limit.
func launchUnder(t testing.TB, path, line string, args ...string) (p *process, ready *bufio.Reader) {
	t.Helper()
	sh := testenv.Program(t, "sh", "dash")
	return run(t, exec.Command(sh, append([]string{"-c", line + "\nexec \"$0\" \"$@\"", path}, serveArgs(args)...)...))
}

// launchBinary is like launch, for another build of the command.
func launchBinary(t testing.TB, path string, args ...string) (p *process, ready *bufio.Reader) {
	t.Helper()
	return run(t, exec.Command(path, serveArgs(args)...))
}

func serveArgs(more []string) []string {
	return append([]string{"serve", "--listen", "127.0.0.1:0", "--gossip", "127.0.0.1:0"}, more...)
}

func run(t testing.TB, cmd *exec.Cmd) (p *process, ready *bufio.Reader) {
	t.Helper()
	p = &process{t: t, cmd: cmd, logs: &output{}, exited: make(chan struct{})}
	p.cmd.Stderr = p.logs
	out, in := io.Pipe()
	p.cmd.Stdout = in
	if err := p.cmd.Start(); err != nil {
		t.Fatal(err)
	}
	go func() {
		_ = p.cmd.Wait() // the result is read from cmd
		in.Close()
		close(p.exited)
	}()
	t.Cleanup(p.end)
	return p, bufio.NewReader(out)
}

// end kills the process if it still runs. It fails the test if there was a data race or a panic.
func (p *process) end() {
	_ = p.cmd.Process.Kill() // usually it has ended already
	<-p.exited
	logs := p.wholeLog()
	if strings.Contains(logs, "DATA RACE") || strings.Contains(logs, "panic:") || strings.Contains(logs, "goroutine 1 [") {
		p.t.Errorf("%s broke:\n%s", p.name, logs)
	} else if p.t.Failed() {
		p.t.Logf("logs of %s:\n%s", p.name, logs)
	}
}

// serve starts a node and waits until it is ready.
func serve(t testing.TB, args ...string) *process {
	t.Helper()
	p, out := launch(t, args...)
	p.awaitReady(out)
	return p
}

// serveUnder is like serve, but first runs a line of sh.
func serveUnder(t testing.TB, line string, args ...string) *process {
	t.Helper()
	path, err := binary()
	if err != nil {
		t.Fatal(err)
	}
	p, out := launchUnder(t, path, line, args...)
	p.awaitReady(out)
	return p
}

// serveMeasured is like serveUnder, for a process whose memory is measured.
func serveMeasured(t testing.TB, line string, args ...string) *process {
	t.Helper()
	testenv.SkipUnderRace(t, "it would take several times the memory")
	return serveUnder(t, line, args...)
}

// awaitReady waits until the process reports that it is ready.
func (p *process) awaitReady(out *bufio.Reader) {
	p.t.Helper()
	line := make(chan string, 1)
	go func() { // ends with the process
		text, _ := out.ReadString('\n')
		line <- text
		_, _ = io.Copy(io.Discard, out)
	}()
	select {
	case text := <-line:
		if _, err := fmt.Sscanf(text, "ready name=%s listen=%s gossip=%s\n", &p.name, &p.listen, &p.gossip); err != nil {
			p.t.Fatalf("said %q, want that it is ready: %v\n%s", text, err, p.logs)
		}
	case <-time.After(waitTimeout):
		p.t.Fatalf("is not ready after %v:\n%s", waitTimeout, p.logs)
	}
}

// signal sends s to the process.
func (p *process) signal(s os.Signal) {
	p.t.Helper()
	if err := p.cmd.Process.Signal(s); err != nil {
		p.t.Fatal(err)
	}
}

// address returns the address in a line of the log.
func (p *process) address(line string) string {
	p.t.Helper()
	find := regexp.MustCompile(line + `.* addr=(\S+)`)
	eventually(p.t, waitTimeout, line, func() bool { return find.MatchString(p.logs.soFar()) })
	return find.FindStringSubmatch(p.logs.soFar())[1]
}

// reload makes the process read its files again, and waits for the given line in its log.
func (p *process) reload(line string) {
	p.t.Helper()
	said := func() int { return strings.Count(p.logs.soFar(), line) }
	before := said()
	p.signal(syscall.SIGHUP)
	eventually(p.t, waitTimeout, line, func() bool { return said() > before })
}

// exitCode waits until the process ends.
func (p *process) exitCode() int {
	p.t.Helper()
	select {
	case <-p.exited:
		return p.cmd.ProcessState.ExitCode()
	case <-time.After(waitTimeout):
		p.t.Fatalf("%s has not ended after %v:\n%s", p.name, waitTimeout, p.logs)
		return 0
	}
}

// terminate stops a process by SIGTERM, which must end it with the exit code 0.
func (p *process) terminate() {
	p.t.Helper()
	p.signal(syscall.SIGTERM)
	if code := p.exitCode(); code != 0 {
		p.t.Fatalf("exit code %d, want 0:\n%s", code, p.logs)
	}
}

// reply is the answer of a node.
type reply struct {
	code int
	body string
}

// httpClient sends requests to nodes. It does not keep connections, so that killed processes leave
// none behind.
var httpClient = &http.Client{Timeout: waitTimeout, Transport: &http.Transport{DisableKeepAlives: true}}

// do sends a request with exactly this path.
func (p *process) do(method, path, body string) (reply, error) {
	req, err := http.NewRequest(method, "http://"+p.listen+path, strings.NewReader(body))
	if err != nil {
		return reply{}, err
	}
	got, err := httpClient.Do(req)
	if err != nil {
		return reply{}, err
	}
	defer got.Body.Close()
	text, err := io.ReadAll(got.Body)
	return reply{got.StatusCode, string(text)}, err
}

// ask sends a request that must get a reply.
func (p *process) ask(method, path, body string) reply {
	p.t.Helper()
	r, err := p.do(method, path, body)
	if err != nil {
		p.t.Fatalf("%s of %s: %v\n%s", path, p.name, err, p.logs)
	}
	return r
}

// want requires this reply to a GET.
func (p *process) want(path string, want reply) {
	p.t.Helper()
	if got := p.ask(http.MethodGet, path, ""); got != want {
		p.t.Errorf("%s of %s: %d %.200q, want %d %.200q", path, p.name, got.code, got.body, want.code, want.body)
	}
}

// value returns the path of a key.
func value(group, key string) string {
	return "/_gocache/" + url.PathEscape(group) + "/" + url.PathEscape(key)
}

// metric returns the value of a metric as text.
func (p *process) metric(name string) string {
	r, err := p.do(http.MethodGet, "/metrics", "")
	if err != nil {
		return ""
	}
	for line := range strings.Lines(r.body) {
		if text, ok := strings.CutPrefix(line, name+" "); ok {
			return strings.TrimSpace(text)
		}
	}
	return ""
}

// eventually waits until a condition holds.
func eventually(t testing.TB, within time.Duration, what string, holds func() bool) {
	t.Helper()
	tick := time.NewTicker(pollInterval)
	defer tick.Stop()
	for deadline := time.Now().Add(within); !holds(); <-tick.C {
		if time.Now().After(deadline) {
			t.Fatalf("after %v, not yet: %s", within, what)
		}
	}
}

// maxTimerDelay is the delay of timers above which the machine is so busy that members may miss
// each other's answers.
const maxTimerDelay = 300 * time.Millisecond

// watchTimerDelay measures how late the timers of this process are. Timers of other processes are
// as late. It returns a func that reports the longest delay so far.
func watchTimerDelay(t testing.TB) (most func() time.Duration) {
	var longest atomic.Int64
	ctx, done := t.Context(), make(chan struct{})
	go func() {
		defer close(done)
		tick := time.NewTicker(pollInterval)
		defer tick.Stop()
		for last := time.Now(); ctx.Err() == nil; {
			<-tick.C
			now := time.Now()
			longest.Store(max(longest.Load(), int64(now.Sub(last)-pollInterval)))
			last = now
		}
	}()
	t.Cleanup(func() { <-done })
	return func() time.Duration { return time.Duration(longest.Load()) }
}

// awaitAgreement waits until all nodes know each other and have the same ring. It returns the hash
// of the ring.
func awaitAgreement(t testing.TB, within time.Duration, nodes ...*process) string {
	t.Helper()
	var hash string
	eventually(t, within, fmt.Sprintf("%d nodes agree", len(nodes)), func() bool {
		hash = nodes[0].metric("p2pcache_ring_hash")
		for _, p := range nodes {
			if p.metric("p2pcache_members") != fmt.Sprint(len(nodes)) || p.metric("p2pcache_ring_hash") != hash {
				return false
			}
		}
		return hash != ""
	})
	return hash
}

// cluster starts n nodes that join through the first, and waits until they agree. They wait long
// before they declare a member dead.
func cluster(t testing.TB, n int, args ...string) []*process {
	t.Helper()
	args = append([]string{slowSuspicion}, args...)
	nodes := []*process{serve(t, append(args, "--name", "node1")...)}
	for i := 2; i <= n; i++ {
		nodes = append(nodes, serve(t, append(args, "--name", fmt.Sprint("node", i), "--join", nodes[0].gossip)...))
	}
	awaitAgreement(t, waitTimeout, nodes...)
	return nodes
}
