package origin

import (
	"net/http"
	"strconv"
	"strings"
	"time"

	"github.com/p2pcache/p2pcache/node/objects"
)

// These fields of an Info are for the next Stat. Clients never get them.
const (
	// sourceField identifies the URL whose validators the Info has. After a redirect or a change of
	// the origin, another URL could confirm them for other content.
	sourceField = "P2pcache-Source"

	// targetField has the digest of the target to which redirects have led.
	targetField = "P2pcache-Target"
)

var (
	// contentFields are kept with an Info, and stay while its version does.
	contentFields = []string{"Content-Type", "Content-Encoding", "Content-Disposition", "Etag", "Last-Modified"}

	// policyFields are kept with an Info, and a 304 may replace them.
	policyFields = []string{"Cache-Control", "Expires", "Access-Control-Allow-Origin", "Access-Control-Expose-Headers"}
)

// describe returns the Info of an answer, with a scope of its target as part of the version.
func (s *httpStat) describe(a answer, scope redirectTarget) objects.Info {
	info := objects.Info{Size: a.size, Version: a.version(scope), Header: http.Header{}}
	copyFields(info.Header, a.Header, contentFields...)
	s.setPolicy(info.Header, a)
	if wasRedirected(a.Response) {
		info.Header.Set(targetField, a.target().digest())
	} else {
		info.Header.Set(sourceField, s.source)
	}

	// Clients see one URL for all targets. So their conditions must not match another target's
	// validators. Without a ModTime, the group compares no times.
	if tag := a.Header.Get("Etag"); tag != "" && scope != (redirectTarget{}) {
		info.Header.Set("Etag", extendETag(tag, scope.digest()))
	}
	changed, _ := a.lastModified()
	if scope == (redirectTarget{}) && !changed.After(a.date) {
		info.ModTime = changed
	}
	return info
}

// extendETag returns an ETag with a suffix, which is weak if tag is.
func extendETag(tag, suffix string) string {
	weak := ""
	if isWeak(tag) {
		weak, tag = "W/", tag[len("W/"):]
	}
	return weak + `"` + strings.Trim(tag, `"`) + "-" + suffix + `"`
}

// setPolicy sets the fields that tell clients how they may use the object of an answer.
func (s *httpStat) setPolicy(h http.Header, a answer) {
	copyFields(h, a.Header, policyFields...)
	h.Set("Date", a.date.UTC().Format(http.TimeFormat))
	h.Set("Age", strconv.FormatInt(int64(min(a.age()/time.Second, maxDeltaSeconds)), 10))
	c := s.chainOf(a.Response, a.exchange)
	if len(c) == 1 {
		return
	}
	for _, name := range []string{"Cache-Control", "Expires", "Age"} {
		h.Del(name)
	}
	if control := c.cacheControl(); control != "" {
		h.Set("Cache-Control", control)
	}
}

func copyFields(to, from http.Header, names ...string) {
	for _, name := range names {
		if values := from[name]; len(values) > 0 {
			to[name] = values
		}
	}
}
