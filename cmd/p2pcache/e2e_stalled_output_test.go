package main_test

import (
	"errors"
	"net/http"
	"os"
	"os/exec"
	"syscall"
	"testing"
)

// fullPipe returns the writing end of a pipe that is full, and that nobody reads.
func fullPipe(t *testing.T) *os.File {
	t.Helper()
	r, w, err := os.Pipe()
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { r.Close(); w.Close() })
	raw, err := w.SyscallConn()
	if err != nil {
		t.Fatal(err)
	}
	var full error
	err = raw.Control(func(fd uintptr) { // the descriptor does not block until a process gets it
		for full == nil {
			_, full = syscall.Write(int(fd), []byte{'.'})
		}
	})
	if err != nil || !errors.Is(full, syscall.EAGAIN) {
		t.Fatal(err, full)
	}
	return w
}

// launchUnread starts a node whose standard output and standard error are stalled.
func launchUnread(t *testing.T, args ...string) *process {
	t.Helper()
	path, err := binary()
	if err != nil {
		t.Fatal(err)
	}
	p := &process{t: t, cmd: exec.Command(path, serveArgs(args)...), logs: &output{}, exited: make(chan struct{})}
	p.cmd.Stdout, p.cmd.Stderr = fullPipe(t), fullPipe(t)
	if err := p.cmd.Start(); err != nil {
		t.Fatal(err)
	}
	go func() {
		_ = p.cmd.Wait() // the result is read from cmd
		close(p.exited)
	}()
	t.Cleanup(p.end)
	return p
}

func TestStalledOutputBlocksNeitherServingNorExit(t *testing.T) {
	t.Parallel()
	addrs := freePorts(t, 2)
	p := launchUnread(t, "--listen", addrs[0], "--gossip", addrs[1])
	p.listen = addrs[0]
	eventually(t, waitTimeout, "it is ready", func() bool {
		r, _ := p.do(http.MethodGet, "/readyz", "")
		return r.code == http.StatusOK
	})
	p.want(value("scores", "Tom"), reply{http.StatusOK, "630"}) // the loader logs
	p.signal(syscall.SIGTERM)
	if code := p.exitCode(); code != 0 {
		t.Errorf("exit code %d, want 0", code)
	}
}

func TestFailedNodeExitsDespiteStalledOutput(t *testing.T) {
	t.Parallel()
	if code := launchUnread(t, "--listen", "no address").exitCode(); code != 2 {
		t.Errorf("exit code %d, want 2", code)
	}
}

func TestDroppedLogLinesAreAMetric(t *testing.T) {
	t.Parallel()
	const dropped = "p2pcache_log_lines_dropped_total"
	p := serve(t)
	if got := p.metric(dropped); got != "0" {
		t.Fatalf("%s is %q at the start, want 0", dropped, got)
	}
	p.logs.close()
	eventually(t, waitTimeout, "a line is dropped", func() bool {
		p.signal(syscall.SIGHUP) // each reload is logged
		got := p.metric(dropped)
		return got != "" && got != "0"
	})
}
