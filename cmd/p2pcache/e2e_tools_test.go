package main_test

import (
	"bytes"
	"io"
	"os"
	"os/exec"
	"strings"
	"testing"
	"time"
)

// tool runs a command of the built binary.
func tool(t testing.TB, args ...string) result {
	t.Helper()
	path, err := binary()
	if err != nil {
		t.Fatal(err)
	}
	var out, errOut bytes.Buffer
	cmd := exec.Command(path, args...)
	cmd.Env = append(os.Environ(), "P2PCACHE_TIMEOUT="+waitTimeout.String())
	cmd.Stdout, cmd.Stderr = &out, &errOut
	_ = cmd.Run() // the exit code is returned
	return result{cmd.ProcessState.ExitCode(), out.String(), errOut.String()}
}

// runningTool is a command that waits for more input.
type runningTool struct {
	t        testing.TB
	cmd      *exec.Cmd
	in       io.WriteCloser
	out, err output
	ended    chan struct{}
}

// startTool starts a command with an open pipe as its standard input. It ends with the test.
func startTool(t testing.TB, args ...string) *runningTool {
	t.Helper()
	path, err := binary()
	if err != nil {
		t.Fatal(err)
	}
	r := &runningTool{t: t, cmd: exec.Command(path, args...), ended: make(chan struct{})}
	r.cmd.Env = append(os.Environ(), "P2PCACHE_TIMEOUT="+waitTimeout.String())
	r.cmd.Stdout, r.cmd.Stderr = &r.out, &r.err
	if r.in, err = r.cmd.StdinPipe(); err != nil {
		t.Fatal(err)
	}
	if err := r.cmd.Start(); err != nil {
		t.Fatal(err)
	}
	go func() {
		_ = r.cmd.Wait() // the exit code is returned by result
		close(r.ended)
	}()
	t.Cleanup(func() {
		_ = r.cmd.Process.Kill() // usually it has ended already
		<-r.ended
	})
	return r
}

func (r *runningTool) write(text string) {
	r.t.Helper()
	if _, err := io.WriteString(r.in, text); err != nil {
		r.t.Fatal(err)
	}
}

func (r *runningTool) interrupt() {
	r.t.Helper()
	if err := r.cmd.Process.Signal(os.Interrupt); err != nil {
		r.t.Fatal(err)
	}
}

// result waits until the command has ended.
func (r *runningTool) result() result {
	r.t.Helper()
	select {
	case <-r.ended:
	case <-time.After(waitTimeout):
		r.t.Fatalf("%q goes on waiting", r.cmd.Args)
	}
	return result{r.cmd.ProcessState.ExitCode(), r.out.soFar(), r.err.soFar()}
}

func TestTheToolsAskAnyProcessOfACluster(t *testing.T) {
	t.Parallel()
	nodes := cluster(t, 3, "--group", "notes=1MiB,replicas=2")
	at := func(i int, args ...string) result { return tool(t, append(args, "--server", nodes[i].listen)...) }
	want(t, at(0, "put", "notes", "a/b", "text"), 0, "")
	want(t, at(1, "get", "notes", "a/b"), 0, "text")
	want(t, at(2, "get", "notes", "a/b", "--json"), 0, `{"group":"notes","key":"a/b","value":"text","ttl_seconds":0}`+"\n")
	want(t, at(2, "rm", "notes", "a/b", "absent"), 0, "")
	for i := range nodes {
		wantError(t, at(i, "get", "notes", "a/b"), 4, "not found")
		wantError(t, at(i, "get", "nowhere", "k"), 4, "unknown group")
		if r := at(i, "members"); r.code != 0 || strings.Count(r.out, "\n") != 4 || strings.Count(r.out, "(self)") != 1 {
			t.Errorf("members of node%d: exit %d, %q; want 0 and a table of three", i+1, r.code, r.out)
		}
		if got, first := at(i, "owner", "notes", "k", "-n", "3"), at(0, "owner", "notes", "k", "-n", "3"); got != first || got.code != 0 {
			t.Errorf("owners by node%d: %v, want %v", i+1, got, first)
		}
	}
	wantError(t, tool(t, "get", "notes"), 2, "expected GROUP KEY")
	if r := tool(t, "version"); r.code != 0 || !strings.HasPrefix(r.out, "p2pcache ") {
		t.Errorf("version: exit %d, %q; want 0", r.code, r.out)
	}
}
