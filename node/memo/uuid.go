package memo

import (
	"encoding/hex"
	"reflect"
	"strings"
)

// A tag for the readable text of a key has another owner than the value, so each load needs a
// request for it. A UUID needs no such tag: any member can derive its name from its text without
// knowing the key's type, and so translate a client's invalidation.

type uuidBytes = [16]byte

var uuidParts, _ = keyPart{}.split(reflect.TypeFor[uuidBytes](), isOpaque) // cannot fail for bytes

// uuidName returns the name of the key that has the bytes of a UUID, and false for any other text.
func uuidName(text string) (string, bool) {
	var id uuidBytes
	digits := strings.ReplaceAll(text, "-", "")
	if len(digits) != hex.EncodedLen(len(id)) {
		return "", false
	}
	if _, err := hex.Decode(id[:], []byte(digits)); err != nil {
		return "", false
	}
	name, err := textOf(id, uuidParts, nil)
	return name, err == nil
}

// uuidTag translates a tag that names a key by the text of a UUID. It returns false for any other.
func uuidTag(tag string) (string, bool) {
	cache, text := cutKeyTag(tag)
	name, isUUID := uuidName(text)
	if !isUUID {
		return "", false
	}
	return keyTag(cache, name), true
}

// uuidTagPrefix is uuidTag for a prefix. A name lists its bytes in another order than a text, and
// omits those that are zero. So the result tells UUIDs apart by their first byte at most.
func uuidTagPrefix(prefix string) (string, bool) {
	cache, text := cutKeyTag(prefix)
	if text == "" || strings.Trim(text, "0123456789abcdefABCDEF-") != "" {
		return "", false
	}
	var id uuidBytes
	_, _ = hex.Decode(id[:], []byte(text[:min(len(text), 2)])) // one digit leaves the byte zero
	name, err := textOf(id, uuidParts, nil)
	return keyTagPrefix(cache) + name, err == nil
}
