package main_test

import (
	"fmt"
	"net"
	"os"
	"path/filepath"
	"regexp"
	"runtime"
	"strings"
	"syscall"
	"testing"
	"time"
)

// socketPath returns a path for a Unix socket. That of t.TempDir may be too long.
func socketPath(t testing.TB) string {
	t.Helper()
	return filepath.Join(scratch, fmt.Sprint(lastPort.Add(1), ".sock"))
}

// notifySocket is a mock of systemd's notification socket.
type notifySocket struct {
	t    *testing.T
	conn net.PacketConn
}

func listenForNotifications(t *testing.T, name string) notifySocket {
	t.Helper()
	conn, err := net.ListenPacket("unixgram", name)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close() })
	conn.SetDeadline(time.Now().Add(waitTimeout))
	return notifySocket{t, conn}
}

// reloadTime matches the time of a reload.
var reloadTime = regexp.MustCompile(`^(RELOADING=1\n)MONOTONIC_USEC=\d+\n`)

// want requires that the next notification has exactly a state and a status with some text.
func (s notifySocket) want(state, status string) {
	s.t.Helper()
	buf := make([]byte, 8<<10)
	n, _, err := s.conn.ReadFrom(buf)
	text := reloadTime.ReplaceAllString(string(buf[:n]), "$1")
	isValid := n < 4096 && strings.Count(text, "\n") == 2
	if err != nil || !isValid || !strings.HasPrefix(text, state+"\nSTATUS=") || !strings.Contains(text, status) {
		s.t.Fatalf("got %q, %v; want %s and a status with %q", text, err, state, status)
	}
}

func TestSystemdLearnsOfReadinessReloadsAndShutdown(t *testing.T) {
	t.Parallel()
	names := []string{socketPath(t)}
	if runtime.GOOS == "linux" {
		names = append(names, "@"+socketPath(t))
	}
	for _, name := range names {
		systemd := listenForNotifications(t, name)
		path := file(t, "conf.yaml", "groups: {a: 1MiB}")
		p := serveUnder(t, "export NOTIFY_SOCKET="+name, "--config", path)
		systemd.want("READY=1", "STATUS=ready")

		p.reloadWith(path, "\"a\\nb\": 1\n"+groupsFile(50, "colour: blue"), "configuration reload failed")
		systemd.want("RELOADING=1", "reloading")
		systemd.want("READY=1", "failed; keeping the previous configuration")

		p.reloadWith(path, "groups: {a: 2MiB}", "configuration reloaded")
		systemd.want("RELOADING=1", "reloading")
		systemd.want("READY=1", "STATUS=ready")

		p.terminate()
		systemd.want("STOPPING=1", "leaving the cluster")
	}
}

func TestAMemberServesAlthoughSystemdCannotBeNotified(t *testing.T) {
	t.Parallel()
	p := serveUnder(t, "export NOTIFY_SOCKET="+socketPath(t))
	p.awaitLogged("failed to notify systemd")
	p.terminate()
}

func TestConfigReloadFailsIfMemberRejectsIt(t *testing.T) {
	t.Parallel()
	path, socket := file(t, "conf.yaml", "groups: {a: 1MiB}"), socketPath(t)
	p := serveUnder(t, "export P2PCACHE_RELOAD_SOCKET="+socket, "--config", path)
	if info, err := os.Stat(socket); err != nil || info.Mode().Perm() != 0o600 {
		t.Errorf("the socket is %v, %v; want the mode 0600", info, err)
	}
	reload := func(text string) result {
		if err := os.WriteFile(path, []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
		return p2p("", "config", "reload", "--reload-socket", socket)
	}
	wantError(t, reload("groups: {a: {colour: blue}}"), 1, "groups.a.colour: unknown option")
	wantError(t, reload("groups: {b: 1MiB}"), 1, "every group would be removed") // config check accepts it
	if r := reload("groups: {a: 2MiB}\nweight: 2"); r.code != 0 || r.out != "reloaded: size of group a\n" || !strings.Contains(r.err, "restart: weight") {
		t.Errorf("got %+v, want success, the change, and a warning", r)
	}
	p.signal(syscall.SIGTERM)
	p.exitCode()
	wantError(t, reload(""), 1, "cannot connect to the member's --reload-socket")
	wantError(t, p2p("", "config", "reload"), 2, "missing --reload-socket")
}
