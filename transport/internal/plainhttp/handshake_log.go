package plainhttp

import "strings"

// warnOfHandshake passes a line of net/http about a failed TLS handshake to w.handshakes. It
// returns false for other lines, and for causes that deserve no warning. net/http reports these
// errors in no other way.
func (w lineWriter) warnOfHandshake(line string) bool {
	rest, found := strings.CutPrefix(strings.TrimSpace(line), "http: TLS handshake error from ")
	addr, cause, _ := strings.Cut(rest, ": ")
	return found && w.handshakes.Warn(w.unlimited, addr, cause)
}
