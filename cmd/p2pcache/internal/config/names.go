package config

import (
	"fmt"
	"strings"

	"github.com/spf13/pflag"

	"github.com/p2pcache/p2pcache/internal/setting"
)

// flagOfField has the names by which the node's messages call the fields of node.Config.
var flagOfField = setting.FieldNames(flagOf)

func flagOf(name string) string { return "--" + name }

// optionOfField is flagOfField for node.GroupConfig.
var optionOfField = map[string]string{
	"MaxBytes": "the group's size", "MaxKeyBytes": "max-key", "MaxValueBytes": "max-value", "MaxLoads": "max-loads",
	"TTL": "ttl", "Jitter": "jitter", "NegativeTTL": "negative-ttl", "StaleFor": "stale-for", "StaleIfError": "stale-if-error",
	"LoadTimeout": "load-timeout", "SoftTimeout": "soft-timeout", "RefreshAhead": "refresh-ahead", "Replicas": "replicas",
}

// NormalizeFlag applies setting.Name to flags. The plural of group is the key of the file, so it is
// accepted everywhere.
func NormalizeFlag(_ *pflag.FlagSet, written string) pflag.NormalizedName {
	name := setting.Name(written)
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
