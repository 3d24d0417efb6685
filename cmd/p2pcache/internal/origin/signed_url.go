package origin

import (
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"
)

// This file tells the signature in a URL from the parts that choose a file. If it leaves out too
// little, a new signature cuts downloads. If it leaves out too much, only the validator tells two
// files apart.

const (
	// A time in a signed URL is when it was signed, or when it expires. S3 allows a week.
	maxSignatureAge  = 5 * time.Second
	maxSignatureLife = 8 * 24 * time.Hour

	// maxCredentialLife replaces maxSignatureLife if a credential shows that a query is signed.
	maxCredentialLife = 11 * 365 * 24 * time.Hour
)

var (
	word = regexp.MustCompile(`[0-9A-Za-z]+`)

	// digestRun matches a part of a digest in base 16, 32 or 36, or of a long token.
	digestRun = regexp.MustCompile(`[0-9A-Fa-f]{8}|[0-9A-Za-z]{16}`)

	// delegationParameters add to signedParameters in URLs that Azure has signed for a user.
	delegationParameters = strings.Fields(`saoid suoid scid ses sduoid skdutid`)
)

// unsignedPath returns a path with empty segments in place of its time and its signature. A path
// without a time stays as it is, because a digest alone is more likely to name a file.
func unsignedPath(path string, now time.Time) string {
	if !hasExpiry(path, now) {
		return path
	}
	segments := strings.Split(path, "/")
	hasSignature := false
	for i, segment := range segments {
		rest := withoutExpiry(segment, now)
		isSignature := mayBeSignature(rest)
		hasSignature = hasSignature || isSignature
		// In a path without a signature, a name such as app-1798761600 is that of a file.
		isFileName := i == len(segments)-1 && rest != "" && !hasSignature
		if isSignature || (hasExpiry(segment, now) && !isFileName) {
			segments[i] = ""
		}
	}
	return strings.Join(segments, "/")
}

// parameter is a parameter of a query.
type parameter struct {
	text  string // as in the query
	name  string // see plainName
	value string // decoded
}

// unsignedQuery returns a query without the parameters that belong to its signature.
func unsignedQuery(query string, now time.Time) string {
	var parameters []parameter
	for text := range strings.SplitSeq(query, "&") {
		name, value, _ := strings.Cut(text, "=")
		parameters = append(parameters, parameter{text, plainName(name), decoded(value)})
	}
	hasCredential := slices.ContainsFunc(parameters, parameter.isCredential)
	hasNamedSignature := slices.ContainsFunc(parameters, parameter.isSignature)
	isTime := func(p parameter) bool { return hasExpiry(p.text, now) || (hasCredential && p.isDeadline(now)) }
	hasTime := slices.ContainsFunc(parameters, isTime)

	var kept []string
	for _, p := range parameters {
		switch {
		case p.isCredential(), isTime(p):
		case hasNamedSignature && (slices.Contains(signedParameters, p.name) || slices.Contains(delegationParameters, p.name)):
		case hasTime && !hasNamedSignature && mayBeSignature(p.value): // such as the md5 of nginx
		default:
			kept = append(kept, p.text)
		}
	}
	return strings.Join(kept, "&")
}

func (p parameter) isSignature() bool {
	return p.name == "sig" || strings.HasSuffix(p.name, "signature")
}

func (p parameter) isCredential() bool {
	if p.name == "key" { // it often names a file
		return mayBeSignature(p.value)
	}
	return isCredential(p.name)
}

// isDeadline reports whether p says when a credential was issued, or when it expires. A past time
// does not, because it may be a version.
func (p parameter) isDeadline(now time.Time) bool {
	if strings.HasPrefix(p.name, "expir") {
		return true
	}
	for _, layout := range []string{time.RFC3339, "20060102T150405Z"} {
		t, err := time.Parse(layout, p.value)
		if err == nil {
			return isWithin(t, now, maxCredentialLife)
		}
	}
	isDecimal := len(p.value) > 8 // too many abbreviated commits would pass for a hexadecimal time
	return isDecimal && isWithin(unixTime(p.value), now, maxCredentialLife)
}

// mayBeSignature reports whether text looks like a digest. One in base 64 may consist of short
// words, but it has capitals, and no dot as a file name has.
func mayBeSignature(text string) bool {
	isBase64 := len(text) >= 8 && text != strings.ToLower(text) && !strings.Contains(text, ".")
	return isBase64 || digestRun.MatchString(text)
}

// hasExpiry reports whether a part of a URL has a Unix time that is now, or in the next days.
func hasExpiry(text string, now time.Time) bool { return withoutExpiry(text, now) != decoded(text) }

// withoutExpiry decodes a part of a URL, and removes such times.
func withoutExpiry(text string, now time.Time) string {
	return word.ReplaceAllStringFunc(decoded(text), func(w string) string {
		if isWithin(unixTime(w), now, maxSignatureLife) {
			return ""
		}
		return w
	})
}

// isWithin reports whether t is now, or up to life later.
func isWithin(t, now time.Time, life time.Duration) bool {
	left := t.Sub(now)
	return -maxSignatureAge <= left && left <= life
}

// unixTime parses seconds in 8 hexadecimal or 10 decimal digits, or milliseconds in 13. For any
// other word, it returns a time in 1970.
func unixTime(word string) time.Time {
	var n int64
	switch len(word) {
	case 8:
		n, _ = strconv.ParseInt(word, 16, 64)
	case 10, 13:
		n, _ = strconv.ParseInt(word[:10], 10, 64)
	}
	return time.Unix(n, 0)
}
