package config

import (
	"errors"
	"strings"

	"github.com/spf13/pflag"

	"github.com/p2pcache/p2pcache/node"
)

// EncryptionModes are the values of --encryption.
const EncryptionModes = "auto required off"

// AddEncryptionFlag adds --encryption, which serve and the client commands share.
func AddEncryptionFlag(flags *pflag.FlagSet, to *node.Encryption, usage string) {
	flags.Var(ParsedVar(to, to.String(), "ENCRYPTION", parseEncryption), "encryption", usage)
}

// parseEncryption also takes "false" for off, because tools that use YAML 1.1, such as Helm and
// Ansible, rewrite a bare off as false. It refuses "true", which could mean either other mode.
func parseEncryption(text string) (e node.Encryption, _ error) {
	if strings.EqualFold(text, "false") {
		return node.EncryptionOff, nil
	}
	if e.UnmarshalText([]byte(text)) != nil {
		return e, errors.New("must be one of: " + EncryptionModes)
	}
	return e, nil
}
