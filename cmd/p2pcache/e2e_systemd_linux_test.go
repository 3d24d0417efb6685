package main_test

import (
	"fmt"
	"syscall"
	"testing"

	"golang.org/x/sys/unix"
)

func TestAReloadTellsSystemdWhenItBegan(t *testing.T) {
	t.Parallel()
	now := func() int64 {
		var now unix.Timespec
		unix.ClockGettime(unix.CLOCK_MONOTONIC, &now)
		return now.Nano() / 1000
	}
	name := socketPath(t)
	systemd := listenForNotifications(t, name)
	p := serveUnder(t, "export NOTIFY_SOCKET="+name)
	systemd.want("READY=1", "STATUS=ready")

	asked := now()
	p.signal(syscall.SIGHUP)
	buf := make([]byte, 4096)
	n, _, _ := systemd.conn.ReadFrom(buf)
	var began int64
	if _, err := fmt.Sscanf(string(buf[:n]), "RELOADING=1\nMONOTONIC_USEC=%d\n", &began); err != nil || began < asked || began > now() {
		t.Errorf("got %q after a signal at %d", buf[:n], asked)
	}
	systemd.want("READY=1", "STATUS=ready")
}
