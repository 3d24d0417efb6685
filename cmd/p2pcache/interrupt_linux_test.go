package main_test

import (
	"net/http"
	"net/http/httptest"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"
)

// silentServer never answers a request for a key. It reports the first one.
func silentServer(t *testing.T) (url string, asked <-chan struct{}) {
	t.Helper()
	requests := make(chan struct{}, 1)
	s := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if !strings.HasPrefix(r.URL.Path, "/_gocache/notes/") {
			http.NotFound(w, r)
			return
		}
		select {
		case requests <- struct{}{}:
		default:
		}
		<-t.Context().Done()
	}))
	t.Cleanup(s.Close)
	return s.URL, requests
}

func awaitRequest(t *testing.T, asked <-chan struct{}) {
	t.Helper()
	select {
	case <-asked:
	case <-time.After(waitTimeout):
		t.Fatal("the command has sent no request")
	}
}

// endlessList returns the path of a named pipe that has one key, and stays open.
func endlessList(t *testing.T) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "keys")
	if err := syscall.Mkfifo(path, 0o600); err != nil {
		t.Fatal(err)
	}
	pipe, err := os.OpenFile(path, os.O_RDWR, 0)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { pipe.Close() })
	if _, err := pipe.WriteString("first\n"); err != nil {
		t.Fatal(err)
	}
	return path
}

// brimfulPipe returns a pipe in which any write blocks.
func brimfulPipe(t *testing.T) *os.File {
	t.Helper()
	var ends [2]int
	if err := syscall.Pipe2(ends[:], syscall.O_NONBLOCK|syscall.O_CLOEXEC); err != nil {
		t.Fatal(err)
	}
	page := make([]byte, os.Getpagesize())
	for {
		if _, err := syscall.Write(ends[1], page); err != nil {
			break
		}
	}
	if err := syscall.SetNonblock(ends[1], false); err != nil {
		t.Fatal(err)
	}
	pipe := os.NewFile(uintptr(ends[1]), "pipe")
	t.Cleanup(func() {
		pipe.Close()
		syscall.Close(ends[0])
	})
	return pipe
}

// The command reads a named pipe and waits for an unresponsive server.
func TestInterruptEndsCommandBlockedOnPipeAndServer(t *testing.T) {
	t.Parallel()
	for command, text := range map[string]string{
		"warm notes":      "interrupted after line 0; to resume",
		"rm notes --file": `rm notes "first": interrupted before the member responded`,
	} {
		t.Run(command, func(t *testing.T) {
			t.Parallel()
			server, asked := silentServer(t)
			running := startTool(t, append(strings.Fields(command), endlessList(t), "--server", server)...)
			awaitRequest(t, asked)
			running.interrupt()
			if r := running.result(); r.code != 1 || !strings.Contains(r.err, text) {
				t.Errorf("exit %d, %q; want 1 and %q", r.code, r.err, text)
			}
		})
	}
}

func TestInterruptEndsACommandWhoseOutputIsFull(t *testing.T) {
	t.Parallel()
	path, err := binary()
	if err != nil {
		t.Fatal(err)
	}
	for _, full := range []string{"stdout", "stdout and stderr"} {
		t.Run(full, func(t *testing.T) {
			t.Parallel()
			server, asked := silentServer(t)
			state := filepath.Join(t.TempDir(), "state")
			var said strings.Builder
			cmd := exec.Command(path, "warm", "notes", file(t, "keys", "\nk\n"), "--server", server, "--resume", state, "--timeout", "1h")
			cmd.Stdout, cmd.Stderr = brimfulPipe(t), &said
			if full != "stdout" {
				cmd.Stderr = cmd.Stdout
			}
			if err := cmd.Start(); err != nil {
				t.Fatal(err)
			}
			defer cmd.Process.Kill()
			defer time.AfterFunc(waitTimeout, func() { cmd.Process.Kill() }).Stop()
			awaitRequest(t, asked)
			cmd.Process.Signal(syscall.SIGTERM)
			cmd.Wait()
			saved, _ := os.ReadFile(state)
			if code := cmd.ProcessState.ExitCode(); code != 1 || string(saved) != "1\n" {
				t.Errorf("exit %d, checkpoint %q; want 1 and line 1", code, saved)
			}
			if full == "stdout" && !strings.Contains(said.String(), "to resume, run the same command again") {
				t.Errorf("said %q, want how to resume", &said)
			}
		})
	}
}

func TestWarmRejectsACheckpointThatMayNeverEnd(t *testing.T) {
	startNode(t)
	wantError(t, p2p("", "warm", "notes", "-", "--resume", endlessList(t)), 2, "must be a regular file")
	long := file(t, "state", "1"+strings.Repeat(" ", 1<<20))
	wantError(t, p2p("", "warm", "notes", "-", "--resume", long), 2, "invalid checkpoint")
}
