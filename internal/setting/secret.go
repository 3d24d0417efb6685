package setting

import (
	"bytes"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"regexp"
	"runtime"
	"slices"

	"github.com/rs/zerolog"

	"github.com/p2pcache/p2pcache/internal/textfile"
)

// MaxSecrets is node.MaxSecrets.
const MaxSecrets = 4

// maxSecretBytes limits the size of a file with secrets. A larger file was probably named by
// mistake.
const maxSecretBytes = 64 << 10

// Secrets are the secrets in a file, one on each line, without surrounding white space. The first
// is in use. The others are accepted as well, from members that still use the old secret or already
// use the next one.
type Secrets struct {
	All [][]byte
}

// Current returns the secret in use, or nil if there is none.
func (s Secrets) Current() []byte {
	if len(s.All) == 0 {
		return nil
	}
	return s.All[0]
}

// Others returns the secrets that are accepted as well.
func (s Secrets) Others() [][]byte { return s.All[min(1, len(s.All)):] }

// ReadSecrets reads the secrets in path. place names the setting. If path is empty, there are none.
func ReadSecrets(place, path string) (Secrets, error) {
	if path == "" {
		return Secrets{}, nil
	}
	s, err := readSecretFile(path)
	if err == nil && len(s.All) > MaxSecrets {
		err = fmt.Errorf("the file must have at most %[2]d secrets, one per line with the active one first, got %[1]d", len(s.All), MaxSecrets)
	}
	if err != nil {
		return Secrets{}, fileError(place, path, err)
	}
	return s, nil
}

// ReadToken reads the token in path, which the flag named by place gives. If path is empty, there
// is none.
func ReadToken(place, path string) (string, error) {
	if path == "" {
		return "", nil
	}
	token, err := readSecretFile(path)
	if err == nil && len(token.All) > 1 {
		err = fmt.Errorf("the file must have exactly one token, got %d lines", len(token.All))
	}
	if err != nil {
		return "", fileError(place, path, err)
	}
	return string(token.Current()), nil
}

// ReadClientTokens reads the tokens that a member accepts, one on each line of path. place names
// the flag. If path is empty, there are none.
func ReadClientTokens(place, path string) (tokens []string, err error) {
	if path == "" {
		return nil, nil
	}
	lines, err := readSecretFile(path)
	if err == nil && len(lines.All) > MaxSecrets {
		err = fmt.Errorf("the file must have at most %[2]d tokens, one per line, got %[1]d", len(lines.All), MaxSecrets)
	}
	if err != nil {
		return nil, fileError(place, path, err)
	}
	for _, line := range lines.All {
		tokens = append(tokens, string(line))
	}
	return tokens, nil
}

// generated matches what "openssl rand" prints, in base64 or in hexadecimal.
var generated = regexp.MustCompile(`^([A-Za-z0-9+/]{22,}=+|[0-9a-f]{32,})$`)

// fileError does not repeat a secret that was given in place of its file.
func fileError(place, path string, err error) error {
	if errors.Is(err, fs.ErrNotExist) && generated.MatchString(path) {
		return fmt.Errorf("%s: %w; it takes the path of a file, not its content", place, err)
	}
	return fmt.Errorf("%s %s: %w", place, path, err)
}

func readSecretFile(path string) (Secrets, error) {
	raw, err := textfile.Read(path, maxSecretBytes)
	if err != nil {
		return Secrets{}, errors.Unwrap(err) // the caller adds the path
	}
	all, err := ParseSecrets(raw)
	return Secrets{All: all}, err
}

// Others know the text of a comment, so it must never count as a secret. A word after "#" may be a
// password, or a leaked secret that is commented out.
var (
	comment      = regexp.MustCompile(`^(#|//|;)($|.*\s)`)
	commentedOut = regexp.MustCompile(`^#[\w+/=.-]+$`)
)

// ParseSecrets is node.ParseSecrets.
func ParseSecrets(raw []byte) ([][]byte, error) {
	text, err := textfile.Decode(raw)
	if err != nil {
		return nil, err
	}
	var secrets [][]byte
	for line := range bytes.Lines(text) {
		if secret := bytes.TrimSpace(line); len(secret) > 0 && !comment.Match(secret) {
			secrets = append(secrets, secret)
		}
	}
	if len(secrets) > 1 && slices.ContainsFunc(secrets, commentedOut.Match) {
		return nil, errors.New(`a line has one word after "#", which would be accepted; remove the line`)
	}
	if len(secrets) == 0 {
		return nil, errors.New("file is empty; generate a value with: openssl rand -base64 32")
	}
	return secrets, nil
}

// shortSecret is the length in bytes below which a secret or token causes a warning. An attacker
// who has recorded a signed request can quickly test guesses against it.
const shortSecret = 16

// WarnAboutSecrets logs a warning for secrets that are easy to learn.
func (m Member) WarnAboutSecrets(log zerolog.Logger, secrets Secrets, tokens []string) {
	files := []struct{ what, path, text string }{
		{"secret", m.SecretFile, string(secrets.Current())},
		{"token", m.ClientTokenFile, shortest(tokens)},
		{"private key", m.TLSKey, ""},
	}
	for _, f := range files {
		if isShared(f.path) {
			log.Warn().Str("file", f.path).Msgf("the %s file is readable by all users; restrict it with chmod 600", f.what)
		}
		if f.text != "" && len(f.text) < shortSecret {
			log.Warn().Str("file", f.path).
				Msgf("the %s is short enough to be guessed; generate a new one with openssl rand -base64 32", f.what)
		}
	}
}

// shortest returns the shortest of some texts, or "" if there are none.
func shortest(texts []string) string {
	if len(texts) == 0 {
		return ""
	}
	return slices.MinFunc(texts, func(a, b string) int { return len(a) - len(b) })
}

// isShared reports whether all users of the machine can read a file. Access for its group is
// common, for example in Kubernetes, and does not count. On Windows these permission bits have no
// meaning.
func isShared(path string) bool {
	if path == "" || runtime.GOOS == "windows" {
		return false
	}
	info, err := os.Stat(path)
	return err == nil && info.Mode().Perm()&0o004 != 0
}
