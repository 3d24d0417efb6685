package main

import (
	"errors"
	"fmt"

	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/config"
	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/mistake"
	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/sanitize"
	"github.com/p2pcache/p2pcache/internal/pages"
	"github.com/p2pcache/p2pcache/node"
)

// connection is a client that a command has made.
type connection struct {
	server string
	client *node.Client
}

// checkEncryption refuses --encryption required if there is nothing to encrypt with.
func (c clientFlags) checkEncryption(secrets config.Secrets) error {
	if c.encryption == node.EncryptionRequired && secrets.Current() == nil && c.scheme() != "https://" {
		return mistake.Errorf("--encryption is required, but there is neither a secret nor TLS: set --secret-file")
	}
	return nil
}

// warnIfUnencrypted names the first connection that was used without encryption, once per command.
func (s *session) warnIfUnencrypted() {
	if s.warnedUnencrypted || s.encryption != node.EncryptionAuto {
		return
	}
	for _, c := range s.connections {
		if cause := c.client.Unencrypted(); cause != nil {
			s.warnedUnencrypted = true
			printWarnings(s.cmd, []string{fmt.Sprintf("warning: traffic to %s is not encrypted: %v", sanitize.URL(c.server), cause)})
			return
		}
	}
}

// encryptionAdvice returns what to add to an error that the secret or --encryption has caused, or
// "" for any other.
func encryptionAdvice(err error) string {
	switch {
	case errors.Is(err, node.ErrNotEncrypted):
		return "--encryption is required"
	case errors.Is(err, node.ErrUnproven):
		return "the secrets differ, or it has none: see --secret-file"
	}
	return ""
}

// unencryptedLines describes the first members to which others cannot encrypt.
func unencryptedLines(all []pages.UnencryptedMember) (lines []string) {
	const most = 10
	for _, m := range all[:min(len(all), most)] {
		what := "Not encrypted"
		if m.Refused {
			what = "Refused for lack of encryption"
		}
		lines = append(lines, fmt.Sprintf("%s: traffic to %s from %s: %s.", what, m.Member, firstOf(m.From, ", "), m.Cause))
	}
	if len(all) > most {
		lines = append(lines, fmt.Sprintf("And %d more without encryption: --json lists them.", len(all)-most))
	}
	return lines
}
