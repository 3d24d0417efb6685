package config

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/rs/zerolog"

	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/mistake"
	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/origin"
	"github.com/p2pcache/p2pcache/node"
)

// originWords are the origins that have only a name.
var originWords = []string{"demo", "none"}

// origins creates the origins of the groups. Groups without an origin of their own share one.
type origins struct {
	Settings
	log    zerolog.Logger
	shared origin.Origin // nil until a group needs it
	failed bool          // creating the shared origin failed, and the error was reported
}

// originOf returns the configuration of a group's origin.
func (s Settings) originOf(g groupSetting) origin.Config {
	if g.origin != nil {
		return *g.origin
	}
	return s.sharedOrigin()
}

// givesObjects reports whether a group's origin is that of a group of objects.
func (s Settings) givesObjects(g groupSetting) bool {
	sharesObjects := func(other groupSetting) bool { return other.origin == nil && other.Chunk > 0 }
	return g.Chunk > 0 || g.origin == nil && slices.ContainsFunc(s.groups, sharesObjects)
}

// sharedOrigin returns the configuration of the origin for groups that have none of their own.
func (s Settings) sharedOrigin() origin.Config {
	config := s.originOptions
	config.Spec = s.origin
	if value, ok := s.filled[OriginKey]; ok {
		config.Written, config.Variables = value.written, value.used
	}
	return config
}

// connect sets a group's OriginID, and its Load or Objects unless it has no origin.
func (o *origins) connect(g *PlannedGroup) error {
	from, place, err := o.origin(g.groupSetting)
	if from == nil || err != nil {
		return err
	}
	if query := g.From.Query; query != "" && query != origin.RefuseQuery && !o.givesObjects(g.groupSetting) {
		return mistake.Errorf(`%s: option "query: %s" is only for groups that cache large objects; set the option "chunk" on group %s, or remove "query"`, place, query, g.Name)
	}
	g.Config.OriginID = from.ID(g.Name)
	g.OriginTLS = from.TLSFiles()
	if g.Chunk > 0 {
		g.Objects, err = from.Objects(g.Name)
	} else {
		g.Load, err = from.Loader(g.Name, cmp.Or(g.Config.MaxValueBytes, node.DefaultMaxValueBytes))
	}
	g.Config.Errors = []error{origin.ErrThrottled}
	if g.Load != nil { // so that clients of every member are told this cause
		g.Config.Errors = append(g.Config.Errors, node.ErrTooLarge)
	}
	if err != nil {
		return mistake.Errorf("%s: %w", place, err)
	}
	return nil
}

// origin returns the origin of a group, and where it was given. It returns nil and no error if the
// shared origin has failed before.
func (o *origins) origin(g groupSetting) (from origin.Origin, place string, err error) {
	config := o.originOf(g)
	if g.origin != nil {
		place = g.Where() + "." + OriginKey
		if from, err = origin.New(config, o.log); err != nil {
			err = mistake.Errorf("%s %q: %w", place, config.Shown(), err)
		}
		return from, place, err
	}
	place = fmt.Sprintf("%s %q", o.source(OriginKey), config.Shown())
	if o.shared == nil && !o.failed {
		if o.shared, err = origin.New(config, o.log); err != nil {
			o.failed = true
			return nil, place, mistake.Errorf("%s: %w", place, err)
		}
	}
	return o.shared, place, nil
}
