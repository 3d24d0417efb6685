package config

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/sanitize"
	"github.com/p2pcache/p2pcache/internal/pages"
)

// Effective returns all settings with the values that a node runs with, and where each was given.
// Passwords are hidden. Groups and their options follow the other settings.
func (p Plan) Effective() (all []pages.Setting) {
	for _, name := range slices.Sorted(maps.Keys(p.Values)) {
		value := p.Values[name]
		switch name {
		case GroupKey:
			continue
		case OriginKey:
			value = p.sharedOrigin().Shown()
		case "gossip":
			value = p.Gossip
		}
		all = append(all, pages.Setting{Name: name, Value: sanitize.Argument(value), Source: p.placeOf(name)})
	}
	all = append(all, p.originTexts...)
	for _, g := range p.Groups {
		for _, text := range g.texts {
			text.Source = cmp.Or(text.Source, g.place)
			all = append(all, text)
		}
	}
	return all
}

// placeOf returns where a setting was given: a flag, a variable, a line of the file, or "default".
func (s Settings) placeOf(name string) string {
	source, given := s.sources[name]
	if !given {
		return "default"
	}
	return strings.TrimSuffix(source, ": "+name)
}

// AfterReload returns the settings of a node that has reloaded p, and now has the running groups.
// The settings that need a restart are as before.
func (p Plan) AfterReload(before []pages.Setting, running []PlannedGroup, needRestart []string) []pages.Setting {
	p.Groups = running
	all := p.Effective()
	for _, was := range before {
		if !slices.Contains(needRestart, was.Name) {
			continue
		}
		if i := slices.IndexFunc(all, func(s pages.Setting) bool { return s.Name == was.Name }); i >= 0 {
			all[i] = was
		}
	}
	return all
}
