package origin

import (
	"encoding/hex"
	"strings"
)

// isSafeBetween reports whether text can be filled in between parts of a URL without changing the
// path for any reader of the URL. Text with a dot segment is never safe, not even in a query,
// because services use that as a file name. A key such as "." must not complete a segment either,
// as it would in http://HOST/.{key}.
//
// All other text is safe, because percentEncode keeps it in its place. That includes //, ;, ?, #,
// control characters and bytes that are not text. Keys may be URLs or binary hashes. A service that
// decodes them once too often may cut the path or skip a slash, but stays below the part before the
// text.
func isSafeBetween(parts []string, text string) bool {
	const harmless = "x"
	return dotSegments(text) == 0 &&
		dotSegments(strings.Join(parts, text)) <= dotSegments(strings.Join(parts, harmless))
}

// isRelative reports whether every reader of a path takes it for a name below a directory. A server
// may resolve a path with a leading slash from its root. An empty path is the directory itself, for
// which S3 lists the bucket.
func isRelative(path string) bool {
	path = decoded(path)
	return path != "" && !isSlash(rune(path[0]))
}

// dotSegments counts the segments of a path that may be read as "." or "..". Clients, proxies and
// servers read paths differently, so a segment counts if any of them would resolve it:
//
//   - Many servers decode a path before they resolve it, and a proxy may have decoded it before.
//   - Windows treats \ like / and ignores spaces at the end of a name.
//   - Java servers ignore the rest of a segment after a semicolon.
//   - After decoding, a ?, a # or a NUL may end the path.
func dotSegments(path string) (count int) {
	for segment := range strings.FieldsFuncSeq(decoded(path), isSlash) {
		if end := strings.IndexAny(segment, ";?#\x00"); end >= 0 {
			segment = segment[:end]
		}
		if segment = strings.TrimRight(segment, " "); segment == "." || segment == ".." {
			count++
		}
	}
	return count
}

func isSlash(r rune) bool { return r == '/' || r == '\\' }

// decoded removes all levels of percent-encoding in a single pass. It also removes tabs and line
// ends, like the URL parsers of browsers.
func decoded(path string) string {
	text := make([]byte, 0, len(path))
	for i := range len(path) {
		text = append(text, path[i])
		for decodeEnd(&text) {
		}
		if last := len(text) - 1; strings.IndexByte("\t\r\n", text[last]) >= 0 {
			text = text[:last]
		}
	}
	return string(text)
}

// decodeEnd decodes the last three bytes of text if they are a percent-encoded byte.
func decodeEnd(text *[]byte) bool {
	start := len(*text) - 3
	if start < 0 || (*text)[start] != '%' {
		return false
	}
	if _, err := hex.Decode((*text)[start:], (*text)[start+1:]); err != nil {
		return false
	}
	*text = (*text)[:start+1]
	return true
}
