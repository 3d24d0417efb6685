package config

import (
	"errors"

	"github.com/spf13/pflag"
)

// FileFlag is the name of the flag for the YAML file.
const FileFlag = "config"

// ReloadSocketFlag is the name of the flag for the socket that takes reload requests.
const ReloadSocketFlag = "reload-socket"

// Read returns the settings from the arguments of serve, the environment and the file. It
// skips arguments that are not flags, such as "serve" itself.
func Read(args []string) (Settings, error) {
	s := Default()
	flags := s.Flags()
	if err := flags.Parse(args); err != nil {
		return s, err
	}
	err := s.Fill(flags)
	return s, err
}

// Fill sets each setting that the command line did not give, from the environment or else from the
// file that --config names. It records where each setting came from, and returns all errors, not
// only the first.
func (s *Settings) Fill(flags *pflag.FlagSet) error {
	flags.VisitAll(func(f *pflag.Flag) {
		if f.Changed {
			s.sources[f.Name] = "--" + f.Name
		}
		if value, ok := f.Value.(interface{ isRepeated() bool }); ok && value.isRepeated() {
			s.Warnings = append(s.Warnings, "--"+f.Name+" was given more than once; using the last value")
		}
	})
	err := FillFromEnvironment(flags, s.sources)
	if s.ConfigFile != "" {
		err = errors.Join(err, s.fillFromFile(flags, s.ConfigFile))
	}
	s.Values = map[string]string{}
	flags.VisitAll(func(f *pflag.Flag) { s.Values[f.Name] = f.Value.String() })
	return err
}

// SetFlag sets f like the command line does.
func SetFlag(f *pflag.Flag, text string) error {
	f.Changed = true
	return f.Value.Set(text)
}

// source returns where a setting came from, for messages: --listen, P2PCACHE_LISTEN or conf.yaml:3:
// listen.
func (s Settings) source(name string) string {
	if place, ok := s.sources[name]; ok {
		return place
	}
	return flagOf(name)
}
