package serve

import (
	"cmp"
	"context"
	"crypto/rand"
	"crypto/sha256"
	"errors"
	"fmt"
	"log"
	"net"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync/atomic"
	"syscall"
	"time"
	"unicode"

	"github.com/rs/zerolog"

	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/config"
	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/memcached"
	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/mistake"
	"github.com/p2pcache/p2pcache/cmd/p2pcache/internal/traces"
	"github.com/p2pcache/p2pcache/internal/access"
	"github.com/p2pcache/p2pcache/internal/hook"
	"github.com/p2pcache/p2pcache/internal/pages"
	"github.com/p2pcache/p2pcache/internal/seedfault"
	"github.com/p2pcache/p2pcache/internal/setting"
	"github.com/p2pcache/p2pcache/node"
)

// firstJoinTimeout limits how long the node waits for a seed before it serves clients. So a node
// whose seeds are down reads through within a second. The strict probe does not depend on it.
const firstJoinTimeout = 750 * time.Millisecond

// compareTimeout limits how long a silent member delays the start, when it is asked for its groups.
const compareTimeout = 250 * time.Millisecond

// nodeStartGrace limits how long a signal waits for node.New, which may block on a TLS file. A node
// that is abandoned there counts as crashed, so this is far above the usual time.
const nodeStartGrace = 5 * time.Second

// tracesCloseTimeout limits how long the last traces may take to be sent.
const tracesCloseTimeout = 2 * time.Second

// server is a node with everything that belongs to it in this process.
type server struct {
	plan      config.Plan
	node      *node.Node
	listener  net.Listener
	admin     *adminServer // nil if there is no address for operators
	pages     *pages.Pages
	keys      *access.Keys        // protect the pages; nil without a secret
	args      []string            // command line arguments, for reading the settings again
	groups    map[string]*group   // by name
	traces    *traces.Tracer      // nil without a collector
	memcached []*memcached.Server // empty without --memcached
	logs      *nodeLog
	log       zerolog.Logger
	stop      *stopSignals
	problems  problems

	reloadSocket   *reloadSocket // nil without --reload-socket
	reloadRequests chan chan<- ReloadReply

	// hasGroups is closed when all groups are made. Members and clients wait for that. Before, the
	// node would refuse a value because its group is unknown.
	hasGroups chan struct{}

	// started is closed when the pages show the node, or never will.
	started chan struct{}

	// joined is closed when the node has joined, or has found that no seed answers. Clients wait
	// for that.
	joined chan struct{}

	settings atomic.Pointer[[]pages.Setting] // as the node runs with them

	hasGroupWithoutOrigin atomic.Bool // see noteGroups

	checkingOrigins atomic.Bool // the goroutine of checkOrigins is running

	originCerts *originCertificates

	tlsContent [sha256.Size]byte // of the TLS files when the settings were last read
}

// newServerFor checks the settings. It starts nothing.
func newServerFor(s config.Settings, logs *nodeLog) (*server, error) {
	p, err := s.Plan(logs.Logger)
	p.WarnAboutSecrets(logs.Logger) // even if something else is wrong
	if err != nil {
		return nil, err
	}
	return newServer(p, logs)
}

func newServer(p config.Plan, logs *nodeLog) (*server, error) {
	logger := logs.Logger
	keys, err := pageKeys(p)
	if err != nil {
		return nil, err
	}
	log.SetFlags(0) // the standard library logs to the same place
	log.SetOutput(logger)
	server := &server{plan: p, keys: keys, logs: logs, log: logger, tlsContent: contentOf(p.TLSFiles)}
	server.reloadRequests = make(chan chan<- ReloadReply)
	server.hasGroups, server.started, server.joined = make(chan struct{}), make(chan struct{}), make(chan struct{})
	server.settings.Store(new(p.Effective()))
	server.pages = pages.New(pages.Config{
		Keys: keys, Operator: p.Admin != "", CommandLine: commandLine(), Settings: func() []pages.Setting { return *server.settings.Load() },
	})
	server.warn()
	return server, nil
}

// pageKeys returns the keys that protect the node's pages. Without a secret, requests need no
// signature. But if clients must show a token, a random key makes sure that nobody can open the
// pages.
func pageKeys(p config.Plan) (*access.Keys, error) {
	if p.RequireAuth && len(p.Secrets.All) == 0 {
		return access.NewKeys([]byte(rand.Text()))
	}
	return access.NewKeys(p.Secrets.All...)
}

// startAll opens the ports and creates the groups. The node then serves members and probes, but no
// clients yet. It comes after the other ports, so that a port in use leaves its snapshot untouched.
func (s *server) startAll() error {
	defer close(s.started)
	s.originCerts = watchOriginCertificates(s.plan.Groups, s.log)
	if err := s.startAdmin(); err != nil {
		return err
	}
	if err := s.startReloadSocket(); err != nil {
		return err
	}
	forMemcached, err := s.listenForMemcached()
	if err != nil {
		return err
	}
	if err := s.startCache(forMemcached); err != nil {
		closeListeners(forMemcached)
		return err
	}
	s.startMemcached(forMemcached)
	return nil
}

// startCache starts the node and creates its groups.
func (s *server) startCache(forMemcached []memcachedListener) error {
	if err := s.startNode(); err != nil {
		return err
	}
	s.logs.name.set(s.node.Self().Name)
	s.logStart(forMemcached)
	node.AddStats(s.node, s.originCerts.addTo)
	node.AddStats(s.node, s.problems.addTo)
	if err := s.startTraces(); err != nil {
		return err
	}
	if err := s.makeGroups(); err != nil {
		return err
	}
	close(s.hasGroups)
	s.noteGroups()
	s.pages.Show(probedNode{pages.Of(s.node), s}, s.log)
	return nil
}

// logStart logs the first line, and then those that were held back for it.
func (s *server) logStart(forMemcached []memcachedListener) {
	version, revision := pages.Build()
	line := s.logs.first.Info().Str("version", version)
	if revision != "" {
		line.Str("revision", revision)
	}
	line.Stringer("listen", s.listener.Addr()).Str("advertise", s.node.Self().HTTPAddr).Str("gossip", s.gossipAddr())
	if s.admin != nil {
		line.Stringer("admin", s.admin.listener.Addr())
	}
	if addr := s.node.ClientAddr(); addr != "" {
		line.Str("client_listen", addr)
	}
	var addrs []string
	for _, l := range forMemcached {
		addrs = append(addrs, l.Addr().String())
	}
	if len(addrs) > 0 {
		line.Strs("memcached", addrs)
	}
	line.Int("groups", len(s.plan.Groups)).Msg("starting p2pcache member")
	s.logs.hold.release()
}

// warn logs settings that are allowed, but dangerous or probably not meant.
func (s *server) warn() {
	for _, warning := range slices.Concat(config.Misspelt(false), s.plan.Warnings) {
		s.log.Warn().Msg(warning)
	}
	if len(s.plan.Groups) == 0 {
		s.log.Warn().Str("file", s.plan.ConfigFile).Msg("no cache groups are configured, so this member caches nothing; add one to the configuration file, such as groups: {pages: 64MiB}")
	}
	if s.plan.Insecure && s.plan.Secrets.Current() == nil && len(s.plan.Tokens) == 0 {
		s.log.Warn().Msg("running without a cluster secret: anyone who can reach this member can read and modify the cache; set --secret-file on all members")
	}
	s.warnAboutEncryption()
}

// warnAboutEncryption logs the traffic that stays unencrypted where its user may not expect that.
func (s *server) warnAboutEncryption() {
	hasSecret := s.plan.Secrets.Current() != nil
	switch {
	case s.plan.TLSFiles != node.TLSFiles{}:
	case !hasSecret && s.plan.Insecure:
		s.log.Warn().Msg("traffic between members is not encrypted; set --secret-file on all members to encrypt it")
	case hasSecret && s.plan.Encryption == node.EncryptionOff:
		s.log.Warn().Msg("--encryption is off: keys and values can be read and altered on the network, unless the other end requires encryption")
	case s.plan.Encryption == node.EncryptionRequired && len(s.plan.Tokens) > 0:
		s.log.Warn().Msg("--encryption required does not apply to clients with a token; set --tls-cert to encrypt their traffic")
	}
}

// startNode starts the node, which answers only probes so far.
func (s *server) startNode() (err error) {
	if s.listener, err = s.plan.Open("listen", s.plan.Listen); err != nil {
		return err
	}
	cfg := s.plan.NodeConfig(s.listener, http.HandlerFunc(s.servePage), s.log)
	cfg.HoldRequests, cfg.HoldClients, cfg.BeforeClose = s.hasGroups, s.joined, s.closeMemcached
	cfg.Seeds = s.plan.Join // the node advertises the address from which it reaches them
	hook.Set(&cfg, hook.Config{ExpectsPeers: len(s.plan.Peers) > 0})
	s.node, err = interruptible(s.stop.ctx, nodeStartGrace, func() (*node.Node, error) { return node.New(cfg) })
	if err != nil {
		s.listener.Close()
		return s.nodeError(err)
	}
	if s.plan.Secrets.Current() != nil {
		s.keys.SendThrough(hook.Of(s.node))
	}
	if addr := s.node.ClientAddr(); addr != "" {
		s.log.Info().Str("addr", addr).Msg("listening for clients")
	}
	return nil
}

// servePage serves the pages on the node's addresses. All but the probes wait until the node has
// started, so that members and commands are not refused meanwhile.
func (s *server) servePage(w http.ResponseWriter, r *http.Request) {
	if !pages.IsProbe(r) {
		s.awaitStart(r.Context())
	}
	s.pages.ServeHTTP(w, r)
}

// awaitStart returns when the pages show the node or never will, or when ctx ends.
func (s *server) awaitStart(ctx context.Context) {
	select {
	case <-s.started:
	case <-ctx.Done():
	}
}

// startTraces fails only because of a signal. The exporter may read certificates.
func (s *server) startTraces() (err error) {
	warn := func(err error) { s.log.Warn().Err(err).Msg("OpenTelemetry tracing error") }
	traces.WarnOfIgnored(warn)
	if !traces.Wanted() {
		return nil
	}
	version, _ := pages.Build()
	s.traces, err = interruptible(s.stop.ctx, 0, func() (*traces.Tracer, error) {
		return traces.Start(context.Background(), s.node.Self().Name, version, warn), nil
	})
	return err
}

// nodeError makes err a usage error, unless the operating system or another process caused it.
func (s *server) nodeError(err error) error {
	if errors.Is(err, node.ErrSnapshotDirInUse) {
		return fmt.Errorf("snapshot directory %s is in use by another member; give each member its own --snapshot-dir", s.plan.SnapshotDir)
	}
	if config.IsInUse(err) {
		return s.inUse(err)
	}
	if _, system := errors.AsType[syscall.Errno](err); system {
		return err
	}
	return mistake.Errorf("%w", err)
}

// inUse returns an error that names the flag whose port is in use. It cannot be --listen, because
// that port was opened already.
func (s *server) inUse(err error) error {
	if s.plan.ClientListen != "" {
		l, clientsErr := s.plan.Open("client-listen", s.plan.ClientListen)
		if clientsErr != nil {
			return clientsErr
		}
		l.Close()
	}
	return config.PortError("gossip", s.plan.Gossip, err)
}

// close stops everything that was started, without handing over entries.
func (s *server) close() {
	s.closeMemcached(context.Background()) // first, because its clients need the node
	if s.node != nil {
		s.node.Close() // an error only names loads that still run, and the process is about to end
	}
	s.pages.Close()
	s.admin.close()
	s.reloadSocket.close()
	s.originCerts.close()
	ctx, cancel := context.WithTimeout(context.Background(), tracesCloseTimeout)
	defer cancel()
	if err := s.traces.Close(ctx); err != nil {
		s.log.Warn().Err(err).Msg("failed to export the remaining traces before exit")
	}
}

// join joins the members that the settings name. It is no error if none of them answers: the node
// reads through and keeps trying.
func (s *server) join() error {
	if len(s.plan.Peers) > 0 {
		if err := s.node.SetPeers(s.plan.Peers...); err != nil {
			return mistake.Errorf("--peers: %w", err)
		}
		s.logs.name.set(s.node.Self().Name)
		return s.checkListed()
	}
	if len(s.plan.Join) == 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(context.Background(), firstJoinTimeout)
	defer cancel()
	err := s.node.Join(ctx, s.seeds()...)
	var taken *node.NameTakenError
	switch {
	case errors.As(err, &taken):
		s.log.Error().Err(err).Msg("member name is already in use; this member only forwards requests until the name is free; set a unique --name")
	case err != nil:
		s.warnAboutSeeds(err)
	}
	return nil
}

// checkObjects fails if the node must not serve, because other members disagree on whether a group
// holds objects.
func (s *server) checkObjects() error {
	ctx, cancel := context.WithTimeout(context.Background(), compareTimeout)
	defer cancel()
	if err := s.pages.CheckObjects(ctx); err != nil {
		return mistake.Errorf(`%w; set the group option "chunk" on all members or on none, or rename the group`, err)
	}
	return nil
}

// seeds returns the seeds without duplicates. If there are more than a node can remember, it
// returns the first ones and logs a warning.
func (s *server) seeds() []string {
	seen := map[string]bool{}
	all := slices.DeleteFunc(slices.Clone(s.plan.Join), func(seed string) bool {
		known := seen[seed]
		seen[seed] = true
		return known
	})
	if len(all) <= node.MaxSeeds {
		return all
	}
	s.log.Warn().Int("seeds", len(all)).Int("kept", node.MaxSeeds).
		Msgf("too many seeds in --join; ignoring %s and all later ones", all[node.MaxSeeds])
	return all[:node.MaxSeeds]
}

// checkListed fails if --peers does not list this member. The others would not count it as a
// seed, so the members would disagree on who may found a cluster.
func (s *server) checkListed() error {
	self := s.node.Self().Name
	for _, peer := range s.plan.Peers {
		if addr := strings.TrimSuffix(peer, "/"); addr[strings.LastIndexByte(addr, '/')+1:] == self {
			return nil
		}
	}
	return mistake.Errorf("--peers does not list this member; add %s to --peers on all members, "+
		"or set --advertise to the address that is listed", self)
}

// warnAboutSeeds logs why no seed answered in time. If there are other members, the node joined
// them in another way or a moment later. Then the only problem left is a seed that will never
// answer.
func (s *server) warnAboutSeeds(err error) {
	what, alone := "cannot join any seed; reading through and retrying", len(s.node.Members()) < 2
	if errors.Is(err, seedfault.ErrMemberHTTP) {
		err = fmt.Errorf("%w; --join needs the seed's --gossip address, not its --listen address", err)
		if !alone {
			what = "joined the cluster, but a seed in --join is not a gossip address"
		}
	} else if !alone {
		return
	}
	s.log.Warn().Err(err).Strs("seeds", s.plan.Join).Msg(what)
}

// readyLine returns the line that tells scripts the name and the real addresses of the node.
func (s *server) readyLine() string {
	return fmt.Sprintf("ready name=%s listen=%s gossip=%s", oneWord(s.node.Self().Name), s.listener.Addr(), s.gossipAddr())
}

func (s *server) gossipAddr() string { return cmp.Or(s.node.Self().GossipAddr, setting.NoGossip) }

// oneWord returns text unchanged if it can be read from a list of NAME=VALUE pairs, and quoted
// otherwise.
func oneWord(text string) string {
	if strings.ContainsFunc(text, func(r rune) bool { return r == '"' || unicode.IsSpace(r) || !unicode.IsPrint(r) }) {
		return strconv.Quote(text)
	}
	return text
}
