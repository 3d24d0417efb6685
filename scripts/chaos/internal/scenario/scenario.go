//go:build linux

// Package scenario breaks a cluster in many ways, and checks what it promises meanwhile.
package scenario

import (
	"cmp"
	"fmt"
	"io"
	"os/exec"
	"slices"
	"time"
)

// Scenario is a fault, and the figures that the cluster must reach in spite of it.
type Scenario struct {
	Name  string
	About string // what happens, and what must be reached

	prepare func(*Run) error // runs before the steady state; may be nil
	run     func(*Run) error // breaks the cluster and checks the figures

	// The cluster.
	nodes        int      // if zero, defaultNodes
	machines     bool     // each node has a machine of its own, whose network can be broken
	replicas     int      // if zero, 1
	memory       string   // of the group; if empty, defaultMemory
	options      string   // further options of the group, each as ",NAME=VALUE"
	twin         string   // if set, a second group has an origin and a load, and these options
	originLoads  int      // the sum of max-loads of all nodes; if zero, the option is not set
	noOrigin     bool     // there is a second group, which has no origin
	noOriginIdle bool     // and which is under no load
	rewritten    bool     // or under a light load of Gets, while the scenario itself writes
	memcached    bool     // half of its load uses memcached's protocol, with all kinds of commands
	sessions     bool     // there is a third group, which has no origin and is under no load
	relayed      bool     // members reach each other through relays, and serve memcached's protocol
	flags        []string // further flags of each node
	snapshots    bool     // each node has a directory for them
	weight       int      // of the first node; if zero, 1
	secret       bool     // the nodes share a secret
	token        string   // that clients must send; if empty, there is none
	tls          bool     // for members and clients
	manifest     bool     // nodes have the memory sizes of the Kubernetes manifest
	files        int      // limits the file descriptors of each node; if zero, there is no limit
	dns          bool     // the seed is a DNS name, and clients wait for the manifest's probe
	static       bool     // there is no gossip, and each node has a list of all

	// The load.
	quiet   bool          // there is none, except for the scenario's own requests
	steady  time.Duration // how long it runs before the fault; if zero, defaultSteady
	after   time.Duration // how long it runs after the fault; if zero, defaultAfter
	rounds  int           // how often the scenario repeats its fault
	keys    int           // that are read and counted; if zero, those of the settings
	rate    int           // Gets a second; if zero, those of the settings
	sweep   bool          // they are asked for in turn, and it is recorded which Gets are hits
	size    int           // of a value in bytes; if zero, defaultSize
	writes  int           // a second; if zero, none
	written int           // number of further keys that are written; if zero, defaultWritten
	share   int           // percentage of Gets that ask for written keys; if zero, defaultShare
	ttl     time.Duration // of written keys, in whole seconds; if zero, they do not expire
	maxStop time.Duration // longest SIGSTOP; a value that the node was reading may be older by this

	// patience is how long callers wait. If it is set, a Get may time out or be refused.
	patience time.Duration
}

const (
	defaultNodes   = 5
	defaultMemory  = "512MiB"
	defaultSteady  = 5 * time.Second
	defaultAfter   = 10 * time.Second
	defaultSize    = 200
	defaultWritten = 200
	defaultShare   = 10

	// longSteady is for scenarios that compare the 99th percentile of the latency. At the default
	// rate, 75 Gets of this time are above it.
	longSteady = 15 * time.Second
)

// All returns all scenarios.
func All() []Scenario {
	return slices.Concat(
		crashes(), pauses(), overloads(), sickMembers(), brokenOrigins(), deploys(), outages(), networkFaults(),
		cutLinks(), quorums(), keyFaults(), concurrentWrites(), clientFaults(), randomFaults(),
	)
}

// withReplicas returns a scenario, and the same with two replicas of each key.
func withReplicas(s Scenario) []Scenario {
	r := s
	r.Name, r.About, r.replicas = s.Name+"-replicas", "with replicas=2, "+s.About, 2
	return []Scenario{s, r}
}

// Find returns the scenarios with some names, or all if there are none.
func Find(names ...string) (found []Scenario, err error) {
	all := All()
	if len(names) == 0 {
		return all, nil
	}
	for _, name := range names {
		i := slices.IndexFunc(all, func(s Scenario) bool { return s.Name == name })
		if i < 0 {
			return nil, fmt.Errorf("unknown scenario %q; see --list", name)
		}
		found = append(found, all[i])
	}
	return found, nil
}

// Settings are the options of the command. They are the same for all scenarios.
type Settings struct {
	Binary   string        // the program of the nodes
	ReadOnly bool          // it takes no writes
	Nodes    int           // if zero, the scenario's
	Steady   time.Duration // how long the load runs before the fault; if zero, the scenario's
	Duration time.Duration // how long the load runs after the fault; if zero, the scenario's
	Rounds   int           // how often the scenario repeats its fault; if zero, the scenario's
	Seed     uint64        // of all random choices
	Keys     int           // that are read and counted
	Rate     int           // Gets a second
	MaxLoads int           // of each node, in scenarios with originLoads; if zero, the scenario's
	Logs     string        // directory
	Out      io.Writer     // for messages about the progress
}

// A cluster needs a majority and a minority, and all addresses are in one network.
const (
	minNodes = 3
	maxNodes = 200
)

// Validate returns an error if the settings make no sense.
func (s Settings) Validate() error {
	if s.Nodes != 0 && (s.Nodes < minNodes || s.Nodes > maxNodes) {
		return fmt.Errorf("--nodes must be from %d to %d, got %d", minNodes, maxNodes, s.Nodes)
	}
	if s.Keys < 1 || s.Rate < 1 {
		return fmt.Errorf("--keys and --rate must be at least 1, got %d and %d", s.Keys, s.Rate)
	}
	if s.Rounds < 0 || s.MaxLoads < 0 {
		return fmt.Errorf("--rounds and --max-loads must not be negative, got %d and %d", s.Rounds, s.MaxLoads)
	}
	if s.Duration < 0 || s.Steady < 0 {
		return fmt.Errorf("--steady and --duration must not be negative, got %v and %v", s.Steady, s.Duration)
	}
	if _, err := exec.LookPath(s.Binary); err != nil {
		return fmt.Errorf("invalid --binary: %w", err)
	}
	return nil
}

// withDefaults fills in what neither the scenario nor the settings say.
func (s Scenario) withDefaults(set Settings) (Scenario, Settings) {
	set.Nodes = cmp.Or(set.Nodes, s.nodes, defaultNodes)
	set.Steady = cmp.Or(set.Steady, s.steady, defaultSteady)
	set.Duration = cmp.Or(set.Duration, s.after, defaultAfter)
	set.Rounds = cmp.Or(set.Rounds, s.rounds)
	set.Keys = cmp.Or(s.keys, set.Keys)
	set.Rate = cmp.Or(s.rate, set.Rate)
	if s.originLoads > 0 {
		set.MaxLoads = cmp.Or(set.MaxLoads, s.originLoads/set.Nodes, 1)
		s.options += fmt.Sprintf(",max-loads=%d", set.MaxLoads)
	}
	s.replicas = cmp.Or(s.replicas, 1)
	s.memory = cmp.Or(s.memory, defaultMemory)
	s.size = cmp.Or(s.size, defaultSize)
	s.share = cmp.Or(s.share, defaultShare)
	if s.writes > 0 {
		s.written = cmp.Or(s.written, defaultWritten)
	}
	return s, set
}
