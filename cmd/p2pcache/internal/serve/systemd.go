package serve

import (
	"io"
	"net"
	"os"
	"strconv"
	"time"

	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/sanitize"
)

// States in the protocol of sd_notify(3). A reload ends with stateReady, even if it has failed.
const (
	stateReady     = "READY=1"
	stateReloading = "RELOADING=1"
	stateStopping  = "STOPPING=1"
)

// reloadingNow returns stateReloading with the time. With Type=notify-reload, systemd ignores the
// state unless that time is after its signal: see systemd.service(5).
func reloadingNow() string {
	return stateReloading + "\nMONOTONIC_USEC=" + strconv.FormatInt(monotonicTime().Microseconds(), 10)
}

// statusReady is the status of a member whose last reload, if any, has succeeded.
const statusReady = "ready"

const (
	// notifyTimeout limits the wait for a service manager that does not read its socket.
	notifyTimeout = time.Second

	// maxStatusBytes keeps a notification below 4096 bytes. systemd discards a longer one.
	maxStatusBytes = 2000
)

// notify reports a state to systemd, with the text for "systemctl status". It does nothing unless
// the unit has asked for that, as with Type=notify or Type=notify-reload.
func (s *server) notify(state, status string) {
	socket := os.Getenv("NOTIFY_SOCKET")
	if socket == "" {
		return
	}
	// A newline in the status would begin another assignment.
	status = shorten(sanitize.Line(status), maxStatusBytes)
	if err := sendDatagram(socket, state+"\nSTATUS="+status+"\n"); err != nil {
		s.log.Warn().Err(err).Str("state", state).Msg("failed to notify systemd through NOTIFY_SOCKET")
	}
}

// sendDatagram sends text to a Unix socket. A name that begins with @ is in the abstract namespace.
func sendDatagram(socket, text string) error {
	conn, err := net.Dial("unixgram", socket)
	if err != nil {
		return err
	}
	defer conn.Close()
	if err := conn.SetWriteDeadline(time.Now().Add(notifyTimeout)); err != nil {
		return err
	}
	_, err = io.WriteString(conn, text)
	return err
}
