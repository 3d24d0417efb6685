//go:build linux

package scenario

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"hash/fnv"
	"math/rand/v2"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"time"

	"github.com/p2pcache/p2pcache/scripts/chaos/internal/cluster"
	"github.com/p2pcache/p2pcache/scripts/chaos/internal/load"
	"github.com/p2pcache/p2pcache/scripts/chaos/internal/manifest"
	"github.com/p2pcache/p2pcache/scripts/chaos/internal/nameserver"
	"github.com/p2pcache/p2pcache/scripts/chaos/internal/network"
	"github.com/p2pcache/p2pcache/scripts/chaos/internal/oracle"
	"github.com/p2pcache/p2pcache/scripts/chaos/internal/origin"
	"github.com/p2pcache/p2pcache/scripts/chaos/internal/timeline"
)

const (
	// group is the group that has an origin.
	group = "chaos"
	// twinGroup has an origin of its own, with the same keys.
	twinGroup = "twin"
	// noOriginGroup has none, so a value that all nodes have lost is lost.
	noOriginGroup = "kept"
	// sessionGroup has none either. No workload purges it.
	sessionGroup = "sessions"
	// noOriginKeys is the number of keys of noOriginGroup that are only read.
	noOriginKeys = 1000
	// coldKeys is the number of keys that only the scenario itself requests.
	coldKeys = 1000
	// lightLoad is by how much the rate of a light load is divided.
	lightLoad = 5
	// commandRate is the number of commands a second, such as add, cas and incr.
	commandRate = 100

	// getTimeout is longer than the nodes' own limit of a load, so that they report the error.
	getTimeout = 15 * time.Second
	// ttlGrace is how much longer than its TTL a value may be returned: replies take time.
	ttlGrace = 2 * time.Second
	// warmUp is the time for connections to open before the steady state is measured.
	warmUp = time.Second
)

// Run is one run of a scenario.
type Run struct {
	Settings
	scenario Scenario
	ctx      context.Context // ends after the run
	random   *rand.Rand      // chooses the faults

	net      *network.Network
	relays   []*network.Relay   // one for each node, or none
	dns      *nameserver.Server // nil unless the scenario has one
	values   *oracle.Oracle
	origin   *origin.Origin
	cluster  *cluster.Cluster
	load     *load.Load
	noOrigin *load.Load   // on the group without an origin; nil if there is none
	twin     loadedGroup  // zero if there is none
	client   *http.Client // for requests besides the load
	timeline *timeline.Timeline
	sizes    manifest.Sizes // zero unless the scenario uses the manifest

	watchers sync.WaitGroup
	faultAt  time.Duration // on the timeline; zero before the fault
	endAt    time.Duration // later Gets do not count; zero before the end
	result   Result
}

// loadedGroup is a group with its origin, and the load on it.
type loadedGroup struct {
	name   string
	values *oracle.Oracle
	origin *origin.Origin
	load   *load.Load
}

// Execute runs a scenario and returns its result.
func Execute(ctx context.Context, s Scenario, set Settings) Result {
	began := time.Now()
	s, set = s.withDefaults(set)
	set.Logs = filepath.Join(set.Logs, s.Name)
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	r := &Run{Settings: set, scenario: s, ctx: ctx, random: newRandom(s.Name, set.Seed), timeline: timeline.Start(set.Out)}
	r.client = &http.Client{Transport: &http.Transport{MaxIdleConnsPerHost: signersAtOnce}}
	r.result = Result{Scenario: s.Name, About: s.About, Seed: set.Seed, Nodes: set.Nodes, Logs: set.Logs}
	err := r.setUp()
	if err == nil {
		err = s.run(r)
	}
	for _, l := range []*load.Load{r.load, r.noOrigin, r.twin.load} {
		if l != nil {
			l.Stop()
		}
	}
	cancel()
	r.client.CloseIdleConnections()
	r.watchers.Wait()
	err = errors.Join(err, r.conclude(), r.tearDown())
	if err != nil {
		r.result.Failure = err.Error()
	}
	r.result.Took = time.Since(began)
	return r.result
}

// newRandom returns the source of a scenario's faults. It does not depend on earlier scenarios.
func newRandom(name string, seed uint64) *rand.Rand {
	h := fnv.New64a()
	h.Write([]byte(name))
	return rand.New(rand.NewPCG(seed, h.Sum64()))
}

// setUp starts the cluster and the load, and measures the steady state.
func (r *Run) setUp() error {
	if err := r.newCluster(); err != nil {
		return err
	}
	for range r.Nodes {
		r.cluster.Add()
	}
	r.configureNodes()
	if r.scenario.snapshots {
		if err := r.giveSnapshotDirs(); err != nil {
			return err
		}
	}
	if r.scenario.relayed {
		if err := r.startRelays(); err != nil {
			return err
		}
	}
	if r.scenario.dns {
		if err := r.startNameServer(); err != nil {
			return err
		}
	}
	if err := r.start(r.cluster.Nodes()...); err != nil { // together, because most seeds must answer
		return err
	}
	if err := r.awaitAgreement(); err != nil {
		return err
	}
	r.watchers.Go(r.watchNodes)
	r.watchers.Go(r.watchTimers)
	if r.scenario.prepare != nil {
		if err := r.scenario.prepare(r); err != nil {
			return err
		}
	}
	if r.scenario.quiet {
		return nil
	}
	return r.startLoad()
}

// newCluster starts the origin, and makes a cluster without nodes and its loads.
func (r *Run) newCluster() (err error) {
	if err := os.MkdirAll(r.Logs, 0o755); err != nil {
		return err
	}
	if err := r.newNetwork(); err != nil {
		return err
	}
	s := r.scenario
	if r.values, r.origin, err = r.startOrigin(); err != nil {
		return err
	}
	if s.twin != "" {
		r.twin.name = twinGroup
		if r.twin.values, r.twin.origin, err = r.startOrigin(); err != nil {
			return err
		}
	}
	flags, clientTLS, err := r.nodeFlags()
	if err != nil {
		return err
	}
	cfg := cluster.Config{
		Binary: r.Binary, Label: r.label(), Logs: r.Logs, Group: group, Flags: flags, Network: r.net, TLS: clientTLS,
		Token: s.token,
	}
	if s.memcached || s.relayed {
		cfg.MemcachedGroup = noOriginGroup
	}
	r.cluster = cluster.New(cfg)
	r.newLoads(clientTLS)
	return nil
}

// startOrigin starts an origin with values of its own.
func (r *Run) startOrigin() (*oracle.Oracle, *origin.Origin, error) {
	s := r.scenario
	maxAge := oracle.NoTTL
	if s.ttl > 0 {
		maxAge = s.ttl + ttlGrace + s.maxStop
	}
	values := oracle.New(r.Keys+s.written+coldKeys, s.size, maxAge)
	o, err := origin.Start(origin.Config{Addr: r.net.Driver().String() + ":0", Oracle: values, TTL: s.ttl, TTLFrom: r.Keys})
	return values, o, err
}

// newLoads makes a load on each group.
func (r *Run) newLoads(clientTLS *tls.Config) {
	s := r.scenario
	cfg := load.Config{
		Targets: func() []load.Target { return r.cluster.Targets(group) },
		Oracle:  r.values, Timeline: r.timeline, Seed: r.Seed, Rate: r.Rate, Writes: s.writes, Counted: r.Keys, Written: s.written,
		Share: s.share, TTL: s.ttl, Deadline: cmp.Or(s.patience, getTimeout), Overload: s.patience > 0, TLS: clientTLS, Token: s.token,
	}
	if s.sweep {
		cfg.Sweep, cfg.Loads = true, r.origin.Loads
	}
	r.load = load.New(cfg)
	if s.twin != "" {
		twin := cfg
		twin.Targets = func() []load.Target { return r.cluster.Targets(twinGroup) }
		twin.Oracle, twin.Loads = r.twin.values, nil
		r.twin.load = load.New(twin)
	}
	if s.noOrigin && !s.noOriginIdle {
		cfg.Targets = func() []load.Target { return r.cluster.Targets(noOriginGroup) }
		cfg.Oracle, cfg.Counted, cfg.NoOrigin = oracle.New(noOriginKeys+s.written, s.size, oracle.NoTTL), noOriginKeys, true
		cfg.Seed++
		cfg.Loads = nil
		if s.rewritten {
			cfg.Rate, cfg.Writes = max(1, r.Rate/lightLoad), 0
		}
		if s.memcached {
			cfg.Commands = commandRate
		}
		r.noOrigin = load.New(cfg)
	}
}

// label returns the label of the cluster.
func (r *Run) label() string { return fmt.Sprintf("chaos-%s-%d", r.scenario.Name, os.Getpid()) }

func (r *Run) newNetwork() (err error) {
	if !r.scenario.machines {
		r.net = network.NewLoopback()
		return nil
	}
	if !network.Isolated() {
		return errors.New("this scenario needs network namespaces: install iproute2 and nftables, and run it as root or allow unprivileged user namespaces")
	}
	r.net, err = network.NewNamespaces()
	return err
}

// nodeFlags returns the flags of all nodes, and the TLS configuration of their clients.
func (r *Run) nodeFlags() (flags []string, clientTLS *tls.Config, err error) {
	if flags, err = r.groupFlags(); err != nil {
		return nil, nil, err
	}
	flags = append(flags, r.scenario.flags...)
	if r.scenario.secret {
		flags = append(flags, "--secret-file", r.path("secret.txt"))
		err = r.writeFile("secret.txt", secret)
	}
	if r.scenario.token != "" {
		flags = append(flags, "--client-token-file", r.path("token.txt"))
		err = errors.Join(err, r.writeFile("token.txt", r.scenario.token))
	}
	if r.scenario.tls {
		flags = append(flags, r.tlsFlags(certificate)...)
		clientTLS = &tls.Config{RootCAs: x509.NewCertPool()}
		err = errors.Join(err, r.writeCertificate(certificate, clientTLS), r.writeCertificate(foreignCertificate, clientTLS))
	}
	return flags, clientTLS, err
}

func (r *Run) groupFlags() (flags []string, err error) {
	s := r.scenario
	if s.manifest {
		if r.sizes, err = manifest.Read(manifest.StatefulSet); err != nil {
			return nil, err
		}
		s.memory = fmt.Sprint(r.sizes.Group)
	}
	size := fmt.Sprintf("%s,replicas=%d", s.memory, s.replicas)
	if !s.noOrigin && s.twin == "" {
		return []string{"--group", group + "=" + size + s.options, "--origin", r.origin.URL()}, nil
	}
	// Only a file can give each group another origin.
	text := "groups:\n" + groupLine(group, size+s.options, r.origin.URL())
	if s.noOrigin {
		text += groupLine(noOriginGroup, size+s.options, "none")
	}
	if s.sessions {
		text += groupLine(sessionGroup, size+s.options, "none")
	}
	if s.twin != "" {
		text += groupLine(twinGroup, size+s.twin, r.twin.origin.URL())
	}
	return []string{"--config", r.path("groups.yaml")}, r.writeFile("groups.yaml", text)
}

// groupLine returns a group's line in a configuration file. The options are as in the flag.
func groupLine(name, options, originURL string) string {
	options = strings.NewReplacer("=", ": ", ",", ", ").Replace(options)
	return fmt.Sprintf("  %s: {size: %s, origin: '%s'}\n", name, options, originURL)
}

// path returns the path of a file for the nodes.
func (r *Run) path(name string) string { return filepath.Join(r.Logs, name) }

func (r *Run) writeFile(name, text string) error {
	return os.WriteFile(r.path(name), []byte(text), 0o600)
}

// configureNodes sets what differs between the nodes, and what they may use.
func (r *Run) configureNodes() {
	nodes := r.cluster.Nodes()
	if r.scenario.weight > 0 {
		nodes[0].Flags = []string{"--weight", fmt.Sprint(r.scenario.weight)}
	}
	for _, n := range nodes {
		if r.scenario.static {
			n.Seeds, n.Flags = []string{}, []string{"--gossip", "off", "--peers", peerList(nodes)}
		}
		if r.scenario.manifest {
			n.Env = []string{"GOMEMLIMIT=" + r.sizes.GoMemory}
		}
		n.MaxFiles = r.scenario.files
	}
}

// startLoad fills the caches, starts the load and measures the steady state.
func (r *Run) startLoad() error {
	if err := r.load.Warm(r.ctx); err != nil {
		return err
	}
	if r.noOrigin != nil {
		if err := r.noOrigin.Fill(r.ctx); err != nil {
			return err
		}
		r.noOrigin.Start()
	}
	if r.twin.load != nil {
		if err := r.twin.load.Warm(r.ctx); err != nil {
			return err
		}
		r.twin.load.Start()
	}
	r.load.Start()
	r.sleep(warmUp)
	began := r.timeline.Event("measuring the baseline")
	r.sleep(r.Steady)
	r.result.Steady = r.timeline.Summary(began, r.timeline.Now())
	return context.Cause(r.ctx)
}

// conclude adds the checks that all scenarios have in common.
func (r *Run) conclude() error {
	r.note("max timer delay (s)", r.result.Late.Seconds())
	if r.faultAt == 0 {
		return nil
	}
	r.result.Faulty, r.result.Loads = r.sinceFault(), r.allLoads()
	if n := r.load.Skipped(); n > 0 {
		r.note("Gets skipped because too many were in flight", float64(n))
	}
	r.none("errors", r.result.Faulty.Errors)
	r.none(wrongValues, r.result.Faulty.Wrong+r.result.Steady.Wrong)
	if r.scenario.memcached && !r.scenario.quiet && !r.scenario.noOriginIdle {
		answered, wrong := r.noOrigin.Commands()
		r.none(fmt.Sprintf("wrong replies to %d commands", answered), int(wrong))
		r.never("no command was answered", answered == 0)
	}
	crashed, err := r.cluster.Crashes()
	for _, line := range crashed {
		r.timeline.Complain("%s", line)
	}
	r.none(crashLines, len(crashed))
	if r.result.Faulty.Gets == 0 && !r.scenario.quiet {
		err = errors.Join(err, errors.New("there were no Gets, so nothing was checked"))
	}
	return err
}

func (r *Run) tearDown() (err error) {
	if r.cluster != nil {
		r.cluster.Close()
	}
	if r.dns != nil {
		r.dns.Close()
	}
	for _, relay := range r.relays {
		relay.Close()
	}
	for _, o := range []*origin.Origin{r.origin, r.twin.origin} {
		if o != nil {
			o.Close()
		}
	}
	if r.net != nil {
		err = r.net.Close()
	}
	return err
}
