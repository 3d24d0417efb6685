package transport

import (
	"crypto/fips140"
	"crypto/rand"

	"github.com/rs/zerolog"
)

// minFIPSKeyBytes is the length below which HMAC panics with GODEBUG=fips140=only.
const minFIPSKeyBytes = 14

// usableKey returns key, unless that is forbidden. Its callers cannot fail, so it then logs an
// error and returns a random key, with which nobody can authenticate.
func usableKey(key []byte, log *zerolog.Logger) []byte {
	if len(key) == 0 || len(key) >= minFIPSKeyBytes || !fips140.Enforced() {
		return key
	}
	log.Error().Msg("refusing a key that is too short for GODEBUG=fips140=only; use one of 14 bytes or more")
	return []byte(rand.Text())
}

func usableKeys(keys [][]byte, log *zerolog.Logger) (usable [][]byte) {
	for _, key := range keys {
		usable = append(usable, usableKey(key, log))
	}
	return usable
}
