package keylist

import (
	"fmt"
	"strings"
	"unicode/utf8"
)

// maxWarnings limits how many keys are named for each kind of mistake.
const maxWarnings = 3

// checker warns of keys that are probably not the ones that were meant. They are valid keys, so
// they are used as they are.
type checker struct {
	warn            func(string) // nil if nothing is checked
	blanks, notUTF8 int          // how many keys of each kind there were
}

func (c *checker) check(key string, line int64) {
	if c.warn == nil {
		return
	}
	if strings.TrimSpace(key) != key {
		c.found(&c.blanks, key, line, "has leading or trailing whitespace, which is part of the key")
	}
	if !utf8.ValidString(key) {
		c.found(&c.notUTF8, key, line, "is not valid UTF-8, and is used as it is; check the encoding of the list")
	}
}

func (c *checker) found(count *int, key string, line int64, what string) {
	switch *count++; {
	case *count < maxWarnings:
		c.warn(fmt.Sprintf("line %d: key %.80q %s", line, key, what))
	case *count == maxWarnings:
		c.warn(fmt.Sprintf("line %d: key %.80q %s (further warnings of this kind are suppressed)", line, key, what))
	}
}
