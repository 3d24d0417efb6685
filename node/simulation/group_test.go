package simulation_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/p2pcache/p2pcache/node"
)

const (
	keysOfGroup = 6

	// loadTimeout is the default. It allows for the members that a load asks first: each that does
	// not answer takes up to two seconds.
	loadTimeout = 10 * time.Second
)

// group is a group of the cluster: its settings and its origin.
type group struct {
	s      *simulation
	name   string
	index  int
	cfg    node.GroupConfig // its OriginLag is that of the origin
	origin bool
	many   bool        // the origin loads many keys at once
	prefix bool        // keys are removed by their prefix
	stale  *node.Stale // what the loader says, instead of cfg.StaleFor; or nil
	needs  *group      // whose keys its Loader gets: itself or an earlier one; or nil
	keeps  bool        // its Loader calls KeepForPrevious
	listed bool        // the origin's errors are in GroupConfig.Errors
	layer  layer       // what callers use in place of the group; or nil
	slots  slots
	doubts doubts
	keys   []*key
	mood   atomic.Int32 // of the origin

	uncounted bool // its Gets are not part of the shares of excuses

	variants variants // cfg, and what members may have instead

	mu      sync.Mutex
	random  *rand.Rand // guarded by mu
	loading *rand.Rand // guarded by mu; see drawBelow
	spells  []spell    // guarded by mu; the times in which the origin was not healthy
}

// layer is what is built on a group, and has values that are made of its keys: see memo_test.go.
// It judges its own answers. Its callers only remove.
type layer interface {
	fmt.Stringer
	open(m *member, cfg node.GroupConfig) (*node.Group, error) // makes the group, too
	close(made *node.Group)
	get(ctx context.Context, c call) error
	getMany(ctx context.Context, c call)
	remove(ctx context.Context, made *node.Group, k *key) error
	purge(ctx context.Context, made *node.Group) error
}

// The moods of an origin.
const (
	healthy int32 = iota
	slow
	failing
	panicking
	lagging  // it reads from a replica that is too far behind
	partial  // some keys fail, and absent ones are reported by errors
	down     // each load fails at once
	hanging  // loads wait until the mood is over
	refusing // it fails or hangs only for some members: see broken_origin_test.go
	moods
)

// spell is a time in which an origin was in a mood.
type spell struct {
	mood        int32
	from, until time.Duration // until is 0 while it goes on
}

var moodNames = [moods]string{"healthy", "slow", "failing", "panicking", "lagging", "failing in part", "down", "hanging", "refusing some members"}

func newGroup(s *simulation, index int, random *rand.Rand) *group {
	g := &group{s: s, name: "g" + strconv.Itoa(index), index: index, random: random, origin: random.IntN(3) > 0}
	g.cfg = node.GroupConfig{
		Replicas: 1 + random.IntN(3), LoadTimeout: loadTimeout, MaxBytes: 1 << 20,
		TTL:         []time.Duration{0, 0, 3 * time.Second, 30 * time.Second}[random.IntN(4)],
		NegativeTTL: []time.Duration{0, 2 * time.Second}[random.IntN(2)],
		HotTTL:      []time.Duration{0, time.Second, 5 * time.Second}[random.IntN(3)],
	}
	if !g.origin {
		g.cfg.TTL = 0
	}
	later := s.random(uint64(200 + index)) // choices that groups did not have at first
	g.many = g.origin && later.IntN(3) == 0
	if lag := []time.Duration{0, 0, 500 * time.Millisecond, 3 * time.Second}[later.IntN(4)]; g.origin {
		g.cfg.OriginLag = lag
	}
	if stale := []time.Duration{0, 2 * time.Second}[later.IntN(2)]; g.cfg.TTL > 0 {
		g.cfg.StaleFor = stale
	}
	g.prefix = later.IntN(3) == 0
	if own := later.IntN(6); g.cfg.TTL > 0 && own < 3 {
		g.cfg.StaleFor = time.Minute // so long that the model notices if it counts
		g.stale = &[]node.Stale{{}, {WhileRefreshed: time.Second}, {IfError: 2 * time.Second}}[own]
	}
	if g.loading = s.random(uint64(300 + index)); g.origin {
		g.drawLoader(g.loading)
	}
	g.drawStale(s.random(uint64(800 + index)))
	g.variants = variants{g.cfg}
	g.makeKeys()
	return g
}

func (g *group) makeKeys() { g.growKeys(keysOfGroup) }

func (g *group) growKeys(count int) {
	for i := len(g.keys); i < count; i++ {
		k := &key{name: fmt.Sprintf("key/%d", i), group: g, writing: make(chan struct{}, 1), lagged: make(map[int]time.Duration)}
		if g.origin {
			k.next(i == 0, false)
		}
		g.keys = append(g.keys, k)
	}
}

// drawLoader draws what the Loader gets, how many loads run at once, and if its errors are listed.
func (g *group) drawLoader(random *rand.Rand) {
	if random.IntN(2) == 0 {
		g.needs = g
		if i := random.IntN(g.index + 1); i < g.index {
			g.needs = g.s.groups[i]
		}
		g.many = g.many || random.IntN(2) == 0 // only batches can wait for each other without a cycle
	}
	g.cfg.MaxLoads = []int{1, 2, 4, node.DefaultMaxLoads, node.DefaultMaxLoads, node.DefaultMaxLoads}[random.IntN(6)]
	if g.listed = random.IntN(3) > 0; g.listed {
		g.cfg.Errors = []error{errOrigin, errRow}
	}
}

// configOf draws the group's configuration on a member.
func (g *group) configOf(m *member) node.GroupConfig {
	cfg := g.s.choose(m, g.name, g.variants)
	switch {
	case g.many:
		cfg.LoadMany = func(ctx context.Context, names []string) (map[string]node.Value, error) {
			return g.loadMany(ctx, m, names)
		}
	case g.origin:
		cfg.Load = func(ctx context.Context, name string) (node.Value, error) { return g.load(ctx, m, name) }
	}
	return cfg
}

// open makes the group on a member.
func (g *group) open(m *member) (*node.Group, error) {
	if g.layer != nil {
		return g.layer.open(m, g.configOf(m))
	}
	return m.NewGroup(g.name, g.configOf(m))
}

func (g *group) String() string {
	loader := fmt.Sprintf(", %d loads at once, errors listed %v", g.cfg.MaxLoads, g.listed)
	if g.needs != nil {
		loader += ", its Loader gets keys of " + g.needs.name
	}
	if g.layer != nil {
		loader += g.layer.String()
	}
	return fmt.Sprintf("group %s: origin %v, for many keys %v, removal by prefix %v, it lags by %v, %d replicas, TTL %v, %s, negative TTL %v, hot TTL %v",
		g.name, g.origin, g.many, g.prefix, g.cfg.OriginLag, g.cfg.Replicas, g.cfg.TTL, g.staleTimes(), g.cfg.NegativeTTL, g.cfg.HotTTL) + loader +
		g.variants.String()
}

// longestLoad is the longest LoadTimeout of a member.
func (g *group) longestLoad() time.Duration { return most(g.variants, loadTimeoutOf) }

// setMood changes the origin's mood.
func (g *group) setMood(mood int32) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.mood.Swap(mood) == mood {
		return
	}
	now := g.s.now()
	if n := len(g.spells); n > 0 && g.spells[n-1].until == 0 {
		g.spells[n-1].until = now
	}
	if mood != healthy {
		g.spells = append(g.spells, spell{mood: mood, from: now})
	}
	g.s.timeline.add(g.s, "the origin of %s is %s", g.name, moodNames[mood])
}

// failed reports whether loads may have failed at any moment of a time.
func (g *group) failed(from, until time.Duration) bool {
	return g.was(failing, from, until) || g.was(panicking, from, until) || g.was(down, from, until) || g.hung(from, until)
}

// hung reports whether the origin hung at any moment of a time, or one that the Loader needs.
func (g *group) hung(from, until time.Duration) bool {
	needsOther := g.needs != nil && g.needs != g
	return g.was(hanging, from, until) || g.was(refusing, from, until) || (needsOther && g.needs.hung(from, until))
}

// was reports whether the origin was in a mood at any moment of a time.
func (g *group) was(mood int32, from, until time.Duration) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return slices.ContainsFunc(g.spells, func(s spell) bool {
		return s.mood == mood && s.from <= until && (s.until == 0 || s.until >= from)
	})
}

func (g *group) key(name string) *key {
	i, err := strconv.Atoi(strings.TrimPrefix(name, "key/"))
	if err != nil {
		panic(err)
	}
	return g.keys[i]
}

// below draws a number below n.
func (g *group) below(n int) int {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.random.IntN(n)
}

// drawBelow is below for the choices of nested loads and of loads that fail in part.
func (g *group) drawBelow(n int) int {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.loading.IntN(n)
}

// isDamaged reports whether a key fails while the origin fails in part.
func (g *group) isDamaged(k *key) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return (slices.Index(g.keys, k)+len(g.spells))%3 == 0
}
