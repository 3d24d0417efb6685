package config

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/spf13/pflag"

	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/mistake"
	"github.com/p2pcache/p2pcache/internal/setting"
)

// FillFromEnvironment reads P2PCACHE_LOG_FORMAT for --log-format, and so on. It records in places
// which variable gave a setting.
func FillFromEnvironment(flags *pflag.FlagSet, places map[string]string) error {
	find := func(v setting.Variable) (string, setting.Setter) {
		f := flags.Lookup(v.Setting())
		switch {
		case f == nil:
			return "", nil
		case f.Changed:
			return f.Name, nil
		}
		return f.Name, func(text string) error { return SetFlag(f, text) }
	}
	return mistake.Mark(setting.ReadEnvironment(find, places))
}

// Misspelt returns a warning for each P2PCACHE_* variable that no command reads. With similar, it
// returns only those that resemble a name that exists, and prefers the names of client commands.
func Misspelt(similar bool) (warnings []string) {
	flags := new(Default()).Flags()
	names := slices.Concat(FlagNames(flags), setting.OfClients)
	preferred := FlagNames(flags)
	if similar {
		preferred = setting.OfClients
	}
	for _, v := range setting.Variables() {
		if flags.Lookup(v.Setting()) != nil || v.IsForOthers() {
			continue
		}
		near := cmp.Or(Nearest(v.Setting(), preferred), Nearest(v.Setting(), names))
		if near != "" {
			warnings = append(warnings, fmt.Sprintf("ignoring unknown environment variable %s; did you mean %s?", v.Name, setting.VariableOf(near)))
		} else if !similar {
			warnings = append(warnings, fmt.Sprintf("ignoring unknown environment variable %s", v.Name))
		}
	}
	return warnings
}

// FlagNames returns the names of all flags in order.
func FlagNames(flags *pflag.FlagSet) (names []string) {
	flags.VisitAll(func(f *pflag.Flag) { names = append(names, f.Name) })
	return names
}
