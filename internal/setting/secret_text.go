package setting

import (
	"bytes"
	"encoding/base64"
	"errors"
	"fmt"
	"regexp"
	"strings"
	"unicode"

	"github.com/p2pcache/p2pcache/internal/textfile"
)

// ParseSecrets is node.ParseSecrets.
func ParseSecrets(text []byte) ([][]byte, error) {
	text, err := textfile.Decode(text)
	if err != nil {
		return nil, err
	}
	var secrets [][]byte
	alone := !bytes.ContainsRune(bytes.TrimSpace(text), '\n')
	for i, line := range bytes.Split(text, []byte("\n")) {
		if line = bytes.TrimSpace(line); len(line) == 0 {
			continue
		}
		if mistake := mistakeIn(string(line), alone); mistake != "" {
			return nil, fmt.Errorf("line %d %s", i+1, mistake)
		}
		secrets = append(secrets, line)
	}
	if len(secrets) == 0 {
		return nil, errors.New("file is empty; generate a value with: openssl rand -base64 32")
	}
	return secrets, nil
}

var (
	// secretName matches the beginning of a line such as CLUSTER_SECRET=x or export token=x. Random
	// text does not contain these words.
	secretName = regexp.MustCompile(`^(export\s+)?[\w.-]*(?i:secret|token|password|p2pcache)[\w.-]*\s*=`)

	// otherName matches the beginning of a line such as CLUSTER_KEY=x, key=x or export X=x. The
	// character after the first "=" is not another "=", because base64 may end with that.
	otherName = regexp.MustCompile(`^(export\s+\w+|[A-Z]{3,}|[A-Z][A-Z0-9]*(_[A-Z0-9]+)+|key|pass|passwd|pwd|auth|value|cluster|psk)\s*=\s*[^=\s]`)
)

// mistakeIn says what in a line is no part of the secret, and what to do. It is empty if the line
// is right. alone says that the file has only this line.
func mistakeIn(line string, alone bool) string {
	switch {
	case isComment(line, alone):
		return "is a comment, but comments are not supported in this file; remove the line"
	case isQuoted(line):
		return "is in quotes, which would become part of the value; remove the quotes"
	case secretName.MatchString(line), otherName.MatchString(line):
		return "has the form NAME=value, but the whole line would be used; keep only the value"
	}
	return ""
}

func isQuoted(line string) bool {
	const quotes = "\"'`"
	return len(line) > 1 && line[0] == line[len(line)-1] && strings.IndexByte(quotes, line[0]) >= 0 ||
		strings.HasPrefix(line, "“") && strings.HasSuffix(line, "”")
}

// isComment tells a comment from a secret that begins like one. Base64 may begin with "//", and the
// passwords of password managers may begin with any sign.
func isComment(line string, alone bool) bool {
	mark := ""
	for _, m := range []string{"#", "//", ";"} {
		if strings.HasPrefix(line, m) {
			mark = m
		}
	}
	rest := strings.TrimPrefix(line, mark)
	switch {
	case mark == "":
		return false
	case rest == "", strings.ContainsFunc(rest, unicode.IsSpace):
		return true
	case mark == "//":
		return !isBase64(line)
	}
	// In a file with other lines, this is probably a secret that was commented out.
	return !alone && !strings.ContainsFunc(rest, isSign)
}

// isBase64 reports whether line is the base64 of 16, 32 or a similar number of bytes, with or
// without padding. If "//" was put before a secret, the line is two characters longer than that.
func isBase64(line string) bool {
	_, padded := base64.StdEncoding.DecodeString(line)
	_, bare := base64.RawStdEncoding.DecodeString(line)
	return padded == nil || bare == nil && len(line)%4 == 3
}

// isSign reports whether r occurs in no base64, hexadecimal number, UUID or name.
func isSign(r rune) bool {
	return !unicode.IsLetter(r) && !unicode.IsDigit(r) && !strings.ContainsRune("+/-_.=", r)
}
