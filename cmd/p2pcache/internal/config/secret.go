package config

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"os"

	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/mistake"
	"github.com/p2pcache/p2pcache/node"
)

// maxSecretBytes limits the size of a file with secrets. A larger file was probably named by
// mistake.
const maxSecretBytes = 64 << 10

// Secrets are the secrets in a file, one on each line, without surrounding white space. The first
// is in use. The others are accepted as well, from members that still use the old secret or already
// use the next one.
type Secrets struct {
	All [][]byte

	// recoded reports whether the file is in UTF-16 or begins with a byte order mark. Commit
	// dce5e7b reads another secret from such a file.
	recoded bool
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

// ReadSecrets reads the secrets in path. If path is empty, there are none.
func ReadSecrets(path string) (Secrets, error) {
	if path == "" {
		return Secrets{}, nil
	}
	s, err := readSecretFile(path)
	if err == nil && len(s.All) > node.MaxSecrets {
		err = fmt.Errorf("the file must have at most %[2]d secrets, one per line with the active one first, got %[1]d", len(s.All), node.MaxSecrets)
	}
	if err != nil {
		return Secrets{}, mistake.Errorf("--secret-file %s: %w", path, err)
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
		return "", mistake.Errorf("%s %s: %w", place, path, err)
	}
	return string(token.Current()), nil
}

// readClientTokens reads the tokens that a member accepts, one on each line of path. place names
// the flag. If path is empty, there are none.
func readClientTokens(place, path string) (tokens []string, err error) {
	if path == "" {
		return nil, nil
	}
	lines, err := readSecretFile(path)
	if err == nil && len(lines.All) > node.MaxSecrets {
		err = fmt.Errorf("the file must have at most %[2]d tokens, one per line, got %[1]d", len(lines.All), node.MaxSecrets)
	}
	if err != nil {
		return nil, mistake.Errorf("%s %s: %w", place, path, err)
	}
	for _, line := range lines.All {
		tokens = append(tokens, string(line))
	}
	return tokens, nil
}

func readSecretFile(path string) (Secrets, error) {
	file, err := os.Open(path)
	if err != nil {
		return Secrets{}, errors.Unwrap(err) // the caller adds the path
	}
	defer file.Close()
	text, err := io.ReadAll(io.LimitReader(file, maxSecretBytes+1))
	if err != nil {
		return Secrets{}, err
	}
	if len(text) > maxSecretBytes {
		return Secrets{}, fmt.Errorf("the file exceeds the size limit of %d bytes; check that the path is correct", maxSecretBytes)
	}
	all, err := node.ParseSecrets(text)
	if err != nil {
		return Secrets{}, err
	}
	return Secrets{All: all, recoded: !bytes.Equal(firstLine(text), all[0])}, nil
}

// firstLine returns the secret that commit dce5e7b reads from text.
func firstLine(text []byte) []byte {
	line, _, _ := bytes.Cut(bytes.TrimSpace(text), []byte("\n"))
	return bytes.TrimSpace(line)
}
