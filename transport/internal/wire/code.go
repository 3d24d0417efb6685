package wire

import "net/http"

// Code says how a request ended.
type Code uint8

// The codes. Their numbers, names and HTTP statuses are part of the protocol.
const (
	OK           Code = iota
	NotFound          // the origin does not have the key
	NotCached         // the member does not hold the key, and was told not to load it
	UnknownGroup      // the member has no such group
	Superseded        // the member knows a version of the key that is as new, or newer
	BadRequest        // the request breaks the protocol
	TooLarge          // the key or the value is longer than the group allows
	Unauthorized      // the signature is missing or wrong
	Origin            // the origin failed
	Timeout           // the origin took too long, or the request's own deadline passed
	Overloaded        // too many loads wait already: try again later, but not at another member
	Unreachable       // a member that the write or the read needs did not respond
	Unavailable       // the member is closing
	Internal          // a bug
	Omitted           // an item of GetMany: the reply has no room for its value
	Exists            // an Update needs the key to be missing, and it is not
	Conflict          // the key was written since the sender of an Update has read it
	NotNumber         // an Update needs a number, and the value is none
	Unsupported       // an Update needs what another member does not know
	numCodes
)

var codes = [numCodes]struct {
	name   string
	status int
}{
	OK:           {"ok", http.StatusOK},
	NotFound:     {"not-found", http.StatusNotFound},
	NotCached:    {"not-cached", http.StatusGatewayTimeout}, // RFC 9111, section 5.2.1.7
	UnknownGroup: {"unknown-group", http.StatusNotFound},
	Superseded:   {"superseded", http.StatusConflict},
	BadRequest:   {"bad-request", http.StatusBadRequest},
	TooLarge:     {"too-large", http.StatusRequestEntityTooLarge},
	Unauthorized: {"unauthorized", http.StatusUnauthorized},
	Origin:       {"origin", http.StatusBadGateway},
	Timeout:      {"timeout", http.StatusGatewayTimeout},
	Overloaded:   {"overloaded", http.StatusServiceUnavailable},
	Unreachable:  {"unreachable", http.StatusServiceUnavailable},
	Unavailable:  {"unavailable", http.StatusServiceUnavailable},
	Internal:     {"internal", http.StatusInternalServerError},
	Omitted:      {"omitted", http.StatusRequestEntityTooLarge},
	Exists:       {"exists", http.StatusConflict},
	Conflict:     {"conflict", http.StatusPreconditionFailed},
	NotNumber:    {"not-number", http.StatusUnprocessableEntity},
	Unsupported:  {"unsupported", http.StatusNotImplemented},
}

// Codes returns every code, in order.
func Codes() []Code {
	all := make([]Code, numCodes)
	for i := range all {
		all[i] = Code(i)
	}
	return all
}

// String returns the code's name on the wire.
func (c Code) String() string {
	if c >= numCodes {
		return "unknown"
	}
	return codes[c].name
}

// Status returns the HTTP status for the code. It is 200 for OK, but a success without a body is
// sent as 204.
func (c Code) Status() int {
	if c >= numCodes {
		return http.StatusInternalServerError
	}
	return codes[c].status
}

// CodeOf returns the code with that name.
func CodeOf(name string) (Code, bool) {
	for c, entry := range codes {
		if entry.name == name {
			return Code(c), true
		}
	}
	return 0, false
}
