package membership

import (
	"cmp"
	"errors"
	"fmt"
	"math"
	"strconv"
	"strings"
	"time"
)

// Profile sets the timing of failure detection and gossip. Shorter intervals detect failures
// sooner, and cost more traffic. Members may use different profiles, in which case the fastest one
// detects a failure first. Zero fields take their value from [LAN]. A GossipInterval or
// PushPullInterval above a year is capped at a year.
type Profile struct {
	// ProbeInterval is how often a member probes another one. It takes a few intervals to find a
	// failure. ProbeInterval * SuspicionMult must be 20 days or less.
	ProbeInterval time.Duration

	// ProbeTimeout is how long a member waits for the answer to a probe before it asks others to
	// probe as well. It must exceed the round-trip time of a busy network, and leave the others
	// enough time within ProbeInterval.
	ProbeTimeout time.Duration

	// GossipInterval is how often a member sends gossip, to GossipNodes others at a time.
	GossipInterval time.Duration
	GossipNodes    int

	// PushPullInterval is how often a member exchanges its full state with another one. That
	// repairs what gossip has lost. With more than 32 members, the interval grows with the
	// logarithm of their number.
	PushPullInterval time.Duration

	// Each member sends each message RetransmitMult * ceil(log10(members+1)) times.
	RetransmitMult int

	// A member that does not answer is suspected for SuspicionMult * max(1, log10(members)) *
	// ProbeInterval before it counts as dead, and up to SuspicionMaxMult times as long if no other
	// member confirms the suspicion.
	SuspicionMult    int
	SuspicionMaxMult int
}

// LAN returns the [Profile] for members in one data center. With 20 members, all of them detect a
// crash within 1.5 s and a new member within 0.1 s, at a cost of 1.2 kB/s and 0.3 % of a CPU core
// per member. Do not lower its RetransmitMult: with 2, about a quarter of joins take over 2 s, and
// some take half a minute.
func LAN() Profile {
	return Profile{
		ProbeInterval: 250 * time.Millisecond, ProbeTimeout: 100 * time.Millisecond,
		GossipInterval: 50 * time.Millisecond, GossipNodes: 3,
		PushPullInterval: 5 * time.Second,
		RetransmitMult:   6, SuspicionMult: 3, SuspicionMaxMult: 2,
	}
}

// WAN returns the [Profile] for members that are up to about 300 ms apart, or on a network with
// high packet loss.
func WAN() Profile {
	return Profile{
		ProbeInterval: 1500 * time.Millisecond, ProbeTimeout: 700 * time.Millisecond,
		GossipInterval: 200 * time.Millisecond, GossipNodes: 4,
		PushPullInterval: 20 * time.Second,
		RetransmitMult:   6, SuspicionMult: 4, SuspicionMaxMult: 2,
	}
}

// Local returns the Profile for members on one machine, as in tests.
func Local() Profile {
	return Profile{
		ProbeInterval: 120 * time.Millisecond, ProbeTimeout: 50 * time.Millisecond,
		GossipInterval: 20 * time.Millisecond, GossipNodes: 3,
		PushPullInterval: 3 * time.Second,
		RetransmitMult:   6, SuspicionMult: 3, SuspicionMaxMult: 2,
	}
}

// ParseProfile parses "lan", "wan" or "local", optionally followed by overrides, as in
// "wan,probe-interval=2s,gossip-nodes=5". The overrides correspond to the fields of [Profile]:
// probe-interval, probe-timeout, gossip-interval, gossip-nodes, push-pull-interval,
// retransmit-mult, suspicion-mult and suspicion-max-mult.
func ParseProfile(text string) (Profile, error) {
	fields := strings.Split(text, ",")
	p, ok := map[string]Profile{"lan": LAN(), "wan": WAN(), "local": Local()}[fields[0]]
	if !ok {
		return Profile{}, fmt.Errorf("membership: invalid gossip profile %q: must begin with lan, wan or local", text)
	}
	for _, field := range fields[1:] {
		if err := p.set(field); err != nil {
			return Profile{}, fmt.Errorf("membership: invalid gossip profile %q: %w", text, err)
		}
	}
	if err := p.validate(); err != nil {
		return Profile{}, fmt.Errorf("membership: invalid gossip profile %q: %w", text, err)
	}
	return p, nil
}

// set parses name=value and sets that field.
func (p *Profile) set(text string) (err error) {
	name, value, _ := strings.Cut(text, "=")
	if d := p.durations()[name]; d != nil {
		*d, err = time.ParseDuration(value)
	} else if n := p.numbers()[name]; n != nil {
		*n, err = strconv.Atoi(value)
	} else {
		return fmt.Errorf("unknown option %q", name)
	}
	if err != nil {
		return fmt.Errorf("invalid value %q for option %q", value, name)
	}
	return nil
}

func (p *Profile) durations() map[string]*time.Duration {
	return map[string]*time.Duration{
		"probe-interval": &p.ProbeInterval, "probe-timeout": &p.ProbeTimeout,
		"gossip-interval": &p.GossipInterval, "push-pull-interval": &p.PushPullInterval,
	}
}

func (p *Profile) numbers() map[string]*int {
	return map[string]*int{
		"gossip-nodes": &p.GossipNodes, "retransmit-mult": &p.RetransmitMult,
		"suspicion-mult": &p.SuspicionMult, "suspicion-max-mult": &p.SuspicionMaxMult,
	}
}

// transmissions returns how often a member sends each message, in a cluster of some size.
func (p Profile) transmissions(members int) int {
	return p.RetransmitMult * int(math.Ceil(math.Log10(float64(members+1))))
}

func (p Profile) withDefaults() Profile {
	lan := LAN()
	for name, d := range p.durations() {
		*d = cmp.Or(*d, *lan.durations()[name])
	}
	for name, n := range p.numbers() {
		*n = cmp.Or(*n, *lan.numbers()[name])
	}
	p.GossipInterval, p.PushPullInterval = min(p.GossipInterval, maxInterval), min(p.PushPullInterval, maxInterval)
	return p
}

// Limits of the fields. Shorter intervals would flood the network; larger multipliers are surely a
// mistake.
const (
	minInterval = time.Millisecond
	maxMult     = 100
)

const (
	// maxPatience limits SuspicionMult * ProbeInterval. memberlist multiplies that by up to 4,600,
	// and the result must fit into a time.Duration.
	maxPatience = 20 * 24 * time.Hour

	// maxInterval is what a longer GossipInterval or PushPullInterval counts as. Multiples of it
	// fit into a time.Duration.
	maxInterval = 365 * 24 * time.Hour
)

func (p Profile) validate() error {
	for name, d := range p.durations() {
		if *d < minInterval {
			return fmt.Errorf("option %q must be at least %v, got %v", name, minInterval, *d)
		}
	}
	for name, n := range p.numbers() {
		if *n < 1 || *n > maxMult {
			return fmt.Errorf("option %q must be between 1 and %d, got %d", name, maxMult, *n)
		}
	}
	if p.ProbeTimeout >= p.ProbeInterval {
		return errors.New(`option "probe-timeout" must be less than "probe-interval"`)
	}
	if most := maxPatience / time.Duration(p.SuspicionMult); p.ProbeInterval > most {
		return fmt.Errorf(`option "probe-interval" must be at most %v when "suspicion-mult" is %d, got %v`, most, p.SuspicionMult, p.ProbeInterval)
	}
	return nil
}
