package origin

import (
	"maps"
	"net/http"
	"net/netip"
	"net/url"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/variables"
)

// This file makes the IDs of origins. A part of the settings counts unless it is known not to
// choose the values: a needless new ID costs a cold start, but a missing one serves wrong values.
// Snapshots outlive upgrades, so a change of an ID's form costs every user a cold start.

// ID implements Origin.
func (none) ID(string) string { return "none" }

// ID implements Origin.
func (demo) ID(string) string { return "demo" }

// ID implements Origin. It follows symbolic links, because a deploy may point one to other files.
func (f files) ID(group string) string {
	id, _ := f.resolveID(group)
	return id
}

// resolveID is ID, and reports whether the path has led to a directory or file.
func (f files) resolveID(group string) (id string, resolved bool) {
	path := strings.ReplaceAll(f.dir, groupPlaceholder, group)
	if absolute, err := filepath.Abs(path); err == nil {
		path = absolute
	}
	target, err := filepath.EvalSymlinks(path)
	if err != nil {
		return "file:" + path, false
	}
	return "file:" + target, true
}

// CurrentID returns the ID that a group's origin has now, if it had firstID when it was created.
// Only that of a directory changes, when a link moves. It is unknown while the directory is
// missing, as when its file system is unmounted.
func (c Config) CurrentID(group, firstID string) (id string, known bool) {
	dir, isDirectory := strings.CutPrefix(strings.TrimSpace(c.Spec), "file:")
	if !isDirectory {
		return firstID, true
	}
	return files{dir: dir}.resolveID(group)
}

// ID implements Origin.
func (s service) ID(group string) string {
	text := strings.ReplaceAll(s.id, groupPlaceholder, percentEncode(group))
	if name := s.connections.tls.id; name != "" {
		text += "\n" + name
	}
	return strings.Join(append([]string{text}, choosingFields(s.cfg.Headers, s.header)...), "\n")
}

// id returns the template in one spelling, and without credentials.
func (t template) id(used variables.Used) string {
	scheme, rest, _ := strings.Cut(t.text, "://")
	host := authority(t.text)
	path, query, _ := strings.Cut(strings.TrimPrefix(rest, host), "?")
	segments := strings.Split(strings.TrimPrefix(path, "/"), "/")
	for i, segment := range segments {
		if segments[i] = plainSpelling(segment); holdsCredential(used, segment) {
			segments[i] = "{credential}"
		}
	}
	id := hostID(&url.URL{Scheme: scheme, Host: host[strings.LastIndexByte(host, '@')+1:]}) + "/" + strings.Join(segments, "/")
	if kept := choosingParameters(query, used); len(kept) > 0 {
		id += "?" + strings.Join(kept, "&")
	}
	if t.keepSlashes {
		id += " " + KeepSlashes
	}
	return id
}

// hostID returns the scheme, the host and the port of u in one spelling.
func hostID(u *url.URL) string { return u.Scheme + "://" + plainHost(u.Hostname()) + ":" + portOf(u) }

// plainHost returns a host name or an IP address in one spelling.
func plainHost(host string) string {
	host = strings.TrimSuffix(strings.ToLower(host), ".")
	if ip, err := netip.ParseAddr(host); err == nil {
		return ip.String()
	}
	return host
}

// amazonHost matches the hosts of S3 itself. Its group tells China from the other regions.
var amazonHost = regexp.MustCompile(`^s3(?:[.-][a-z0-9.-]+)?\.amazonaws\.com(\.cn)?$`)

// s3ID returns the ID of the objects with a path. The region and the path style only say how the
// bucket is reached. The endpoint must be valid.
func s3ID(endpoint, bucket, path string) string {
	store := endpoint
	if u, err := url.Parse(endpoint); err == nil {
		store = hostID(u) + strings.TrimRight(u.Path, "/")
		if match := amazonHost.FindStringSubmatch(strings.ToLower(u.Hostname())); match != nil {
			store = "amazon" + match[1]
		}
	}
	return s3Scheme + bucket + "/" + path + " at " + store
}

// encodedByte matches a byte that is percent-encoded, or should be.
var encodedByte = regexp.MustCompile(`%[0-9A-Fa-f]{2}|[^\x00-\x7f]+`)

// plainSpelling normalizes the percent-encoding of a part of a URL (RFC 3986, section 6.2.2).
func plainSpelling(text string) string {
	return encodedByte.ReplaceAllStringFunc(text, func(found string) string {
		if b, err := strconv.ParseUint(found[1:], 16, 8); err == nil {
			found = string([]byte{byte(b)})
		}
		return percentEncode(found)
	})
}

var (
	// credentialName matches the names of parameters, header fields and variables that hold
	// credentials. It is applied to the result of plainName.
	credentialName = regexp.MustCompile(`(token|secret|password|passwd|signature|credentials?|authorization|cookie|` +
		`(api|app|access|secret|auth|subscription|private|license)-?key(-?id)?|client-?id|session-?id)$|` +
		`(^|-)(key|key-id|sig|auth|jwt|hmac|pass|pwd|session)$|^x-(amz|goog)-(algorithm|date|expires|signedheaders)$`)

	// dataKeyName matches the names that end like a credential's, but choose data.
	dataKeyName = regexp.MustCompile(`(partition|shard|sort|row|cache|tenant|project|space)-key$`)

	// signedParameters say for whom and for how long a signature is valid, as in URLs that Azure,
	// CloudFront or Google Cloud has signed. They change with it.
	signedParameters = strings.Fields(`expires policy key-pair-id keyname googleaccessid timestamp nonce
		sv ss srt sr sp st se si sip spr sdd skoid sktid skt ske sks skv`)

	// userParameters go with a password. Without one, they may choose whose data is meant.
	userParameters = []string{"user", "username", "login"}
)

// plainName returns a name in lower case, with hyphens between its words.
func plainName(name string) string { return strings.ReplaceAll(strings.ToLower(name), "_", "-") }

func isCredential(name string) bool {
	name = plainName(name)
	return credentialName.MatchString(name) && !dataKeyName.MatchString(name)
}

// holdsCredential reports whether text is the content of a variable with a credential's name.
func holdsCredential(used variables.Used, text string) bool {
	for name, content := range used {
		if content == text && isCredential(name) {
			return true
		}
	}
	return false
}

// choosingParameters returns the parameters of a query that are no credentials, sorted by name.
func choosingParameters(query string, used variables.Used) (kept []string) {
	byName := map[string][]string{}
	for parameter := range strings.SplitSeq(query, "&") {
		if name, _, _ := strings.Cut(parameter, "="); parameter != "" {
			byName[plainName(name)] = append(byName[plainName(name)], parameter)
		}
	}
	signed := byName["sig"] != nil || byName["signature"] != nil
	hasPassword := byName["password"] != nil || byName["passwd"] != nil || byName["pass"] != nil || byName["pwd"] != nil
	for _, name := range slices.Sorted(maps.Keys(byName)) {
		omit := isCredential(name) || signed && slices.Contains(signedParameters, name) || hasPassword && slices.Contains(userParameters, name)
		for _, parameter := range byName[name] {
			value := parameter[strings.IndexByte(parameter, '=')+1:]
			hasPlaceholder := strings.Contains(parameter, keyPlaceholder) || strings.Contains(parameter, groupPlaceholder)
			if hasPlaceholder || !omit && !holdsCredential(used, value) {
				kept = append(kept, plainSpelling(parameter))
			}
		}
	}
	return kept
}

// choosingFields returns the header fields that may choose the values, such as Host or X-Tenant,
// sorted. written has the fields before their variables were filled in, and sent afterwards.
func choosingFields(written map[string]string, sent http.Header) (kept []string) {
	for name, text := range written {
		_, used, _ := variables.Expand(text) // sent exists only if this has worked
		value := sent.Get(name)
		scheme, rest, _ := strings.Cut(value, " ")
		switch {
		case isCredential(name), strings.EqualFold(name, "User-Agent"), strings.EqualFold(scheme, "Bearer"):
		case holdsCredential(used, value), holdsCredential(used, rest):
		default:
			kept = append(kept, strings.ToLower(name)+": "+value)
		}
	}
	slices.Sort(kept)
	return kept
}
