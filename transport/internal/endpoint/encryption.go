package endpoint

import (
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"

	"github.com/p2pcache/p2pcache/transport/internal/auth"
	"github.com/p2pcache/p2pcache/transport/internal/tlsconn"
)

// ErrNotEncrypted means that the member was reached, but the connection could not be encrypted.
var ErrNotEncrypted = errors.New("transport: cannot encrypt the connection")

// notEncrypted is ErrNotEncrypted with its cause. It has either text or blockedWith.
type notEncrypted struct {
	text string

	// blockedWith is the status of the reply to the upgrade. Unlike the member's answer to an
	// offer, it can come from anybody on the way.
	blockedWith string

	byMiddleware bool // the member got the upgrade, but could not take over the connection
}

// orTurnOff is short, because gossip carries only the first 200 bytes of an error.
const orTurnOff = "or set --encryption off (EncryptionOff)"

var (
	errNoKey     = &notEncrypted{text: "no cluster secret is configured"}
	errNoAnswer  = &notEncrypted{text: "the member ignored the offer to encrypt; upgrade it, " + orTurnOff}
	errTurnedOff = &notEncrypted{text: "the member has encryption turned off"}
)

func (n *notEncrypted) Error() string {
	if n.blockedWith == "" {
		return "cannot encrypt the connection: " + n.text
	}
	cause := fmt.Sprintf("was answered with %.100q", n.blockedWith)
	remedy := "allow HTTP upgrades in the proxy or middleware, " + orTurnOff
	switch {
	case n.byMiddleware:
		cause = "is blocked by middleware around the member's handler"
		remedy = "add an Unwrap method to its http.ResponseWriter, " + orTurnOff
	case strings.HasPrefix(n.blockedWith, "2"): // a member refuses a request that lost its upgrade
		remedy = "check that this is the address of a member with the secret"
	case IsGatewayError(n.blockedWith):
		remedy = "check that the member is running, and that its proxy allows HTTP upgrades"
	}
	return fmt.Sprintf("cannot encrypt the connection: the HTTP upgrade %s; %s", cause, remedy)
}

// IsGatewayError reports whether a proxy also replies with a status if it cannot reach the member.
func IsGatewayError(status string) bool {
	code, _, _ := strings.Cut(status, " ")
	return code == "502" || code == "503" || code == "504"
}

func (n *notEncrypted) Is(target error) bool { return target == ErrNotEncrypted }

// CauseOfUnencrypted returns the ErrNotEncrypted that err wraps, with its cause, or nil.
func CauseOfUnencrypted(err error) error {
	if cause, ok := errors.AsType[*notEncrypted](err); ok {
		return cause
	}
	return nil
}

// isBlocked reports whether the cause of ErrNotEncrypted is a blocked upgrade.
func isBlocked(cause error) bool {
	n, ok := errors.AsType[*notEncrypted](cause)
	return ok && n.blockedWith != ""
}

// retryTunnelAfter is how long requests in HTTP do without a tunnel after one could not be opened.
const retryTunnelAfter = 10 * time.Second

// encryptionState is what the last connection has shown of the member's encryption.
type encryptionState struct {
	mu      sync.Mutex // guards following
	cause   error      // why it was not encrypted; nil if it was, or if there has been none
	retryAt time.Time  // no tunnel is tried before
}

// offer returns the setting that the client offers. Under TLS, a second encryption is of use only
// to a member that requires it and does not see the first one, because a proxy has removed it.
func (e *Endpoint) offer() auth.Encryption {
	if e.TLS != nil {
		return auth.Off
	}
	return e.encryption
}

// MaySendUnencrypted reports whether requests may use a connection that is not encrypted with the
// key, for some cause. With a key, one side must have chosen Off. The member's proof covers its
// choice, so nobody on the way can force a downgrade.
func (e *Endpoint) MaySendUnencrypted(cause error) bool {
	switch e.offer() {
	case auth.Required:
		return false
	case auth.Off:
		return true
	}
	return errors.Is(cause, errNoKey) || (errors.Is(cause, errTurnedOff) && !e.memberEncrypts)
}

// TunnelObstacle returns why a request in HTTP should not try a tunnel, or nil. When it is time to
// try again, only one caller gets nil. isRetry tells that caller to pass its result to EndRetry.
func (e *Endpoint) TunnelObstacle() (isRetry bool, cause error) {
	if !e.Keys.Current().Required() {
		return false, errNoKey
	}
	s := &e.state
	s.mu.Lock()
	defer s.mu.Unlock()
	switch {
	case s.cause != nil && !time.Now().Before(s.retryAt):
		s.retryAt = time.Now().Add(retryTunnelAfter)
		return true, nil
	case !e.MaySendUnencrypted(s.cause):
		return false, nil
	}
	return false, s.cause
}

// EndRetry takes the error of a request that has tried a tunnel again, or nil.
func (e *Endpoint) EndRetry(err error) {
	switch {
	case err == nil: // the tunnel may be an idle one, for which DialTunnel was not called
		e.NoteEncryption(nil)
	case !errors.Is(err, ErrNotEncrypted): // the member may be down, and come back with other settings
		e.RetryTunnel()
	}
}

// RetryTunnel makes the next request in HTTP try a tunnel.
func (e *Endpoint) RetryTunnel() {
	e.state.mu.Lock()
	defer e.state.mu.Unlock()
	e.state.retryAt = time.Time{}
}

// NoteEncryption records why a connection is not encrypted, or nil if it is. It logs each change.
func (e *Endpoint) NoteEncryption(cause error) {
	if errors.Is(cause, errNoKey) {
		return
	}
	s := &e.state
	s.mu.Lock()
	before := s.cause
	s.cause = cause
	if before == nil {
		s.retryAt = time.Now().Add(retryTunnelAfter)
	}
	s.mu.Unlock()
	switch {
	case e.offer() == auth.Off, isSameCause(cause, before):
	case cause == nil:
		e.log.Info().Msg("traffic to the member is encrypted again")
	case e.MaySendUnencrypted(cause):
		e.log.Warn().Err(cause).Msg("traffic to the member is not encrypted")
	default:
		e.log.Error().Err(cause).Msg("refusing to send unencrypted traffic to the member")
	}
}

// isSameCause takes all blocked upgrades for the same, because anybody can choose their status.
func isSameCause(a, b error) bool { return errors.Is(a, b) || (isBlocked(a) && isBlocked(b)) }

// Unencrypted returns why the last connection could not be encrypted. It returns nil if it was, or
// if this side does not ask for encryption.
func (e *Endpoint) Unencrypted() error {
	if e.offer() == auth.Off {
		return nil
	}
	e.state.mu.Lock()
	defer e.state.mu.Unlock()
	return e.state.cause
}

// LogCorrupt logs that a connection has ended because of an invalid TLS record.
func (e *Endpoint) LogCorrupt(err error) { e.corrupt.Warn().Err(err).Msg(tlsconn.CorruptText) }
