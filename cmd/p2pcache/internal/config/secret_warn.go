package config

import (
	"os"
	"runtime"
	"slices"

	"github.com/rs/zerolog"
)

// shortSecret is the length in bytes below which a secret or token causes a warning. An attacker
// who has recorded a signed request can quickly test guesses against it.
const shortSecret = 16

// WarnAboutSecrets logs a warning for secrets that are easy to learn, and for files that other
// releases read differently.
func (p Plan) WarnAboutSecrets(log zerolog.Logger) {
	files := []struct{ what, path, text string }{
		{"secret", p.secretFile, string(p.Secrets.Current())},
		{"token", p.clientTokenFile, shortest(p.Tokens)},
		{"private key", p.TLSFiles.Key, ""},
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
	if p.Secrets.recoded {
		log.Warn().Str("file", p.secretFile).
			Msg("the secret file has a byte order mark or is in UTF-16, so members of release 1 read a different " +
				"secret from it and reject this member; save the file as plain UTF-8")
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
