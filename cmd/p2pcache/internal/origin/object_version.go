package origin

import (
	"fmt"
	"strconv"
	"strings"

	"github.com/cespare/xxhash/v2"
)

func (a answer) hasStrongETag() bool {
	tag := a.Header.Get("Etag")
	return tag != "" && !strings.HasPrefix(tag, "W/")
}

// isStrong reports whether other bytes would have another validator. Only then may the parts of two
// replies be joined (RFC 9111, section 3.4).
func (a answer) isStrong() bool {
	return !a.isUnsettled() && (a.hasStrongETag() || a.Header.Get("Last-Modified") != "")
}

// isUnsettled reports whether the validator is a time so recent that the object may change again
// and keep it. The ETag of nginx is such a time, although it claims to be strong.
func (a answer) isUnsettled() bool {
	changed, _ := parseDate(a.Header.Get("Last-Modified"), a.read)
	isTime := strings.HasPrefix(a.Header.Get("Etag"), `"`+strconv.FormatInt(changed.Unix(), 16)+"-")
	return a.justChanged() && (!a.hasStrongETag() || isTime)
}

// identity returns what the validator says about the content. It is empty if there is none.
func (a answer) identity() string { return a.identityWith("") }

func (a answer) identityWith(suffix string) string {
	validators := a.Header.Get("Etag")
	if !a.hasStrongETag() {
		validators += a.Header.Get("Last-Modified")
	}
	if validators == "" {
		return ""
	}
	return fmt.Sprintf("%016x-%d", xxhash.Sum64String(validators+suffix+" "+a.Header.Get("Content-Encoding")), a.size)
}

// releasedIdentity is the identity as earlier releases have it. They include the path of a
// redirect, although a signed one differs for each request.
func (a answer) releasedIdentity() string {
	if !wasRedirected(a.Response) {
		return a.identity()
	}
	return a.identityWith(" " + a.Request.URL.EscapedPath())
}

// version returns the Version of an Info. It is empty unless a later reply can confirm it. Members
// of earlier releases compare only its first line.
func (a answer) version() string {
	switch identity := a.identity(); {
	case identity == "" || a.isUnsettled():
		return ""
	case wasRedirected(a.Response):
		return a.releasedIdentity() + "\n" + identity
	default:
		return identity
	}
}

// confirms reports whether an answer has the content of an Info with a version.
func (a answer) confirms(version string) bool {
	last := version[strings.LastIndexByte(version, '\n')+1:]
	return last != "" && (last == a.identity() || last == a.releasedIdentity())
}

// hasVersion is confirms, but also holds for the provisional versions of earlier releases.
func (a answer) hasVersion(version string) bool {
	return a.confirms(version) || a.confirms(validatorsIn(version))
}
