// Package config reads the settings of a node from flags, variables and a YAML file, and checks
// them. Flags write to node.Config directly, so a new one takes one line.
package config

import (
	"strconv"

	"github.com/rs/zerolog"
	"github.com/spf13/pflag"

	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/origin"
	"github.com/p2pcache/p2pcache/internal/pages"
	"github.com/p2pcache/p2pcache/node"
)

// Defaults of serve.
const (
	DefaultListen   = "127.0.0.1:9999"
	defaultGossip   = "127.0.0.1:7946"
	defaultLogLevel = "info"

	// NoGossip is the value of --gossip for a node that does not gossip. The ready line shows it as
	// well.
	NoGossip = "off"
)

// Values of --log-format.
const (
	LogConsole = "console"
	LogJSON    = "json"
)

// Settings are the settings of serve, whether they came from flags, variables or the file. Those of
// the node itself are in Config, which their flags write to.
type Settings struct {
	node.Config // what NodeConfig sets is empty here

	ConfigFile  string
	Admin       string
	Join, Peers []string

	origin        string
	originOptions origin.Config   // for the origin in --origin; Spec is not used
	originTexts   []pages.Setting // originOptions as they were given
	groups        []groupSetting

	Memcached memcachedSettings

	secretFile      string
	clientTokenFile string

	LogFormat string
	LogLevel  zerolog.Level

	OtherMachine bool              // true if the settings are only checked, perhaps for another machine
	sources      map[string]string // where each setting came from, by name
	filled       map[string]filled // the values of the file that had variables, by name
	Values       map[string]string // each setting as text, by name
}

// Default returns the settings of a node for which nothing is given.
func Default() Settings {
	return Settings{
		Config: node.Config{
			Listen:        DefaultListen,
			Gossip:        defaultGossip,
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
	AddText(flags, &s.ConfigFile, FileFlag, "YAML `FILE` with the settings that no flag or variable gives")
	flags.Var(ParsedVar(&s.LogFormat, LogConsole, "FORMAT", oneOf(LogConsole+" "+LogJSON)), "log-format",
		"how log lines look: console or json")
	flags.Var(ParsedVar(&s.LogLevel, defaultLogLevel, "LEVEL", parseLevel), "log-level", "the least that is logged: "+LogLevels)
	return flags
}

func (s *Settings) addNodeFlags(flags *pflag.FlagSet) {
	AddText(flags, &s.Name, "name", "`NAME` on the ring, kept over restarts (default: the advertised address)")
	AddText(flags, &s.Listen, "listen", "`HOST:PORT` to serve on; port 0 picks a free one")
	AddText(flags, &s.Admin, "admin", "`HOST:PORT` for operators: the page, metrics and profiles are there and not on --listen (default: no profiles)")
	AddText(flags, &s.Gossip, "gossip", "`IP:PORT` to gossip on, UDP and TCP; port 0 picks a free one; off: it finds nobody and is not found", NoGossip)
	AddText(flags, &s.Advertise, "advertise", "`IP` that others reach this member by (default: the one it binds)")
	AddText(flags, &s.BasePath, "base-path", "`PATH` under which all members ask each other (default: /_gocache/, which is served in any case)")
	flags.Var(textList{&s.Join}, "join", "gossip addresses, `HOST:PORT,...`, of any members")
	flags.Var(textList{&s.Peers}, "peers", "all members by hand, `http://HOST:PORT,...`, instead of gossip; each is named by its address")
	AddText(flags, &s.Cluster, "cluster", "`LABEL` that all members share; gossip with another one is refused")
	flags.Var(ParsedVar(&s.GossipProfile, "lan", "PROFILE", parseGossipProfile), "gossip-profile",
		"how eagerly members watch each other: lan, wan or local, and changes to it, as in wan,probe-interval=2s")
	flags.Var(ParsedVar(&s.MaxMembers, strconv.Itoa(node.MaxMembers), "N", ParseCount(node.MaxMembers)), "max-members",
		"most members there may be; gossip that tells of more is refused")
	AddText(flags, &s.Zone, "zone", "`ZONE`, such as a rack or data centre, that the member stands in; replicas are kept in different ones")
	flags.Var(ParsedVar(&s.Weight, "1", "N", ParseCount(node.MaxWeight)), "weight", "share of the keys against the others'")
	flags.Var(ParsedVar(&s.DrainTimeout, node.DefaultDrainTimeout.String(), "DURATION", ParsePositiveDuration), "drain-timeout",
		"longest time to hand over, save and leave when told to stop")
	AddText(flags, &s.SnapshotDir, "snapshot-dir", "`DIR` of this member alone, in which it saves what it cannot hand over, for its next start (default: none)")
	flags.Var(ParsedVar(&s.SnapshotMaxAge, node.DefaultSnapshotMaxAge.String(), "DURATION", ParsePositiveDuration), "snapshot-max-age",
		"an older snapshot is not used")
}

func (s *Settings) addGroupFlags(flags *pflag.FlagSet) {
	AddText(flags, &s.origin, "origin", "where values come from, one of the origins above as `SPEC` (default: demo, or none where a group or a file is given)", originWords...)
	flags.Var(groupsFlag{&s.groups}, "group", "a group and its memory; may be given several times")
}

func (s *Settings) addSecurityFlags(flags *pflag.FlagSet) {
	AddText(flags, &s.secretFile, "secret-file", "`FILE` with the secret that all members share; more lines are secrets to accept as well; SIGHUP reads it again")
	AddText(flags, &s.ClientListen, "client-listen", "`HOST:PORT` for outside clients alone, who need no certificate there (default: on --listen)")
	AddText(flags, &s.clientTokenFile, "client-token-file", "`FILE` with the token that clients on other machines must show, unless they have the secret; further lines are accepted too")
	AddTLSFlags(flags, &s.TLSFiles)
	AddSwitch(flags, &s.RequireAuth, "require-auth", "ask clients and operators on this machine for the secret or the token as well")
	AddSwitch(flags, &s.Insecure, "insecure", "serve others than this machine without a secret")
	AddSwitch(flags, &s.AllowForeignHTTP, "allow-foreign-http", "accept members that serve on a name, or on another IP than they gossip on")
	AddSwitch(flags, &s.GroupcacheCompat, "groupcache-compat", "answer golang/groupcache's clients as it would")
}

// AddTLSFlags adds the TLS flags that serve and the client commands share.
func AddTLSFlags(flags *pflag.FlagSet, f *node.TLSFiles) {
	AddText(flags, &f.Cert, "tls-cert", "`FILE` with a certificate and its chain, in PEM; read again when it changes")
	AddText(flags, &f.Key, "tls-key", "`FILE` with the certificate's private key")
	AddText(flags, &f.CA, "tls-ca", "`FILE` with the authorities that the others' certificates must be of; read again when it changes (default: this machine's)")
}

// AddSwitch adds a flag that may be given without a value to mean true.
func AddSwitch(flags *pflag.FlagSet, to *bool, name, usage string) {
	flags.Var(ParsedVar(to, "false", "bool", parseBool), name, usage)
	flags.Lookup(name).NoOptDefVal = "true"
}
