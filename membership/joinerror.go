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

	"github.com/p2pcache/p2pcache/internal/seedfault"
	"github.com/p2pcache/p2pcache/membership/internal/filter"
	"github.com/p2pcache/p2pcache/membership/internal/gossipnet"
)

// ErrSpeaksHTTP is wrapped in the error from [Cluster.Join] if a seed's address belongs to an HTTP
// server instead of a gossip port. That may pass: a proxy may answer while the seed is down.
var ErrSpeaksHTTP = gossipnet.ErrSpeaksHTTP

var (
	// errHungUp says that a server has closed a stream without an answer, as members do if they
	// refuse it.
	errHungUp = errors.New("connection closed without a response")

	errRefused = seedfault.ErrRefused

	// These are the findings of explainHangUp.
	errOtherSecret = errors.New("the cluster secrets probably differ")
	errOtherLabel  = errors.New("the cluster names probably differ")
)

func isRejection(err error) bool {
	return errors.Is(err, errOtherSecret) || errors.Is(err, errOtherLabel)
}

// isAnswer reports whether err says more than that a seed is silent or down.
func isAnswer(err error) bool { return isRejection(err) || errors.Is(err, ErrSpeaksHTTP) }

// moreTelling returns the one of two errors of seeds to report. first may be nil. The result is
// errRefused only if both are.
func moreTelling(first, second error) error {
	if rankOf(second) > rankOf(first) {
		return second
	}
	return first
}

// rankOf is the higher, the more an error of a seed tells an operator.
func rankOf(err error) int {
	switch {
	case err == nil:
		return 0
	case isRejection(err):
		return 5
	case errors.Is(err, seedfault.ErrMemberHTTP):
		return 4
	case errors.Is(err, ErrSpeaksHTTP):
		return 3
	case errors.Is(err, errRefused):
		return 1
	}
	return 2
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
		return explainHTTP(ctx, network, addr)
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

// speaksHTTP sends an HTTP request to addr. It is for a port that hangs up on gossip. An HTTPS
// server does that, and answers even plain HTTP; a member that refuses this one does it too.
func speaksHTTP(ctx context.Context, network Network, addr netip.AddrPort) bool {
	reply := askHTTP(ctx, network, addr, filter.HTTPProbe)
	return reply != "" && filter.IsHTTP(reply[0])
}

// Members refuse memberRequest, because its path names no group. Their reply has memberHeader, with
// or without a secret. One with TLS cannot be told from any other Go server.
const (
	memberRequest = "GET /_gocache/ HTTP/1.1\r\nHost: %s\r\nConnection: close\r\n\r\n"
	memberHeader  = "\r\ngocache-error:"
)

// explainHTTP returns the error for an address at which an HTTP server has answered.
func explainHTTP(ctx context.Context, network Network, addr netip.AddrPort) error {
	reply := askHTTP(ctx, network, addr, fmt.Sprintf(memberRequest, addr))
	if strings.Contains(strings.ToLower(reply), memberHeader) {
		return fmt.Errorf("%s: %w, but %w", addr, seedfault.ErrMemberHTTP, ErrSpeaksHTTP)
	}
	return fmt.Errorf("%s: %w", addr, ErrSpeaksHTTP)
}

// The limits of askHTTP.
const (
	httpProbeTimeout = time.Second
	maxProbeReply    = 4 << 10
)

// askHTTP sends a request after which a server closes the connection. It returns as much of the
// reply as has arrived.
func askHTTP(ctx context.Context, network Network, addr netip.AddrPort, request string) string {
	ctx, cancel := context.WithTimeout(ctx, httpProbeTimeout)
	defer cancel()
	conn, err := network.Dial(ctx, addr)
	if err != nil {
		return ""
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	if _, err := io.WriteString(conn, request); err != nil {
		return ""
	}
	reply, _ := io.ReadAll(io.LimitReader(conn, maxProbeReply))
	return string(reply)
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
// Members refuse a stream without a word, as soon as they find a fault in it. So it sends only the
// label, and its last byte after a pause. A proxy without a backend hangs up before that, even if
// it waits for some bytes to detect the protocol. A member of another cluster hangs up after it. A
// member that still waits has the same label, so it has refused what follows, which depends on the
// key.
func (c *Cluster) explainHangUp(ctx context.Context, addr netip.AddrPort, took time.Duration) error {
	wait := min(max(2*took, minHangUpWait), maxHangUpWait)
	conn, err := c.cfg.Network.Dial(ctx, addr)
	if err != nil {
		return nil //nolint:nilerr // the seed has stopped
	}
	defer conn.Close()
	defer context.AfterFunc(ctx, func() { conn.Close() })()
	head := filter.LabelHead(c.cfg.Label)
	last := len(head) - 1
	_, _ = conn.Write(head[:last]) // after an error, the read fails too
	if !staysOpen(conn, wait) {
		return nil
	}
	_, _ = conn.Write(head[last:])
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
