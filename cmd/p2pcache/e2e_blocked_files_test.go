package main_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"syscall"
	"testing"
)

// namedPipe creates a FIFO at path, in place of any file.
func namedPipe(t *testing.T, path string) string {
	t.Helper()
	os.Remove(path)
	if err := syscall.Mkfifo(path, 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

// stallReader waits until a process has opened a FIFO, and then keeps it waiting for data.
func stallReader(t *testing.T, path string) {
	t.Helper()
	eventually(t, waitTimeout, "the process reads "+path, func() bool {
		pipe, err := os.OpenFile(path, os.O_WRONLY|syscall.O_NONBLOCK, 0)
		if err == nil {
			t.Cleanup(func() { pipe.Close() })
		}
		return err == nil
	})
}

func TestServeEndsOnASignalWhileItReadsANamedPipe(t *testing.T) {
	t.Parallel()
	for flag, sig := range map[string]os.Signal{"--config": syscall.SIGTERM, "--secret-file": os.Interrupt, "--client-token-file": syscall.SIGTERM} {
		path := namedPipe(t, filepath.Join(t.TempDir(), "pipe"))
		p, _ := launch(t, flag, path)
		stallReader(t, path)
		p.signal(sig)
		if code := p.exitCode(); code != 0 {
			t.Errorf("%s: exit code %d after %v, want 0", flag, code, sig)
		}
	}
}

func TestServeLeavesOnASignalWhileAReloadReadsANamedPipe(t *testing.T) {
	t.Parallel()
	for flag, text := range map[string]string{"--config": "groups: {a: 1MiB}", "--secret-file": longSecret} {
		path := file(t, "file", text)
		p := serve(t, flag, path)
		namedPipe(t, path)
		p.signal(syscall.SIGHUP)
		stallReader(t, path)
		p.terminate()
		p.awaitLogged("left the cluster")
	}
}

func TestConfigCheckEndsOnASignalWhileItReadsANamedPipe(t *testing.T) {
	t.Parallel()
	command, err := binary()
	if err != nil {
		t.Fatal(err)
	}
	path := namedPipe(t, filepath.Join(t.TempDir(), "pipe"))
	p, _ := run(t, exec.Command(command, "config", "check", path))
	stallReader(t, path)
	p.signal(syscall.SIGTERM)
	if p.exitCode() == 0 {
		t.Error("exit code 0, although nothing was checked")
	}
}
