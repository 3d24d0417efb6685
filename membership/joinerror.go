package membership

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/netip"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/p2pcache/p2pcache/membership/internal/filter"
	"github.com/p2pcache/p2pcache/membership/internal/gossipnet"
)

// ErrSpeaksHTTP is wrapped in the error from [Cluster.Join] if a seed's address belongs to an HTTP
// server instead of a gossip port.
var ErrSpeaksHTTP = gossipnet.ErrSpeaksHTTP

var (
	// errHungUp says that a server has closed a stream without an answer, as members do if they
	// refuse it.
	errHungUp = errors.New("connection closed without a response")

	// errRefused says that a host is up, and nothing listens at the port.
	errRefused = errors.New("connection refused")

	// These are the findings of explainHangUp.
	errOtherSecret = errors.New("the cluster secrets probably differ")
	errOtherLabel  = errors.New("the cluster names probably differ")
)

func isRejection(err error) bool {
	return errors.Is(err, errOtherSecret) || errors.Is(err, errOtherLabel)
}

// isPermanent reports whether a retry does not help until a setting is changed.
func isPermanent(err error) bool { return isRejection(err) || errors.Is(err, ErrSpeaksHTTP) }

// moreTelling returns the one of two errors of seeds to report. first may be nil. The result is
// errRefused only if both are.
func moreTelling(first, second error) error {
	switch {
	case first == nil, isRejection(second) && !isRejection(first), isPermanent(second) && !isPermanent(first):
		return second
	case errors.Is(first, errRefused) && !errors.Is(second, errRefused):
		return second
	}
	return first
}

// attemptsError says that several addresses were tried in vain.
type attemptsError struct {
	count   int
	example error
}

func (e attemptsError) Error() string {
	return fmt.Sprintf("all %d addresses failed, for example: %v", e.count, e.example)
}

func (e attemptsError) Unwrap() error { return e.example }

// with returns e with the addresses of err added.
func (e attemptsError) with(err error) attemptsError {
	more, ok := errors.AsType[attemptsError](err)
	if !ok {
		more = attemptsError{1, err}
	}
	return attemptsError{e.count + more.count, moreTelling(e.example, more.example)}
}

// explainJoinError returns an error that wraps ErrSpeaksHTTP, gossipnet.ErrOtherCluster,
// errHungUp or errRefused if that is the cause of err, and otherwise the printable text of err. It
// has to compare texts, because memberlist does not wrap errors.
func explainJoinError(ctx context.Context, network Network, addr netip.AddrPort, err error) error {
	if err == nil {
		return nil
	}
	if list, ok := err.(interface{ WrappedErrors() []error }); ok && len(list.WrappedErrors()) > 0 {
		err = list.WrappedErrors()[0] // memberlist joins the errors of all addresses
	}
	text := strings.TrimPrefix(printable(err.Error(), maxLoggedError), "failed to join "+addr.String()+": ")
	hungUp := slices.ContainsFunc([]string{io.EOF.Error(), "connection reset", "broken pipe"}, func(sign string) bool {
		return strings.Contains(text, sign)
	})
	switch {
	case strings.Contains(text, ErrSpeaksHTTP.Error()), hungUp && speaksHTTP(ctx, network, addr):
		return fmt.Errorf("%s: %w", addr, ErrSpeaksHTTP)
	case strings.Contains(text, gossipnet.ErrOtherCluster.Error()):
		return fmt.Errorf("%s: %w", addr, gossipnet.ErrOtherCluster)
	case hungUp:
		return fmt.Errorf("%s: %w", addr, errHungUp)
	case strings.Contains(text, errRefused.Error()), strings.Contains(text, "actively refused"): // the latter on Windows
		return fmt.Errorf("%s: %w", addr, errRefused)
	case strings.Contains(text, addr.String()):
		return errors.New(text)
	}
	return fmt.Errorf("%s: %s", addr, text)
}

// httpProbeTimeout limits speaksHTTP.
const httpProbeTimeout = time.Second

// speaksHTTP sends an HTTP request to addr. It is for a port that hangs up on gossip. An HTTPS
// server does that, and answers even plain HTTP; a member that refuses this one does it too.
func speaksHTTP(ctx context.Context, network Network, addr netip.AddrPort) bool {
	ctx, cancel := context.WithTimeout(ctx, httpProbeTimeout)
	defer cancel()
	conn, err := network.Dial(ctx, addr)
	if err != nil {
		return false
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	if _, err := io.WriteString(conn, filter.HTTPProbe); err != nil {
		return false
	}
	var first [1]byte
	_, err = io.ReadFull(conn, first[:])
	return err == nil && filter.IsHTTP(first[0])
}

// httpLineEnd is added to the state that a joining member sends. An HTTP server answers garbage
// only after the end of a line, and its answer shows that it is one. Members ignore it, because it
// is an unknown field of a News message.
const httpLineEnd = "\x7a\x04\r\n\r\n" // field 15 with four bytes

// Limits of each wait in explainHangUp. Two of the longest fit into a gossipnet.StreamTimeout.
const (
	minHangUpWait = 150 * time.Millisecond
	maxHangUpWait = 2 * time.Second
)

// explainHangUp finds out why a seed has closed a stream, which has taken some time to do so. It
// returns nil if it cannot tell.
//
// Members of all releases refuse a stream without a word, as soon as they find a fault in it. So it
// sends nothing at first, and then only the label. A proxy without a backend hangs up before the
// label, and a member of another cluster after it. A member that still waits has the same label, so
// it has refused what follows, which depends on the key.
func (c *Cluster) explainHangUp(ctx context.Context, addr netip.AddrPort, took time.Duration) error {
	wait := min(max(2*took, minHangUpWait), maxHangUpWait)
	conn, err := c.cfg.Network.Dial(ctx, addr)
	if err != nil {
		return nil //nolint:nilerr // the seed has stopped
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	if !staysOpen(conn, wait) {
		return nil
	}
	_, _ = conn.Write(filter.LabelHead(c.cfg.Label)) // the read fails too
	cause := errOtherLabel
	if staysOpen(conn, wait) {
		cause = errOtherSecret
	}
	if ctx.Err() != nil {
		return nil //nolint:nilerr // this member has closed the connection
	}
	return fmt.Errorf("seed %s rejected this member: %w", addr, cause)
}

// staysOpen reports whether the other side neither writes to conn nor closes it for some time.
func staysOpen(conn net.Conn, d time.Duration) bool {
	_ = conn.SetReadDeadline(time.Now().Add(d)) // fails only if conn is closed
	_, err := conn.Read(make([]byte, 1))
	return errors.Is(err, os.ErrDeadlineExceeded)
}
