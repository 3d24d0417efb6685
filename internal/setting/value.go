package setting

import (
	"cmp"
	"errors"
	"fmt"
	"strings"
	"unicode"

	"github.com/rs/zerolog"

	"github.com/p2pcache/p2pcache/membership"
	"github.com/p2pcache/p2pcache/transport"
)

// SplitList splits a text at commas, semicolons and white space.
func SplitList(text string) []string {
	return strings.FieldsFunc(text, func(r rune) bool { return r == ',' || r == ';' || unicode.IsSpace(r) })
}

// ParseBool accepts the usual words for true and false, in any letter case.
func ParseBool(text string) (bool, error) {
	switch strings.ToLower(text) {
	case "true", "t", "yes", "y", "on", "1":
		return true, nil
	case "false", "f", "no", "n", "off", "0":
		return false, nil
	}
	return false, errors.New("must be true or false")
}

// ParseCount returns a parser of whole numbers from 1 to most.
func ParseCount(most int) func(string) (int, error) {
	return func(text string) (int, error) {
		n, err := ParseInteger(text)
		if err != nil || n < 1 || n > most {
			return 0, fmt.Errorf("must be an integer from 1 to %d", most)
		}
		return n, nil
	}
}

// LogLevels are the values of --log-level.
const LogLevels = "trace debug info warn error disabled"

// otherLevels are the names that other programs have for levels.
var otherLevels = map[string]string{"warning": "warn", "err": "error", "off": "disabled", "none": "disabled"}

// ParseLevel parses a log level.
func ParseLevel(text string) (zerolog.Level, error) {
	text = cmp.Or(otherLevels[strings.ToLower(text)], text)
	level, err := OneOf(LogLevels)(text)
	if err != nil {
		return 0, err
	}
	return zerolog.ParseLevel(level)
}

// ParseGossipProfile parses a profile. Its durations may have any form that ParseDuration accepts.
func ParseGossipProfile(text string) (membership.Profile, error) {
	var fields []string
	for field := range strings.SplitSeq(strings.ToLower(text), ",") {
		name, value, given := strings.Cut(field, "=")
		name, value = Name(name), ExpandExponents(strings.TrimSpace(value))
		d, err := ParseDuration(value)
		if err == nil && (strings.HasSuffix(name, "-interval") || strings.HasSuffix(name, "-timeout")) {
			value = d.String()
		}
		if given {
			name += "=" + value
		}
		if name != "" {
			fields = append(fields, name)
		}
	}
	return membership.ParseProfile(strings.Join(fields, ","))
}

// OneOf returns a parser that accepts the words in a space-separated list, in any letter case.
func OneOf(words string) func(string) (string, error) {
	return func(text string) (string, error) {
		for word := range strings.FieldsSeq(words) {
			if strings.EqualFold(text, word) {
				return word, nil
			}
		}
		return "", fmt.Errorf("must be one of: %s", words)
	}
}

// ParseMinMembers parses the size of a quorum.
func ParseMinMembers(text string) (int, error) {
	n, err := ParseInteger(text)
	if err != nil || n < 0 || n > membership.DefaultMaxMembers {
		return 0, fmt.Errorf("must be an integer from 0 to %d", membership.DefaultMaxMembers)
	}
	return n, nil
}

// EncryptionModes are the values of --encryption.
const EncryptionModes = "auto required off"

// ParseEncryption also takes "false" for off, because tools that use YAML 1.1, such as Helm and
// Ansible, rewrite a bare off as false. It refuses "true", which could mean either other mode.
func ParseEncryption(text string) (e transport.Encryption, _ error) {
	if strings.EqualFold(text, "false") {
		return transport.EncryptionOff, nil
	}
	if e.UnmarshalText([]byte(text)) != nil {
		return e, errors.New("must be one of: " + EncryptionModes)
	}
	return e, nil
}
