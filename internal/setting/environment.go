// Package setting parses and checks the settings of a member as people write them. The command and
// node.ConfigFromEnv share it, so that both accept the same texts, and give the same errors.
//
// A setting has the name of its flag, such as drain-timeout.
package setting

import (
	"errors"
	"fmt"
	"os"
	"regexp"
	"slices"
	"strings"
)

const envPrefix = "P2PCACHE_"

// OfClients are the settings that only client commands read.
var OfClients = []string{"server", "token-file", "timeout"}

// Variable is a P2PCACHE_* variable of the environment.
type Variable struct{ Name, Value string }

// Setting returns the name of the setting that the variable gives.
func (v Variable) Setting() string { return Name(strings.TrimPrefix(v.Name, envPrefix)) }

// ofKubernetes matches the variables that Kubernetes sets for a service with the name p2pcache.
var ofKubernetes = regexp.MustCompile(`_(SERVICE|PORT)(_|$)`)

// IsForOthers reports whether a member may ignore the variable without a warning.
func (v Variable) IsForOthers() bool {
	const ofSQLCache = "P2PCACHE_SQL_WATCH"
	return slices.Contains(OfClients, v.Setting()) || v.Name == ofSQLCache || ofKubernetes.MatchString(v.Name)
}

// Setter parses a text, and stores the result.
type Setter func(text string) error

// ReadEnvironment passes each variable to the Setter that find returns for it, unless that is nil.
// find also returns the setting's name, under which sources gets that of the variable.
func ReadEnvironment(find func(Variable) (name string, _ Setter), sources map[string]string) error {
	var errs []error
	given := map[string]string{}
	for _, v := range Variables() {
		name, set := find(v)
		if first := given[name]; first != "" {
			errs = append(errs, fmt.Errorf("%s and %s set the same option; unset one of them", first, v.Name))
			continue
		}
		if set == nil {
			continue
		}
		given[name] = v.Name
		if err := set(strings.TrimSpace(v.Value)); err != nil {
			errs = append(errs, fmt.Errorf("%s=%q: %w", v.Name, v.Value, err))
			continue
		}
		sources[name] = v.Name
	}
	return errors.Join(errs...)
}

// Variables returns the P2PCACHE_* variables in the order of their names, without empty ones.
// Quotes around a value are left out: Docker keeps those of an --env-file.
func Variables() (all []Variable) {
	for _, text := range slices.Sorted(slices.Values(os.Environ())) {
		name, value, _ := strings.Cut(text, "=")
		value = strings.TrimSpace(value)
		if n := len(value); n > 1 && (value[0] == '"' || value[0] == '\'') && value[0] == value[n-1] {
			value = value[1 : n-1]
		}
		if strings.HasPrefix(name, envPrefix) && value != "" {
			all = append(all, Variable{name, value})
		}
	}
	return all
}

// VariableOf returns the name of the variable that gives a setting.
func VariableOf(setting string) string {
	return envPrefix + strings.ToUpper(strings.ReplaceAll(setting, "-", "_"))
}

// Name returns the name of a setting that may be written in another way: Drain_Timeout is
// drain-timeout.
func Name(written string) string {
	return strings.ToLower(strings.ReplaceAll(strings.TrimSpace(written), "_", "-"))
}
