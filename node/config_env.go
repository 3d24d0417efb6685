package node

import (
	"cmp"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"strings"

	"github.com/rs/zerolog"

	"github.com/p2pcache/p2pcache/internal/setting"
	"github.com/p2pcache/p2pcache/membership"
	"github.com/p2pcache/p2pcache/node/internal/advertise"
)

// ConfigFromEnv returns a [Config] for [Start] from the environment. It reads these variables of
// "p2pcache serve", with the same syntax and the same errors. Each has the prefix P2PCACHE_:
//
//	identity   NAME, CLUSTER, ZONE, WEIGHT
//	addresses  LISTEN, GOSSIP, ADVERTISE, ADVERTISE_GOSSIP, CLIENT_LISTEN, BASE_PATH,
//	           ALLOW_FOREIGN_HTTP
//	members    JOIN, GOSSIP_PROFILE, MIN_MEMBERS, MAX_MEMBERS, UNCLEAN_RECOVERY
//	security   SECRET_FILE, CLIENT_TOKEN_FILE, REQUIRE_AUTH, ENCRYPTION, TLS_CERT, TLS_KEY, TLS_CA
//	shutdown   DRAIN_TIMEOUT, SNAPSHOT_DIR, SNAPSHOT_MAX_AGE
//	log        LOG_LEVEL
//
// Without a secret, seeds or an address, the member runs alone and opens no port. With a secret, it
// listens on all interfaces, at the ports 9999 and 7946, and finds its own address: see
// [Config.Advertise]. Without one, it listens only on loopback, and any other address is an error.
// If only one of LISTEN and GOSSIP is set, the other has its IP. On loopback, LISTEN defaults to a
// free port.
//
// The Logger writes to [slog.Default], from the level warn on unless LOG_LEVEL is set. It gets a
// warning for each other P2PCACHE_* variable, and for a secret that is easy to learn. PEERS is an
// error. Of the files, only the certificates are read again when they change.
func ConfigFromEnv() (Config, error) {
	env := environment{sources: map[string]string{}, logLevel: zerolog.WarnLevel}
	if err := env.read(); err != nil {
		return Config{}, fmt.Errorf("node: %w", err)
	}
	if err := env.Check(); err != nil {
		return Config{}, err
	}
	return env.Config, nil
}

// environment has the settings that the variables give.
type environment struct {
	Config
	secretFile, clientTokenFile string
	logLevel                    zerolog.Level
	sources                     map[string]string // the variable of each setting that was given
}

func (e *environment) setters() map[string]setting.Setter {
	return map[string]setting.Setter{
		"name":    textInto(&e.Name),
		"cluster": textInto(&e.Cluster),
		"zone":    textInto(&e.Zone),
		"weight":  parseInto(&e.Weight, setting.ParseCount(MaxWeight)),

		"listen":             textInto(&e.Listen),
		"gossip":             textInto(&e.Gossip),
		"advertise":          textInto(&e.Advertise),
		"advertise-gossip":   textInto(&e.AdvertiseGossip),
		"client-listen":      textInto(&e.ClientListen),
		"base-path":          textInto(&e.BasePath),
		"allow-foreign-http": parseInto(&e.AllowForeignHTTP, setting.ParseBool),

		"join":             parseInto(&e.Seeds, func(text string) ([]string, error) { return setting.SplitList(text), nil }),
		"gossip-profile":   parseInto(&e.GossipProfile, setting.ParseGossipProfile),
		"min-members":      parseInto(&e.MinMembers, setting.ParseMinMembers),
		"max-members":      parseInto(&e.MaxMembers, setting.ParseCount(MaxMembers)),
		"unclean-recovery": parseInto(&e.UncleanRecovery, setting.ParseBool),
		"peers":            func(string) error { return errStaticList },

		"secret-file":       textInto(&e.secretFile),
		"client-token-file": textInto(&e.clientTokenFile),
		"require-auth":      parseInto(&e.RequireAuth, setting.ParseBool),
		"encryption":        parseInto(&e.Encryption, setting.ParseEncryption),
		"tls-cert":          textInto(&e.TLSFiles.Cert),
		"tls-key":           textInto(&e.TLSFiles.Key),
		"tls-ca":            textInto(&e.TLSFiles.CA),

		"drain-timeout":    parseInto(&e.DrainTimeout, setting.ParsePositiveDuration),
		"snapshot-dir":     textInto(&e.SnapshotDir),
		"snapshot-max-age": parseInto(&e.SnapshotMaxAge, setting.ParsePositiveDuration),

		"log-level": parseInto(&e.logLevel, setting.ParseLevel),
	}
}

// errStaticList is no mere warning, because each member would be ready alone.
var errStaticList = errors.New("an embedded member reads no static member list; set P2PCACHE_JOIN, or call Node.SetPeers")

func textInto(to *string) setting.Setter {
	return parseInto(to, func(text string) (string, error) { return text, nil })
}

func parseInto[T any](to *T, parse func(string) (T, error)) setting.Setter {
	return func(text string) (err error) {
		*to, err = parse(text)
		return err
	}
}

func (e *environment) read() error {
	setters := e.setters()
	find := func(v setting.Variable) (string, setting.Setter) { return v.Setting(), setters[v.Setting()] }
	if err := setting.ReadEnvironment(find, e.sources); err != nil {
		return err
	}
	e.FieldNames = setting.FieldNames(setting.VariableOf)
	delete(e.FieldNames, "Insecure") // it has no variable here
	e.Logger = defaultLogger(e.logLevel)
	for _, v := range setting.Variables() {
		if setters[v.Setting()] == nil && !v.IsForOthers() {
			e.Logger.Warn().Msgf("ignoring unknown environment variable %s; node.ConfigFromEnv lists those of an embedded member", v.Name)
		}
	}

	m := e.member()
	errs := []error{m.CheckSeeds(), m.CheckAddresses(), e.readSecrets(m), m.CheckAuth(), m.CheckTLS(e.TLSFiles.Config)}
	if e.needsPorts() {
		e.Listen, e.Gossip = m.Listen, m.Gossip
	}
	if e.secretFile == "" && net.ParseIP(e.Advertise).IsGlobalUnicast() {
		errs = append(errs, m.ExposedError(m.Source("advertise"), e.Advertise))
	}
	if m.Gossip == setting.NoGossip {
		e.Gossip = ""
	}
	return errors.Join(errs...)
}

func (e *environment) member() setting.Member {
	listen, gossip := e.bindings()
	return setting.Member{
		Listen: listen, Gossip: gossip, Advertise: e.Advertise, ClientListen: e.ClientListen, Join: e.Seeds,
		SecretFile: e.secretFile, ClientTokenFile: e.clientTokenFile,
		TLSCert: e.TLSFiles.Cert, TLSKey: e.TLSFiles.Key, TLSCA: e.TLSFiles.CA,
		AllowForeignHTTP: e.AllowForeignHTTP, RequireAuth: e.RequireAuth, IsEmbedded: true,
		Source: func(name string) string { return cmp.Or(e.sources[name], setting.VariableOf(name)) },
	}
}

func (e *environment) readSecrets(m setting.Member) error {
	secrets, secretsErr := setting.ReadSecrets(m.Source("secret-file"), m.SecretFile)
	e.Secret, e.AcceptSecrets = secrets.Current(), secrets.Others()
	tokens, tokensErr := setting.ReadClientTokens(m.Source("client-token-file"), m.ClientTokenFile)
	if len(tokens) > 0 {
		e.ClientToken, e.AcceptClientTokens = tokens[0], tokens[1:]
	}
	m.WarnAboutSecrets(e.Logger, secrets, tokens)
	return errors.Join(secretsErr, tokensErr)
}

func (e *environment) isGossipOff() bool { return strings.EqualFold(e.Gossip, setting.NoGossip) }

func (e *environment) needsPorts() bool {
	gossips := e.Gossip != "" && !e.isGossipOff()
	return gossips || len(e.Seeds) > 0 || cmp.Or(e.secretFile, e.Listen, e.Advertise, e.AdvertiseGossip) != ""
}

// bindings returns Listen and Gossip with their defaults.
func (e *environment) bindings() (listen, gossip string) {
	ip := e.defaultIP()
	listenPort := netip.MustParseAddrPort(setting.DefaultListen).Port()
	if ip.IsLoopback() && e.Advertise == "" { // the other members are on this machine too
		listenPort = 0
	}
	listen = cmp.Or(e.Listen, netip.AddrPortFrom(ip, listenPort).String())
	if e.isGossipOff() {
		return listen, setting.NoGossip
	}
	return listen, cmp.Or(e.Gossip, netip.AddrPortFrom(ip, membership.DefaultPort).String())
}

// defaultIP returns the IP to bind for an address that was not given.
func (e *environment) defaultIP() netip.Addr {
	for _, given := range []string{e.Gossip, e.Listen} {
		if addr, err := netip.ParseAddrPort(given); err == nil && (e.secretFile != "" || addr.Addr().IsLoopback()) {
			return addr.Addr()
		}
	}
	advertised, _ := netip.ParseAddr(e.Advertise) // the zero Addr is not loopback
	switch {
	case advertised.IsLoopback():
		return advertised
	case e.secretFile == "", advertise.Host(e.Listen) == "localhost":
		return netip.MustParseAddrPort(setting.DefaultListen).Addr()
	}
	return netip.IPv4Unspecified() // it includes IPv6 if the advertised address needs that
}
