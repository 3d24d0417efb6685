package config

import (
	"cmp"
	"errors"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"

	"github.com/spf13/pflag"

	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/mistake"
)

const envPrefix = "P2PCACHE_"

// variable is a P2PCACHE_* variable of the environment.
type variable struct{ name, value string }

// setting returns the name of the setting that the variable gives.
func (v variable) setting() string { return settingName(strings.TrimPrefix(v.name, envPrefix)) }

// ownVariables returns the P2PCACHE_* variables in the order of their names, without empty ones.
// Quotes around a value are left out: Docker keeps those of an --env-file.
func ownVariables() (all []variable) {
	for _, text := range slices.Sorted(slices.Values(os.Environ())) {
		name, value, _ := strings.Cut(text, "=")
		value = strings.TrimSpace(value)
		if n := len(value); n > 1 && (value[0] == '"' || value[0] == '\'') && value[0] == value[n-1] {
			value = value[1 : n-1]
		}
		if strings.HasPrefix(name, envPrefix) && value != "" {
			all = append(all, variable{name, value})
		}
	}
	return all
}

// FillFromEnvironment reads P2PCACHE_LOG_FORMAT for --log-format, and so on. It records in places
// which variable gave a setting.
func FillFromEnvironment(flags *pflag.FlagSet, places map[string]string) error {
	var errs []error
	given := map[string]string{}
	for _, v := range ownVariables() {
		f := flags.Lookup(v.setting())
		if f == nil {
			continue
		}
		if first := given[f.Name]; first != "" {
			errs = append(errs, mistake.Errorf("%s and %s set the same option; unset one of them", first, v.name))
			continue
		}
		if f.Changed {
			continue
		}
		given[f.Name] = v.name
		if err := SetFlag(f, v.value); err != nil {
			errs = append(errs, mistake.Errorf("%s=%q: %w", v.name, v.value, err))
			continue
		}
		places[f.Name] = v.name
	}
	return errors.Join(errs...)
}

// ofKubernetes matches the variables that Kubernetes sets for a service with the name p2pcache.
var ofKubernetes = regexp.MustCompile(`_(SERVICE|PORT)(_|$)`)

// clientSettings are those that only client commands read.
var clientSettings = []string{"server", "token-file", "timeout"}

// Misspelt returns a warning for each P2PCACHE_* variable that no command reads. With similar, it
// returns only those that resemble a name that exists, and prefers the names of client commands.
func Misspelt(similar bool) (warnings []string) {
	flags := new(Default()).Flags()
	names := slices.Concat(FlagNames(flags), clientSettings)
	preferred := FlagNames(flags)
	if similar {
		preferred = clientSettings
	}
	for _, v := range ownVariables() {
		if slices.Contains(names, v.setting()) || flags.Lookup(v.setting()) != nil || ofKubernetes.MatchString(v.name) {
			continue
		}
		near := cmp.Or(Nearest(v.setting(), preferred), Nearest(v.setting(), names))
		if near != "" {
			warnings = append(warnings, fmt.Sprintf("ignoring unknown environment variable %s; did you mean %s?", v.name, variableOf(near)))
		} else if !similar {
			warnings = append(warnings, fmt.Sprintf("ignoring unknown environment variable %s", v.name))
		}
	}
	return warnings
}

// variableOf returns the name of the variable that gives a setting.
func variableOf(setting string) string {
	return envPrefix + strings.ToUpper(strings.ReplaceAll(setting, "-", "_"))
}

// FlagNames returns the names of all flags in order.
func FlagNames(flags *pflag.FlagSet) (names []string) {
	flags.VisitAll(func(f *pflag.Flag) { names = append(names, f.Name) })
	return names
}
