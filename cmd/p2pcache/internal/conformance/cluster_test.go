//go:build linux

package conformance_test

import (
	"fmt"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"
)

const (
	group       = "objects"
	clusterSize = 3
)

var httpClient = &http.Client{Timeout: waitTimeout, Transport: &http.Transport{DisableKeepAlives: true}}

// buildCommand returns the path of p2pcache.
func buildCommand(t *testing.T) string {
	if *binaryFlag != "" {
		return *binaryFlag
	}
	path := filepath.Join(t.TempDir(), "p2pcache")
	if out, err := exec.Command("go", "build", "-o", path, "../..").CombinedOutput(); err != nil {
		t.Fatalf("go build: %v\n%s", err, out)
	}
	return path
}

var readyLine = regexp.MustCompile(`(?m)^ready name=\S+ listen=(\S+) gossip=(\S+)\n`)

// startCluster returns the URLs of members that agree on their ring. Nothing expires or is evicted
// in it, and a busy machine does not make a member seem dead.
func startCluster(t *testing.T, binary string, o *origin) (members []string) {
	args := []string{
		"serve", "--listen", "127.0.0.1:0", "--gossip", "127.0.0.1:0", "--gossip-profile", "lan,suspicion-mult=40",
		"--log-level", "warn", "--origin", o.spec,
		"--group", fmt.Sprintf("%s=1GiB,chunk=%d,ttl=1h,load-timeout=1m,expose-errors=true", group, chunkBytes),
	}
	var p *process
	for i := range clusterSize {
		p = start(t, t.TempDir(), o.env, binary, append(args, "--name", fmt.Sprint("member", i))...)
		p.await(t, "get ready", func() bool { return readyLine.MatchString(p.output()) })
		ready := readyLine.FindStringSubmatch(p.output())
		members, args = append(members, "http://"+ready[1]), append(args, "--join", ready[2])
	}
	p.await(t, "agree with the others", func() bool {
		ring := metric(members[0], "p2pcache_ring_hash")
		return !slices.ContainsFunc(members, func(m string) bool {
			return metric(m, "p2pcache_members") != fmt.Sprint(clusterSize) || metric(m, "p2pcache_ring_hash") != ring
		})
	})
	return members
}

// metric returns the value of a metric, or "".
func metric(member, name string) string {
	reply, err := httpClient.Get(member + "/metrics")
	if err != nil {
		return ""
	}
	defer reply.Body.Close()
	text, _ := io.ReadAll(reply.Body)
	_, rest, _ := strings.Cut(string(text), "\n"+name+" ")
	value, _, _ := strings.Cut(rest, "\n")
	return value
}

// A process is a member or a server.
type process struct {
	name   string
	log    string        // the path of its output
	exited chan struct{} // closed after it has ended
}

// start runs a program in dir until the test ends. It gets no variables of the user.
func start(t *testing.T, dir string, env []string, program string, args ...string) *process {
	p := &process{name: filepath.Base(program), log: filepath.Join(dir, "output"), exited: make(chan struct{})}
	log, err := os.OpenFile(p.log, os.O_WRONLY|os.O_CREATE|os.O_APPEND, 0o600) // Apache opens it too
	if err != nil {
		t.Fatal(err)
	}
	defer log.Close()
	cmd := exec.CommandContext(t.Context(), program, args...)
	cmd.Dir, cmd.Env, cmd.Stdout, cmd.Stderr = dir, append([]string{"HOME=" + dir}, env...), log, log
	cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL} // a test that times out runs no Cleanup
	if err := cmd.Start(); err != nil {
		t.Fatal(err)
	}
	go func() {
		defer close(p.exited)
		if err := cmd.Wait(); t.Context().Err() == nil {
			t.Errorf("%s has ended by itself: %v", p.name, err)
		}
	}()
	t.Cleanup(func() {
		if <-p.exited; t.Failed() {
			t.Logf("output of %s:\n%s", p.name, p.output())
		}
	})
	return p
}

func (p *process) output() string {
	text, _ := os.ReadFile(p.log)
	return string(text)
}

// await waits until a condition holds, which needs the process.
func (p *process) await(t *testing.T, what string, holds func() bool) {
	t.Helper()
	deadline := time.After(waitTimeout)
	for !holds() {
		select {
		case <-time.After(20 * time.Millisecond):
		case <-p.exited:
			t.FailNow()
		case <-deadline:
			t.Fatalf("%s does not %s within %v", p.name, what, waitTimeout)
		}
	}
}

// freeAddress returns an address for a server that cannot choose its port. The loopback IP is this
// run's own, so that no other test takes the address before the server does.
func freeAddress(t *testing.T) string {
	pid := os.Getpid()
	listener, err := net.Listen("tcp", fmt.Sprintf("127.%d.%d.%d:0", 64+pid>>16&63, pid>>8&255, pid&255))
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	return listener.Addr().String()
}
