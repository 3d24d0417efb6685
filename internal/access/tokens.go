package access

import (
	"crypto/sha256"
	"crypto/subtle"
)

// Tokens are the tokens that clients may show. There are several while one replaces another. Tokens
// must not be changed once they are in use.
type Tokens []string

// Match returns the token that a client has shown, or "" if it is none of t. The time that it takes
// tells nothing of the tokens, because it compares hashes.
func (t Tokens) Match(shown string) (token string) {
	got := sha256.Sum256([]byte(shown))
	for _, candidate := range t {
		want := sha256.Sum256([]byte(candidate))
		if subtle.ConstantTimeCompare(got[:], want[:]) == 1 {
			token = candidate
		}
	}
	return token
}
