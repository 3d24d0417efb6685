package simulation_test

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/p2pcache/p2pcache/node"
)

// In half of the histories, members differ. Each process draws its own Config, and one of a few
// variants of a GroupConfig whenever it makes the group.

// variety says what happens in a history besides its troubles. In the zero value, nothing does.
type variety struct {
	differs  bool // members have different settings
	cancels  bool // callers cancel their contexts
	vanishes bool // rows vanish from origins, and nobody tells the cluster
	reshapes bool // groups close and resize during loads and pauses

	terms []time.Duration // of the members' profiles, the longest last; nil: all have the default

	// encryption is the setting of the members that do not have "auto"; empty: all have it. "off"
	// never meets "required": a relay with "auto" does not forward requests between the two.
	encryption string

	choosing, cancelling, encrypting dice
}

// dice is a source of choices for several goroutines.
type dice struct {
	mu     sync.Mutex
	random *rand.Rand // guarded by mu
}

func (d *dice) below(n int) int {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.random.IntN(n)
}

func oneOf[T any](random *rand.Rand, choices ...T) T { return choices[random.IntN(len(choices))] }

func durationBelow(random *rand.Rand, most time.Duration) time.Duration {
	return time.Duration(random.Int64N(int64(most)))
}

// drawVariety draws the variety of a random history. Call it before a member starts.
func (s *simulation) drawVariety() {
	random := s.random(700)
	s.choosing.random, s.cancelling.random = s.random(701), s.random(702)
	s.differs, s.cancels, s.vanishes = random.IntN(2) == 0, random.IntN(2) == 0, random.IntN(2) == 0
	s.reshapes = random.IntN(3) == 0
	if !s.differs {
		return
	}
	s.encrypting.random = s.random(734)
	s.encryption = oneOf(s.encrypting.random, "", "off", "required")
	if terms := oneOf[time.Duration](random, 1, 1, 1, 1, 2, 3); terms > 1 { // their histories take longer
		s.terms = []time.Duration{time.Second, terms * time.Second}
		s.settling, s.notice = terms*settling, terms*notice
	}
	for _, g := range s.groups {
		g.variants = append(g.variants, g.drawVariant(random), g.drawVariant(random))
		g.varyStale(s.random(uint64(810 + g.index)))
	}
}

// inTerms stretches a time that holds with the default profile to the longest term.
func (s *simulation) inTerms(d time.Duration) time.Duration { return d * (s.settling / settling) }

// drawConfig gives a process its own settings.
func (s *simulation) drawConfig(cfg *node.Config) {
	if !s.differs {
		return
	}
	cfg.Weight, cfg.Zone = 1+s.choosing.below(3), []string{"", "", "a", "b"}[s.choosing.below(4)]
	term := time.Second
	if s.terms != nil {
		term = s.terms[s.choosing.below(len(s.terms))]
	}
	if term > time.Second {
		cfg.GossipProfile = node.GossipProfile{ProbeInterval: term / 2, ProbeTimeout: term / 5, SuspicionMult: 2}
	}
	s.timeline.add(s, "%s has the weight %d, the zone %q and a term of %v", cfg.Name, cfg.Weight, cfg.Zone, term)
	s.drawEncryption(cfg)
}

func (s *simulation) drawEncryption(cfg *node.Config) {
	if s.secret == nil || s.encryption == "" || s.encrypting.below(2) == 0 {
		return
	}
	if err := cfg.Encryption.UnmarshalText([]byte(s.encryption)); err != nil {
		s.broken("%s sets its encryption: %v", cfg.Name, err)
	}
	s.timeline.add(s, "%s has the encryption %s", cfg.Name, s.encryption)
}

// variants are the settings that members may have for a group.
type variants []node.GroupConfig

// choose draws the settings with which a member makes a group.
func (s *simulation) choose(m *member, group string, all variants) node.GroupConfig {
	if len(all) == 1 {
		return all[0]
	}
	i := s.choosing.below(len(all))
	s.timeline.add(s, "%s has variant %d of %s", m.name, i, group)
	return all[i]
}

// drawVariant returns other settings for a group.
func (g *group) drawVariant(random *rand.Rand) node.GroupConfig {
	cfg := g.cfg
	cfg.Replicas, cfg.MaxBytes = 1+random.IntN(3), oneOf[int64](random, 1<<20, 2<<20)
	cfg.HotTTL, cfg.NegativeTTL = oneOf(random, 0, 0, time.Second, 5*time.Second, -1), oneOf(random, 0, 2*time.Second)
	cfg.RefreshAhead, cfg.Jitter = oneOf(random, 0, -1, 0.5), oneOf(random, 0, time.Second)
	cfg.LoadTimeout, cfg.TTL = oneOf(random, loadTimeout, loadTimeout+2*time.Second), cfg.TTL+oneOf(random, 0, cfg.TTL/2)
	cfg.OriginLag *= oneOf[time.Duration](random, 1, 2) // a shorter one than the origin's would be wrong
	if g.stale == nil && cfg.TTL > 0 {
		cfg.StaleFor = oneOf(random, 0, 2*time.Second, 10*time.Second)
	}
	if cfg.MaxLoads > 0 {
		cfg.MaxLoads = oneOf(random, cfg.MaxLoads, 4, node.DefaultMaxLoads)
	}
	return cfg
}

// drawVariant returns other settings for a shared group.
func (g *sharedGroup) drawVariant(random *rand.Rand) node.GroupConfig {
	cfg := g.variants[0]
	cfg.HotTTL = oneOf(random, 0, 0, time.Second, -1)
	if cfg.Replicas > 1 || random.IntN(2) == 0 { // only groups without replicas are checked strictly
		cfg.Replicas = 1 + random.IntN(3)
	}
	return cfg
}

// The model allows what any of the variants allows.

func valuesOf[T cmp.Ordered](all variants, setting func(node.GroupConfig) T) (values []T) {
	for _, cfg := range all {
		values = append(values, setting(cfg))
	}
	return values
}

func least[T cmp.Ordered](all variants, setting func(node.GroupConfig) T) T {
	return slices.Min(valuesOf(all, setting))
}

func most[T cmp.Ordered](all variants, setting func(node.GroupConfig) T) T {
	return slices.Max(valuesOf(all, setting))
}

func replicasOf(c node.GroupConfig) int              { return c.Replicas }
func maxLoadsOf(c node.GroupConfig) int              { return cmp.Or(c.MaxLoads, node.DefaultMaxLoads) }
func ttlOf(c node.GroupConfig) time.Duration         { return c.TTL }
func jitterOf(c node.GroupConfig) time.Duration      { return c.Jitter }
func negativeTTLOf(c node.GroupConfig) time.Duration { return c.NegativeTTL }
func staleForOf(c node.GroupConfig) time.Duration    { return c.StaleFor }
func originLagOf(c node.GroupConfig) time.Duration   { return c.OriginLag }
func loadTimeoutOf(c node.GroupConfig) time.Duration { return c.LoadTimeout }
func refreshAheadOf(c node.GroupConfig) float64 {
	return max(cmp.Or(c.RefreshAhead, node.DefaultRefreshAhead), 0)
}

// String lists the variants, if there are several.
func (all variants) String() (text string) {
	if len(all) == 1 {
		return ""
	}
	for i, c := range all {
		text += fmt.Sprintf("\n  variant %d: %d replicas, %d bytes, %d loads at once, lag %v, %s", i, c.Replicas, c.MaxBytes, c.MaxLoads, c.OriginLag, timesOf(c))
	}
	return text
}

func timesOf(c node.GroupConfig) string {
	return fmt.Sprintf("TTL %v, jitter %v, %v stale, %v if error, negative TTL %v, hot TTL %v, refresh ahead %v, timeouts %v and %v",
		c.TTL, c.Jitter, c.StaleFor, staleIfErrorOf(c), c.NegativeTTL, c.HotTTL, c.RefreshAhead, softTimeoutOf(c), c.LoadTimeout)
}
