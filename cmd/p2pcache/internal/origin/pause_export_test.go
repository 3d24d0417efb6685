package origin

import (
	"net/http"
	"time"
)

// Pauses are pauses.
type Pauses struct{ p pauses }

// Admit reports whether the load of a key may ask the service.
func (p *Pauses) Admit(key string) bool { return p.p.admit(key) == nil }

// Note is note for a reply with a status and a Retry-After.
func (p *Pauses) Note(key string, status int, after string, asked time.Time) {
	p.p.note(key, &http.Response{StatusCode: status, Header: http.Header{"Retry-After": {after}}}, asked)
}
