package tlsfault

import (
	"net"
	"strings"
	"sync"
	"time"

	"github.com/rs/zerolog"

	"github.com/p2pcache/p2pcache/internal/clip"
)

const (
	// A ServerLog writes at most maxLines in a logPeriod, and one for each host and cause.
	logPeriod = 5 * time.Minute
	maxLines  = 20

	// maxErrorBytes limits the text of an error, which may quote a client's certificate.
	maxErrorBytes = 400
)

// ServerLog warns of the failed handshakes of a server. The zero value is ready to use. It is safe
// for concurrent use.
type ServerLog struct {
	mu     sync.Mutex // guards following
	since  time.Time  // the start of the current logPeriod
	logged map[line]bool
}

type line struct{ host, advice string }

// Warn logs the error of a handshake with the client at addr, unless it repeats a recent line. It
// returns false, and logs nothing, if the cause is unknown or the client does not speak TLS: health
// checkers and port scanners disconnect early, or send plain HTTP.
func (l *ServerLog) Warn(log zerolog.Logger, addr, errText string) bool {
	advice := Explain(errText, "this member", "the client")
	if advice == "" || strings.Contains(errText, notTLS) {
		return false
	}
	host, _, _ := net.SplitHostPort(addr) // empty for a Unix socket
	if l.admit(line{host, advice}) {
		log.Warn().Str("client", addr).Str("cause", clip.Text(errText, maxErrorBytes)).
			Msg("TLS handshake with a client failed: " + advice)
	}
	return true
}

func (l *ServerLog) admit(next line) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if time.Since(l.since) >= logPeriod {
		l.since = time.Now()
		l.logged = map[line]bool{}
	}
	if l.logged[next] || len(l.logged) == maxLines {
		return false
	}
	l.logged[next] = true
	return true
}
