package origin

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/cespare/xxhash/v2"

	"github.com/p2pcache/p2pcache/node/objects"
)

// The version of an object from an HTTP service has up to three lines:
//
//	IDENTITY                          no redirect
//	PATH-IDENTITY \n PIN              a redirect with a stable path
//	PATH-IDENTITY \n PIN \n IDENTITY  a redirect whose path changes
//
// An identity covers the validator and the size. A pin covers the identity and the stable parts of
// the redirect's target, and is the only line that is compared. Snapshots store versions, so their
// form must not change. A stored version may have no pin: then its first line is compared, or its
// last one if the redirect is signed.

// pinPrefix tells a pin from the other lines of a version.
const pinPrefix = "at "

func (a answer) hasStrongETag() bool {
	tag := a.Header.Get("Etag")
	return bare(tag) != "" && !isWeak(tag)
}

func isWeak(tag string) bool { return strings.HasPrefix(tag, "W/") || strings.HasPrefix(tag, "w/") }

// isStrong reports whether other bytes would have another validator. Only then may the parts of two
// replies be joined (RFC 9111, section 3.4).
func (a answer) isStrong() bool {
	return !a.isUnsettled() && (a.hasStrongETag() || a.Header.Get("Last-Modified") != "")
}

// isUnsettled reports whether the validator is a time so recent that the object may change again
// and keep it.
func (a answer) isUnsettled() bool {
	return a.justChanged() && (!a.hasStrongETag() || a.hasTimeAsETag())
}

// hasTimeAsETag reports whether the ETag is made of Last-Modified, although it claims to be strong.
// nginx writes the seconds in base 16, Caddy in base 36, and others in base 10.
func (a answer) hasTimeAsETag() bool {
	changed, _ := a.lastModified()
	tag := bare(a.Header.Get("Etag"))
	words := word.FindAllString(tag, -1)
	return slices.Contains(words, strconv.FormatInt(changed.Unix(), 16)) ||
		slices.Contains(words, strconv.FormatInt(changed.Unix(), 10)) ||
		strings.HasPrefix(tag, strconv.FormatInt(changed.Unix(), 36))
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

// pathIdentity is the identity with the path of a redirect, if there was one.
func (a answer) pathIdentity() string {
	if !wasRedirected(a.Response) {
		return a.identity()
	}
	return a.identityWith(" " + a.Request.URL.EscapedPath())
}

// target returns where redirects have led. It is zero if there were none.
func (a answer) target() redirectTarget {
	if !wasRedirected(a.Response) {
		return redirectTarget{}
	}
	return newTarget(a.Request.URL, a.date)
}

func (a answer) pin(t redirectTarget) string { return pinPrefix + t.digest() + " " + a.identity() }

// version returns the Version of an Info, of which a scope of the answer's target is part. It is
// empty unless a later reply can confirm it.
func (a answer) version(scope redirectTarget) string {
	switch {
	case a.identity() == "" || a.isUnsettled():
		return ""
	case !wasRedirected(a.Response):
		return a.identity()
	case scope.hasWholePath():
		return a.pathIdentity() + "\n" + a.pin(scope)
	}
	return a.pathIdentity() + "\n" + a.pin(scope) + "\n" + a.identity()
}

// pinIn returns the pin of a version, or "" if it has none.
func pinIn(version string) string {
	lines := strings.Split(version, "\n")
	if len(lines) > 1 && strings.HasPrefix(lines[1], pinPrefix) {
		return lines[1]
	}
	return ""
}

// scopeIn reports whether an answer has the content of a version, and returns the scope of its
// target that shows this.
func (a answer) scopeIn(version string) (scope redirectTarget, ok bool) {
	if a.identity() == "" {
		return redirectTarget{}, false
	}
	pin := pinIn(version)
	if pin == "" {
		return a.target(), validatorsIn(version) == a.pathIdentity()
	}
	for _, scope := range a.target().scopes() {
		if wasRedirected(a.Response) && a.pin(scope) == pin {
			return scope, true
		}
	}
	return redirectTarget{}, false
}

// hasUnpinned reports whether version is a stored one without a pin, for the answer's validator
// after any redirect. Such a version does not tell whether the path of the redirect is stable.
func (a answer) hasUnpinned(version string) bool {
	_, rest, _ := strings.Cut(version, "\n")
	return wasRedirected(a.Response) && rest != "" && rest == a.identity()
}

// confirms is scopeIn for a previous Info. It also requires that the Info's version would be given
// today: the target must be as stable as it was, and the version must not be provisional.
func (a answer) confirms(previous objects.Info) (scope redirectTarget, ok bool) {
	version := previous.Version
	scope, ok = a.scopeIn(version)
	isProvisional := version != validatorsIn(version) && pinIn(version) == "" && !a.hasUnpinned(version)
	if !ok || isProvisional {
		return redirectTarget{}, false
	}
	last := previous.Header.Get(targetField)
	wasStable, isStable := scope == a.target(), last == a.target().digest()
	return scope, last == "" || wasStable == isStable
}

// maxDetours is how often a chunk is asked for again because a redirect has led to another target
// with the same validator. That may be a mirror, which the service chooses at random.
const maxDetours = 16

// errDetour means that a request for a chunk should be repeated at once.
var errDetour = errors.New("the origin redirected to a different URL in the middle of a download")

// versionCheck checks the answers to the requests for one chunk.
type versionCheck struct {
	version  string
	detours  int
	lastPath string // of the last detour
}

// check returns nil if an answer has the version, and else errDetour or objects.ErrChanged.
func (c *versionCheck) check(a answer) error {
	if _, ok := a.scopeIn(c.version); ok {
		return nil
	}
	path := a.target().path
	isUnpinned := a.hasUnpinned(c.version)
	isSigned := !a.target().hasWholePath() || (c.detours > 0 && path != c.lastPath)
	if isUnpinned && isSigned {
		return nil
	}
	hasValidator := isUnpinned || strings.HasSuffix(pinIn(c.version), " "+a.identity())
	if !hasValidator || !wasRedirected(a.Response) || c.detours == maxDetours {
		return objects.ErrChanged
	}
	c.detours++
	c.lastPath = path
	return errDetour
}
