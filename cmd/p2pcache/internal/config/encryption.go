package config

import (
	"github.com/spf13/pflag"

	"github.com/p2pcache/p2pcache/internal/setting"
	"github.com/p2pcache/p2pcache/node"
)

// AddEncryptionFlag adds --encryption, which serve and the client commands share.
func AddEncryptionFlag(flags *pflag.FlagSet, to *node.Encryption, usage string) {
	flags.Var(ParsedVar(to, to.String(), "ENCRYPTION", setting.ParseEncryption), "encryption", usage)
}
