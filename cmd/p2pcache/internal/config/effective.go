package config

import (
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
			if text.Source == "" {
				text.Source = p.placeOf(GroupKey)
			}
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

// AfterReload returns the settings after a reload. Those that need a restart are as before. They
// are named as apply does: "weight" or "group pages".
func AfterReload(before, fresh []pages.Setting, needRestart []string) []pages.Setting {
	kept := func(s pages.Setting) bool {
		return slices.ContainsFunc(needRestart, func(name string) bool {
			group, isGroup := strings.CutPrefix(name, "group ")
			return s.Name == name || isGroup && strings.HasPrefix(s.Name+".", groupsKey+"."+group+".")
		})
	}
	changed := func(s pages.Setting) bool { return !kept(s) }
	return append(slices.DeleteFunc(slices.Clone(fresh), kept), slices.DeleteFunc(slices.Clone(before), changed)...)
}
