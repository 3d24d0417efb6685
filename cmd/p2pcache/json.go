package main

import (
	"encoding/base64"
	"encoding/json"
	"io"
	"unicode/utf8"

	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/sanitize"
)

// newJSONEncoder returns an encoder whose output is safe for a terminal, and has no HTML escapes.
func newJSONEncoder(out io.Writer) *json.Encoder {
	encoder := json.NewEncoder(sanitize.JSON(out))
	encoder.SetEscapeHTML(false)
	return encoder
}

// keyJSON is the part of a JSON output that identifies a key.
type keyJSON struct {
	Group     string  `json:"group"`
	Key       *string `json:"key,omitempty"`
	KeyBase64 *string `json:"key_base64,omitempty"`
}

func keyOf(group, key string) keyJSON {
	plain, base64 := textOf([]byte(key))
	return keyJSON{group, plain, base64}
}

// textOf returns b as it is if it is valid UTF-8, and in base64 otherwise. JSON strings must be
// UTF-8.
func textOf(b []byte) (plain, encoded *string) {
	if utf8.Valid(b) {
		return new(string(b)), nil
	}
	return nil, new(base64.StdEncoding.EncodeToString(b))
}
