// Package config reads the settings of a node from flags, variables and a YAML file, and checks
// them.
//
// A new field of node.Config needs a flag in settings.go, from which its variable and its key in
// the file follow. It also needs a setter and a mention in node/config_env.go, a row in
// docs/reference.md, and cases in layers_test.go and node/integration/config_differing_test.go. If
// the node's messages name it, add it to ofField in internal/setting. To change on SIGHUP, it must
// be applied in reload.go of package serve, and listed in comparedSeparately there.
package config

import (
	"strconv"

	"github.com/rs/zerolog"
	"github.com/spf13/pflag"

	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/origin"
	"github.com/p2pcache/p2pcache/internal/pages"
	"github.com/p2pcache/p2pcache/internal/setting"
	"github.com/p2pcache/p2pcache/node"
)

const defaultLogLevel = "info"

// Values of --log-format.
const (
	LogConsole = "console"
	LogJSON    = "json"
)

// Settings are the settings of serve, whether they came from flags, variables or the file. Those of
// the node itself are in Config, which their flags write to.
type Settings struct {
	node.Config // what NodeConfig sets is empty here

	ConfigFile   string
	ReloadSocket string
	Admin        string
	Join, Peers  []string

	origin        string
	originOptions origin.Config   // for the origin in --origin; Spec is not used
	originTexts   []pages.Setting // originOptions as they were given
	groups        []groupSetting

	Memcached memcachedSettings

	secretFile      string
	clientTokenFile string

	LogFormat string
	LogLevel  zerolog.Level

	// Warnings are about the command line. They contain none of its values.
	Warnings []string

	OtherMachine bool              // true if the settings are only checked, perhaps for another machine
	sources      map[string]string // where each setting came from, by name
	filled       map[string]filled // the values of the file that had variables, by name
	Values       map[string]string // each setting as text, by name
}

// Default returns the settings of a node for which nothing is given.
func Default() Settings {
	return Settings{
		Config: node.Config{
			Listen:        setting.DefaultListen,
			Gossip:        setting.DefaultGossip,
			Cluster:       node.DefaultCluster,
			Weight:        node.DefaultWeight,
			GossipProfile: node.GossipLAN(),
			MaxMembers:    node.MaxMembers,
			DrainTimeout:  node.DefaultDrainTimeout,
		},
		sources:   map[string]string{},
		filled:    map[string]filled{},
		Memcached: memcachedSettings{SocketMode: defaultSocketMode},
		LogFormat: LogConsole,
		LogLevel:  zerolog.InfoLevel,
	}
}

// Flags returns a flag set with one flag for each setting. The names of the P2PCACHE_* variables
// and the keys of the file are derived from the flags' names.
func (s *Settings) Flags() *pflag.FlagSet {
	flags := pflag.NewFlagSet("serve", pflag.ContinueOnError)
	flags.SetNormalizeFunc(NormalizeFlag)
	s.addNodeFlags(flags)
	s.addGroupFlags(flags)
	s.addSecurityFlags(flags)
	s.Memcached.addFlags(flags)
	AddText(flags, &s.ConfigFile, FileFlag, "YAML configuration `FILE`; flags and environment variables override it")
	AddText(flags, &s.ReloadSocket, ReloadSocketFlag, "`PATH` of a Unix socket on which \"p2pcache config reload\" requests a reload and gets its outcome (default: none)")
	flags.Var(ParsedVar(&s.LogFormat, LogConsole, "FORMAT", setting.OneOf(LogConsole+" "+LogJSON)), "log-format",
		"log format: console or json")
	flags.Var(ParsedVar(&s.LogLevel, defaultLogLevel, "LEVEL", setting.ParseLevel), "log-level", "minimum log level: "+setting.LogLevels)
	return flags
}

func (s *Settings) addNodeFlags(flags *pflag.FlagSet) {
	AddText(flags, &s.Name, "name", "unique member `NAME`; keep it across restarts to keep the same keys (default: the advertised address)")
	AddText(flags, &s.Listen, "listen", "`HOST:PORT` for requests from members and clients; port 0 picks a free port")
	AddText(flags, &s.Admin, "admin", "serve the admin dashboard and metrics on `HOST:PORT` instead of --listen, and add pprof profiles (default: no profiles)")
	AddText(flags, &s.Gossip, "gossip", "`IP:PORT` for gossip, over UDP and TCP; port 0 picks a free port; off disables gossip", setting.NoGossip)
	AddText(flags, &s.Advertise, "advertise", "`IP`, or HOST:PORT, at which other members reach this one (default: the bound address)")
	AddText(flags, &s.AdvertiseGossip, "advertise-gossip", "`HOST:PORT` at which other members reach --gossip, if its port is mapped; either part may be omitted (default: the IP of --advertise, the port of --gossip)")
	AddText(flags, &s.BasePath, "base-path", "URL `PATH` for requests between members (default: /_gocache/, which is always served too)")
	flags.Var(textList{&s.Join}, "join", "seeds: the gossip addresses, `HOST:PORT,...`, of one or more members, or DNS names with their addresses or SRV records")
	flags.Var(textList{&s.Peers}, "peers", "static list of all members, `http://HOST:PORT,...`, instead of gossip; they are the seeds, and are named by their addresses")
	AddText(flags, &s.Cluster, "cluster", "cluster `LABEL`, the same on all members; gossip with a different label is rejected")
	flags.Var(ParsedVar(&s.GossipProfile, "lan", "PROFILE", setting.ParseGossipProfile), "gossip-profile",
		"failure detection timing: lan, wan or local, with optional overrides, as in wan,probe-interval=2s")
	flags.Var(ParsedVar(&s.MinMembers, "0", "N", setting.ParseMinMembers), "min-members",
		"0: caching and writes need a majority; 2 or more: also this many members; 1: a minority founds its own cluster, risking stale reads; reloaded on SIGHUP")
	AddSwitch(flags, &s.UncleanRecovery, "unclean-recovery",
		"keep the entries of groups without an origin when survivors found a new cluster, at the risk of stale reads")
	flags.Var(ParsedVar(&s.MaxMembers, strconv.Itoa(node.MaxMembers), "N", setting.ParseCount(node.MaxMembers)), "max-members",
		"maximum cluster size; further members are rejected")
	AddText(flags, &s.Zone, "zone", "this member's `ZONE`, such as a rack or data centre; a key's first replica is placed in a different zone than its owner")
	flags.Var(ParsedVar(&s.Weight, "1", "N", setting.ParseCount(node.MaxWeight)), "weight", "this member's share of the keys, relative to the other members' weights")
	flags.Var(ParsedVar(&s.DrainTimeout, node.DefaultDrainTimeout.String(), "DURATION", setting.ParsePositiveDuration), "drain-timeout",
		"time limit for a graceful shutdown: handoff, snapshot and leaving the cluster")
	AddText(flags, &s.SnapshotDir, "snapshot-dir", "`DIR` in which a stopping member saves the entries that it cannot hand off; one per member (default: none)")
	flags.Var(ParsedVar(&s.SnapshotMaxAge, "", "DURATION", setting.ParsePositiveDuration), "snapshot-max-age",
		"delete a snapshot older than this (default: "+node.DefaultSnapshotMaxAge.String()+", which applies only to groups with an origin)")
}

func (s *Settings) addGroupFlags(flags *pflag.FlagSet) {
	AddText(flags, &s.origin, "origin", "origin `SPEC` for groups without their own; see \"p2pcache help origins\" (default: demo, or none where a group or a file is given)", originWords...)
	flags.Var(groupsFlag{&s.groups}, "group", "define a group, its memory limit and its options; repeatable")
}

func (s *Settings) addSecurityFlags(flags *pflag.FlagSet) {
	AddText(flags, &s.secretFile, "secret-file", "`FILE` with the cluster secret, for authentication and encryption; secrets on further lines are also accepted, for rotation; reloaded on SIGHUP")
	AddEncryptionFlag(flags, &s.Encryption, "encrypt connections with the secret: auto, unless the other end has off; required, always; off, only if the other end requires it")
	AddText(flags, &s.ClientListen, "client-listen", "separate `HOST:PORT` for clients only, which requires no client certificate (default: on --listen)")
	AddText(flags, &s.clientTokenFile, "client-token-file", "`FILE` with the token that all clients need, also local ones, unless they have the secret; tokens on further lines are also accepted")
	AddTLSFlags(flags, &s.TLSFiles)
	AddSwitch(flags, &s.RequireAuth, "require-auth", "require the secret from local clients and operators even if there is no client token")
	AddSwitch(flags, &s.Insecure, "insecure", "allow listening on non-loopback addresses without a secret")
	AddSwitch(flags, &s.AllowForeignHTTP, "allow-foreign-http", "accept members whose HTTP address is a host name or differs from their gossip IP")
	AddSwitch(flags, &s.GroupcacheCompat, "groupcache-compat", "also speak the golang/groupcache protocol")
}

// AddTLSFlags adds the TLS flags that serve and the client commands share.
func AddTLSFlags(flags *pflag.FlagSet, f *node.TLSFiles) {
	AddText(flags, &f.Cert, "tls-cert", "PEM `FILE` with the TLS certificate and its chain; reloaded when it changes")
	AddText(flags, &f.Key, "tls-key", "PEM `FILE` with the certificate's private key")
	AddText(flags, &f.CA, "tls-ca", "PEM `FILE` with the CA certificates for verifying the other side; reloaded when it changes (default: the system's CAs)")
}

// AddSwitch adds a flag that may be given without a value to mean true.
func AddSwitch(flags *pflag.FlagSet, to *bool, name, usage string) {
	flags.Var(ParsedVar(to, "false", "bool", setting.ParseBool), name, usage)
	flags.Lookup(name).NoOptDefVal = "true"
}

// AddEncryptionFlag adds --encryption, which serve and the client commands share.
func AddEncryptionFlag(flags *pflag.FlagSet, to *node.Encryption, usage string) {
	flags.Var(ParsedVar(to, to.String(), "ENCRYPTION", setting.ParseEncryption), "encryption", usage)
}
