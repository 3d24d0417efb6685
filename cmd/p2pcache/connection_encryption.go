package main

import (
	"fmt"

	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/mistake"
	"github.com/p2pcache/p2pcache/internal/pages"
	"github.com/p2pcache/p2pcache/internal/setting"
	"github.com/p2pcache/p2pcache/node"
)

// checkEncryption refuses --encryption required if there is nothing to encrypt with.
func (c clientFlags) checkEncryption(secrets setting.Secrets) error {
	if c.encryption == node.EncryptionRequired && secrets.Current() == nil && c.scheme() != "https://" {
		return mistake.Errorf("--encryption required needs a secret or TLS; set --secret-file, or --tls-ca for a member with TLS")
	}
	return nil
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
		lines = append(lines, fmt.Sprintf("%d more members have unencrypted traffic; --json lists all.", len(all)-most))
	}
	return lines
}
