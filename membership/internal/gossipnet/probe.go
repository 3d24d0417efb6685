package gossipnet

import (
	"context"
	"errors"
	"net"
	"net/netip"
	"os"
	"time"

	"github.com/p2pcache/p2pcache/membership/internal/lag"
)

// If a member does not answer a probe over UDP in time, memberlist probes it over TCP as well. It
// suspects the member only when that has failed too, and starts no other probe before. So a longer
// wait for that answer keeps a slow cluster from suspecting its members, and makes it probe less.
// That matters because each suspicion is gossiped to all members, and so is its refutation.
//
// A process that has ended refuses the connection at once, so it is noticed despite any lag.

// isProbe reports whether memberlist opens a stream for a probe. Other streams get StreamTimeout,
// and a probe gets the rest of its interval.
func isProbe(timeout time.Duration) bool { return timeout != StreamTimeout }

// dialProbe opens the connection for a probe. If this process was paused, timeout may be negative.
func (t *Transport) dialProbe(to netip.AddrPort, timeout time.Duration) (net.Conn, error) {
	began := time.Now()
	t.cfg.Lag.Woke(began.Add(timeout))
	ctx, cancel := context.WithTimeout(t.ctx, t.cfg.Lag.Stretch(min(timeout, dialTimeout)))
	defer cancel()
	conn, err := t.sockets.Dial(ctx, to)
	if err != nil {
		return nil, err
	}
	return &probeConn{Conn: conn, lag: t.cfg.Lag, began: began}, nil
}

// probeConn is the connection of a probe. The lag extends its deadline, and its answer is measured.
// Only Close may be called concurrently with other methods.
type probeConn struct {
	net.Conn
	lag      *lag.Meter
	began    time.Time
	deadline time.Time // as memberlist has set it
	answered bool
}

// SetDeadline sets the deadline for the answer. The probe itself is too small to block.
func (c *probeConn) SetDeadline(t time.Time) error {
	c.deadline = t
	return c.SetWriteDeadline(time.Now().Add(c.lag.Stretch(StreamTimeout)))
}

// Read implements net.Conn.
func (c *probeConn) Read(b []byte) (int, error) {
	for wait := c.lag.Until(c.deadline); wait > 0; wait = c.lag.Until(c.deadline) {
		due := time.Now().Add(wait)
		if err := c.SetReadDeadline(due); err != nil {
			return 0, err
		}
		n, err := c.Conn.Read(b)
		if n > 0 && !c.answered {
			c.answered = true
			c.lag.Answered(time.Since(c.began))
		}
		if n > 0 || !errors.Is(err, os.ErrDeadlineExceeded) {
			return n, err
		}
		c.lag.Woke(due)
	}
	return 0, os.ErrDeadlineExceeded
}
