package config

import (
	"time"

	"github.com/p2pcache/p2pcache/internal/setting"
	"github.com/p2pcache/p2pcache/node"
)

// The names of the fields of node.Config and node.GroupConfig in messages.
var FlagOfField, OptionOfField = flagOfField, optionOfField

// ParseGroup parses a value of --group.
func ParseGroup(text string) (name string, config node.GroupConfig, err error) {
	g, err := parseGroup(text)
	return g.Name, g.Config, err
}

// Resolved are the settings that serve derives from its arguments, the environment and the file.
type Resolved struct {
	Flags  map[string]string // textual value of each flag
	Origin string
	Gossip string
	Groups []string
	Join   []string

	ProbeInterval time.Duration
}

// Resolve returns the settings of serve with these arguments.
func Resolve(args ...string) (Resolved, error) {
	s, err := Read(args)
	if err != nil {
		return Resolved{}, err
	}
	s, err = s.validated()
	resolved := Resolved{Flags: s.Values, Origin: s.origin, Gossip: s.Gossip, Join: s.Join, ProbeInterval: s.GossipProfile.ProbeInterval}
	resolved.Groups = groupsFlag{&s.groups}.GetSlice()
	return resolved, err
}

// Synonyms is synonyms.
var Synonyms = synonyms

// OptionNames are the names of all options of groups and origins.
var OptionNames = setting.SplitList("size," + groupOptions + "," + originOptions)
