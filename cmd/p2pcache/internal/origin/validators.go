package origin

import (
	"net/http"
	"strings"
	"time"
)

// minAgeOfChange is how old a change must be before validators are reliable. A value may change
// twice in a shorter time and keep its validators: Last-Modified has whole seconds, some servers
// derive ETags from it, and the clocks of file systems lag a little (RFC 9110, section 8.8.2.2).
const minAgeOfChange = 2 * time.Second

// maxClockSkew replaces minAgeOfChange for a reply without a Date, whose age only the node's own
// clock can tell.
const maxClockSkew = time.Minute

// validators are the fields of a reply that a later confirmation may omit. Those that were absent
// are empty.
type validators [len(keptFields)]string

// keptFields are the fields that are kept of a reply: its validators, and what tells its lifetime.
var keptFields = [...]string{"Etag", "Last-Modified", "Cache-Control", "Expires"}

// conditions are the fields of a request in which the first of keptFields, the validators, are sent
// back.
var conditions = [...]string{"If-None-Match", "If-Modified-Since"}

// validators returns the validators of a reply, and false if it has no reliable ones, or must not
// be stored.
func (e exchange) validators() (v validators, ok bool) {
	v = e.keptFields()
	exist := strings.Join(v[:len(conditions)], "") != ""
	return v, exist && !e.justChanged() && !e.control.forbidStoring()
}

// keptFields returns the fields that are kept of a reply. It omits a Last-Modified in the future:
// a server that compares times would confirm every version that is written before that time.
func (e exchange) keptFields() (v validators) {
	changed, _ := e.lastModified()
	for i, name := range keptFields {
		if name != "Last-Modified" || !changed.After(e.date) {
			v[i] = strings.Join(e.header[name], ", ")
		}
	}
	return v
}

// justChanged reports whether a reply was sent so close to the time of its last change that the
// next change may get the same time. That is not so if the time is far in the future.
func (e exchange) justChanged() bool {
	margin := minAgeOfChange
	if _, dated := parseDate(e.header.Get("Date")); !dated {
		margin = maxClockSkew
	}
	changed, ok := e.lastModified()
	return ok && e.date.Sub(changed).Abs() < margin
}

// size returns the length of all fields.
func (v validators) size() int { return len(strings.Join(v[:], "")) }

// makeConditional adds the validators to r. If the value is still current, the service need not
// send it again.
func (v validators) makeConditional(r *http.Request) {
	for i, name := range conditions {
		if v[i] != "" {
			r.Header.Set(name, v[i])
		}
	}
}

// update adds to the header of a confirmation the fields that it omits: they are as before.
func (v validators) update(h http.Header) {
	for i, name := range keptFields {
		if _, given := h[name]; !given && v[i] != "" {
			h[name] = []string{v[i]}
		}
	}
}
