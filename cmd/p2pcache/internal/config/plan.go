package config

import (
	"cmp"
	"errors"
	"net"
	"net/http"
	"slices"

	"github.com/rs/zerolog"

	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/mistake"
	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/origin"
	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/traces"
	"github.com/p2pcache/p2pcache/internal/setting"
	"github.com/p2pcache/p2pcache/node"
)

// Plan holds validated settings, and everything that serve derives from them.
type Plan struct {
	Settings
	Secrets setting.Secrets
	Tokens  []string       // for outside clients; empty if they need none
	Groups  []PlannedGroup // the groups of settings, with their loaders
}

// PlannedGroup is a group and its loader.
type PlannedGroup struct {
	groupSetting
	Load    node.Loader    // nil if the group has no origin, or is one of objects
	Objects origin.Objects // nil unless it is a group of objects
	From    origin.Config

	// OriginTLS are the files that Load or Objects use, or nil. Groups with one origin share them.
	OriginTLS *origin.TLSFiles

	place string // where the group was given, unless its texts say so
}

// Plan validates the settings as a whole and returns all problems at once. It opens only the files
// that the settings name.
func (s Settings) Plan(log zerolog.Logger) (Plan, error) {
	s, err := s.validated()
	errs := []error{err}
	member := s.member()
	secrets, err := setting.ReadSecrets(s.source("secret-file"), s.secretFile)
	errs = append(errs, s.hideVariables("secret-file", err)) // the variable may hold the secret itself
	if err == nil {
		errs = append(errs, mistake.Mark(member.CheckAddresses()))
	}
	tokens, err := setting.ReadClientTokens(s.source("client-token-file"), s.clientTokenFile)
	errs = append(errs, s.hideVariables("client-token-file", err), mistake.Mark(member.CheckAuth()))
	errs = append(errs, s.hideVariables("tls-key", member.CheckTLS(s.TLSFiles.Config)), s.checkMemcached(), s.checkReloadSocket())
	groups, err := s.planGroups(log)
	errs = append(errs, err)
	p := Plan{s, secrets, tokens, groups}
	if err := errors.Join(errs...); err != nil {
		return p, err
	}
	return p, p.checkNode()
}

func (s Settings) member() setting.Member {
	return setting.Member{
		Listen: s.Listen, Gossip: s.Gossip, Advertise: s.Advertise, Admin: s.Admin, ClientListen: s.ClientListen,
		Memcached: slices.DeleteFunc(slices.Clone(s.Memcached.Addrs), IsSocketPath), Join: s.Join,
		SecretFile: s.secretFile, ClientTokenFile: s.clientTokenFile,
		TLSCert: s.TLSFiles.Cert, TLSKey: s.TLSFiles.Key, TLSCA: s.TLSFiles.CA,
		Insecure: s.Insecure, AllowForeignHTTP: s.AllowForeignHTTP, RequireAuth: s.RequireAuth,
		HasPeers: len(s.Peers) > 0, OtherMachine: s.OtherMachine, Source: s.source,
	}
}

// hideVariables returns the error of a setting without the contents of its variables.
func (s Settings) hideVariables(name string, err error) error {
	return s.filled[name].used.HideError(mistake.Mark(err))
}

// WarnAboutSecrets logs a warning for secrets that are easy to learn.
func (p Plan) WarnAboutSecrets(log zerolog.Logger) {
	p.member().WarnAboutSecrets(log, p.Secrets, p.Tokens)
}

// checkNode reports settings that the node would refuse at its start.
func (p Plan) checkNode() error {
	if err := p.NodeConfig(nil, nil, zerolog.Nop()).Check(); err != nil {
		return mistake.Errorf("%w", err)
	}
	return nil
}

// validated returns the settings with default groups and origin, and an error for settings that
// contradict each other.
func (s Settings) validated() (Settings, error) {
	var errs []error
	switch {
	case len(s.Peers) > 0 && len(s.Join) > 0:
		errs = append(errs, mistake.Errorf("%s and %s are mutually exclusive; use either a static member list or gossip seeds", s.source("peers"), s.source("join")))
	case len(s.Peers) > 0 && s.Weight != node.DefaultWeight:
		errs = append(errs, mistake.Errorf("%s cannot be combined with %s: all members of a static list have the same weight", s.source("peers"), s.source("weight")))
	case s.Gossip == setting.NoGossip && len(s.Join) > 0:
		errs = append(errs, mistake.Errorf("%s requires gossip; remove %s %s, or list all members with --peers instead", s.source("join"), s.source("gossip"), setting.NoGossip))
	}
	if len(s.Peers) > 0 {
		s.Gossip = setting.NoGossip
	}
	errs = append(errs, mistake.Mark(s.member().CheckSeeds()))
	for _, peer := range s.Peers {
		if err := node.CheckPeer(peer, s.TLSFiles != node.TLSFiles{}); err != nil {
			errs = append(errs, mistake.Errorf("%s: %w", s.source("peers"), err))
		}
	}
	s, err := s.withDefaultOrigin()
	return s, errors.Join(append(errs, err)...)
}

// withDefaultOrigin chooses the origin and the groups if they were not given. With a file, there is
// no demo: somebody whose groups are missing there would not notice it.
func (s Settings) withDefaultOrigin() (Settings, error) {
	given := s.origin != ""
	switch {
	case given:
	case len(s.groups) > 0 || s.ConfigFile != "":
		s.origin = "none"
	default:
		s.origin = "demo"
	}
	switch {
	case len(s.groups) > 0:
	case s.origin == "demo":
		s.groups = []groupSetting{{Name: origin.DemoGroup}}
	case given:
		return s, mistake.Errorf("%s %s: no cache group is defined for this origin; add --group NAME=SIZE, such as --group pages=64MiB", s.source("origin"), s.sharedOrigin().Shown())
	}
	return s, nil
}

// planGroups creates the loaders of the groups, and checks that a node accepts the groups.
func (s Settings) planGroups(log zerolog.Logger) ([]PlannedGroup, error) {
	var errs []error
	origins := &origins{Settings: s, log: log}
	groups := make([]PlannedGroup, len(s.groups))
	for i, g := range s.groups {
		g.Config.FieldNames = optionOfField
		groups[i].groupSetting = g
		groups[i].From, groups[i].place = s.originOf(g), s.placeOf(GroupKey)
		errs = append(errs, origins.connect(&groups[i]))
		if 2*int64(g.Chunk) >= g.Config.MaxBytes && g.Chunk > 0 {
			errs = append(errs, mistake.Errorf(`%s: option "chunk" must be less than half of the group's size; lower it, or raise the size`, g.Where()))
		}
		if err := node.CheckGroup(g.Name, g.Config); err != nil {
			errs = append(errs, mistake.Errorf("%s: %w", g.Where(), err))
		}
	}
	return groups, errors.Join(errs...)
}

// IsDefault reports whether nobody has given the group. One that is given has a size.
func (g groupSetting) IsDefault() bool { return g.Config.MaxBytes == 0 }

// Where returns where the group was given, for messages.
func (g groupSetting) Where() string { return cmp.Or(g.source, "--group "+g.Name) }

// ProvisionalName returns the node's name for log lines until the node has chosen its own.
func (s Settings) ProvisionalName() string { return cmp.Or(s.Name, s.Listen) }

// NodeConfig returns the node's configuration. Flags have written most of it.
func (p Plan) NodeConfig(l net.Listener, pages http.Handler, log zerolog.Logger) node.Config {
	c := p.Config
	if l != nil {
		c.Listen, c.Listener = "", l
	}
	if c.Gossip == setting.NoGossip {
		c.Gossip = ""
	}
	c.Secret, c.AcceptSecrets = p.Secrets.Current(), p.Secrets.Others()
	if len(p.Tokens) > 0 {
		c.ClientToken, c.AcceptClientTokens = p.Tokens[0], p.Tokens[1:]
	}
	c.Fallback, c.Logger, c.FieldNames = pages, log, flagOfField
	if traces.Wanted() {
		c.RequestContext, c.TraceParent = traces.Continue, traces.Parent
	}
	return c
}
