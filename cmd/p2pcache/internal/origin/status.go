package origin

import (
	"net/http"
	"slices"
)

// hasContent reports whether a reply with this status brings or confirms a value. An unknown
// status counts as the first of its class (RFC 9110, section 15).
func hasContent(status int) bool { return status/100 == 2 || status == http.StatusNotModified }

// representing are the statuses of hasContent that describe the resource itself. Only they may be
// cached without an explicit lifetime (RFC 9110, section 15.1).
var representing = []int{
	http.StatusOK, http.StatusNonAuthoritativeInfo, http.StatusNoContent, http.StatusPartialContent, http.StatusNotModified,
}

// isFragment reports whether the body of a reply needs other bytes that were not asked for: it is a
// range although the request has none, or a delta (RFC 3229).
func isFragment(req *http.Request, reply *http.Response) bool {
	switch reply.StatusCode {
	case http.StatusPartialContent:
		return req.Header.Get("Range") == ""
	case http.StatusIMUsed:
		return reply.Header.Get("Im") != ""
	}
	return false
}

// restrictByStatus writes the limits of a status such as 202 into the header of its reply. Clients
// get each value with the status 200, so they and their caches learn of them only there.
func restrictByStatus(reply *http.Response) {
	if slices.Contains(representing, reply.StatusCode) {
		return
	}
	// A 304 or a range is about what a 200 would have, so it can neither confirm nor continue this.
	reply.Header.Del("Etag")
	reply.Header.Del("Last-Modified")

	// RFC 9111, sections 3 and 5.2.2.3.
	control := directivesOf(reply.Header)
	isAllowed := control.hasAny("s-maxage", "max-age", "public") || reply.Header.Get("Expires") != ""
	if !isAllowed || control.hasAny("must-understand") {
		reply.Header.Add("Cache-Control", "no-cache")
	}
}
