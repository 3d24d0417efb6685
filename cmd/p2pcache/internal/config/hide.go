package config

import (
	"cmp"
	"slices"
	"strconv"
	"strings"

	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/sanitize"
)

// minHiddenBytes is the length of the shortest text that HideSecrets replaces. A shorter one would
// match ordinary words.
const minHiddenBytes = 8

// HideSecrets returns the errors of a reload without the secrets and tokens of p, and of the plan
// that is running. p may be incomplete. People write a secret in place of its file's name, so the
// names of such files are hidden too, unless the running plan has them.
func (p Plan) HideSecrets(texts []string, running Plan) []string {
	if len(texts) == 0 {
		return nil
	}
	secrets := slices.Concat(p.Tokens, running.Tokens)
	for _, secret := range slices.Concat(p.Secrets.All, running.Secrets.All) {
		secrets = append(secrets, string(secret))
	}
	known := running.secretPaths()
	for path := range p.secretPaths() {
		if !known[path] {
			secrets = append(secrets, path)
		}
	}
	// The longest come first, so that no rest remains of one that begins with another.
	slices.SortFunc(secrets, func(a, b string) int { return cmp.Compare(len(b), len(a)) })
	var pairs []string
	for _, secret := range secrets {
		if len(secret) < minHiddenBytes {
			continue
		}
		// A message may quote it, or have hidden only the part that looks like a URL's query.
		quoted := strconv.Quote(secret)
		for _, form := range []string{secret, quoted[1 : len(quoted)-1], sanitize.URLs(secret)} {
			pairs = append(pairs, form, sanitize.Hidden)
		}
	}
	replacer := strings.NewReplacer(pairs...)
	hidden := make([]string, len(texts))
	for i, text := range texts {
		hidden[i] = replacer.Replace(text)
	}
	return hidden
}

// secretPaths returns the set of the files with secrets, tokens and private keys.
func (p Plan) secretPaths() map[string]bool {
	paths := map[string]bool{p.secretFile: true, p.clientTokenFile: true, p.TLSFiles.Key: true}
	for _, g := range p.Groups {
		paths[g.From.TLS.Key] = true
	}
	return paths
}

// withoutValue returns a key of the file for a message. If the space after a colon is missing, YAML
// takes the value for a part of the key, and it may be a password.
func withoutValue(key string) string {
	end := strings.IndexAny(key, ":=")
	if end < 0 {
		return key
	}
	return key[:end+1] + sanitize.Hidden
}
