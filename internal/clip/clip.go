// Package clip shortens texts for messages and logs.
package clip

import "unicode/utf8"

// Text returns the first maxBytes of a text, or fewer if the cut would split a character.
func Text(text string, maxBytes int) string {
	if len(text) <= maxBytes {
		return text
	}
	for end := maxBytes; end > maxBytes-utf8.UTFMax && end >= 0; end-- {
		if utf8.RuneStart(text[end]) {
			return text[:end]
		}
	}
	return text[:maxBytes] // it is not UTF-8
}
