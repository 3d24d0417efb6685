package config

import (
	"fmt"
	"strings"

	"github.com/spf13/pflag"
)

// flagOfField has the names by which the node's messages call the fields of node.Config.
var flagOfField = map[string]string{
	"Listen": "--listen", "Gossip": "--gossip", "Advertise": "--advertise", "BasePath": "--base-path",
	"AdvertiseGossip": "--advertise-gossip", "AllowForeignHTTP": "--allow-foreign-http",
	"Weight": "--weight", "DrainTimeout": "--drain-timeout", "SnapshotMaxAge": "--snapshot-max-age",
	"Secret": "--secret-file", "ClientToken": "--client-token-file", "RequireAuth": "--require-auth", "Insecure": "--insecure",
	"MinMembers": "--min-members", "MaxMembers": "--max-members", "Encryption": "--encryption",
}

// optionOfField is flagOfField for node.GroupConfig.
var optionOfField = map[string]string{
	"MaxBytes": "the group's size", "MaxKeyBytes": "max-key", "MaxValueBytes": "max-value", "MaxLoads": "max-loads",
	"TTL": "ttl", "Jitter": "jitter", "NegativeTTL": "negative-ttl", "StaleFor": "stale-for", "StaleIfError": "stale-if-error",
	"LoadTimeout": "load-timeout", "SoftTimeout": "soft-timeout", "RefreshAhead": "refresh-ahead", "Replicas": "replicas",
}

// settingName returns the name of a setting that may be written in another way: Drain_Timeout is
// drain-timeout.
func settingName(written string) string {
	return strings.ToLower(strings.ReplaceAll(strings.TrimSpace(written), "_", "-"))
}

// NormalizeFlag applies settingName to flags. The plural of group is the key of the file, so it is
// accepted everywhere.
func NormalizeFlag(_ *pflag.FlagSet, written string) pflag.NormalizedName {
	name := settingName(written)
	if name == groupsKey {
		name = GroupKey
	}
	return pflag.NormalizedName(name)
}

// unknownName returns the error for a name that does not exist. It suggests the name that was
// probably meant, or else lists all.
func unknownName(kind, written string, names []string) error {
	if near := Nearest(written, names); near != "" {
		return fmt.Errorf("unknown %s; did you mean %s?", kind, near)
	}
	return fmt.Errorf("unknown %[1]s; valid %[1]ss are %[2]s", kind, strings.Join(names, ", "))
}
