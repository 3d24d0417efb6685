package config

import (
	"errors"
	"strings"

	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/variables"
)

// keepPlaceholders protects a dollar sign in front of a placeholder of an origin's URL.
var keepPlaceholders = strings.NewReplacer("${key}", variables.Dollar+"{key}", "${group}", variables.Dollar+"{group}")

// filled is a value of the file with its variables filled in.
type filled struct {
	text    string
	written string // as it is in the file
	used    variables.Used
}

// expand fills in the variables of a value. It refuses a value that becomes empty, because an empty
// tls-cert or client-token-file would turn a protection off.
func expand(written string) (filled, error) {
	text, used, err := variables.Expand(keepPlaceholders.Replace(written))
	if err == nil && len(used) > 0 && strings.TrimSpace(text) == "" {
		err = errors.New(strings.TrimSpace(written) + " is empty; set the environment variable, or remove the setting")
	}
	return filled{text, written, used}, err
}

// explain adds the value to err as it was written, and takes the contents of its variables out.
func (v filled) explain(err error) error { return errorAt(v.used.HideError(err), v.written) }
