package endpoint

import (
	"context"
	"errors"
	"io"
	"net"
	"net/netip"
	"syscall"
	"time"

	"github.com/p2pcache/p2pcache/transport/internal/wire"
)

// The pause before a lifeline is dialed again doubles with each failure. It starts short, because
// the kernel may close the port of a dying process a moment after its connections.
const (
	minLifelinePause = 2 * time.Millisecond
	maxLifelinePause = time.Second
)

// errReplaced means that another process has the member's address.
var errReplaced = errors.New("another process answers at the member's address")

// AwaitExit implements transport.Client.AwaitExit.
//
// A connection with requests would not do. The kernel of a dying process resets a connection that
// has unread data, and so does a firewall that rejects packets. An idle one gets a FIN, which a
// firewall does not send. A proxy does, but then accepts the next connection.
func (e *Endpoint) AwaitExit(ctx context.Context) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	defer context.AfterFunc(e.Ctx, func() { cancel(ErrClosed) })()
	process := e.Process
	sawFIN := false // on the latest lifeline
	for pause := minLifelinePause; ; pause = min(2*pause, maxLifelinePause) {
		if e.Ctx.Err() != nil {
			return ErrClosed
		}
		u, err := e.openLifeline(ctx, process)
		switch {
		case err == nil:
			if process == 0 {
				process = u.process
			}
			sawFIN = awaitFIN(ctx, u.Conn)
			pause = minLifelinePause
		case errors.Is(err, errReplaced):
			return nil
		case errors.Is(err, syscall.ECONNREFUSED) && (sawFIN || e.isLoopback()):
			return nil
		}
		select {
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-time.After(pause):
		}
	}
}

// openLifeline returns a lifeline to a process, or to any if that is 0. It waits until the server
// has accepted the lifeline, because a rejection also ends with a FIN.
func (e *Endpoint) openLifeline(ctx context.Context, process uint64) (*Upgraded, error) {
	u, err := e.findAndUpgrade(ctx, purpose{lifeline: true})
	if err != nil {
		return nil, err
	}
	if process != 0 && u.process != 0 && u.process != process {
		u.Conn.Close()
		return nil, errReplaced
	}
	if err := e.encrypt(ctx, u); err != nil {
		return nil, err
	}
	if _, err := e.permit(u); err != nil {
		return nil, err
	}
	return u, within(ctx, u.Conn, e.Liveness.handshakeTimeout(), func() error {
		if len(u.FirstFrame) > 0 {
			if _, err := u.Conn.Write(u.FirstFrame); err != nil {
				return err
			}
		}
		if len(u.Early) > 0 {
			return nil
		}
		_, err := io.ReadFull(u.Conn, make([]byte, len(wire.LifelineAccepted)))
		return err
	})
}

// awaitFIN waits until conn or ctx ends, and closes conn. It reports whether the other side has
// closed it in order.
func awaitFIN(ctx context.Context, conn net.Conn) bool {
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	_, err := conn.Read(make([]byte, 1))
	return errors.Is(err, io.EOF)
}

// isLoopback reports whether the member is on this machine, with no firewall in between. The name
// localhost does not count: a dial reports the refusal of one of its addresses, even if the member
// listens on the other.
func (e *Endpoint) isLoopback() bool {
	ip, err := netip.ParseAddr(e.Base.Hostname())
	return err == nil && ip.IsLoopback()
}
