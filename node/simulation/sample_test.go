package simulation_test

import (
	"math/rand/v2"
	"slices"
	"strings"
)

// This file draws the cases that are not enumerated. It runs no cluster.

const (
	sampledCases = 3000

	// One in basicEvery sampled cases has only the kinds of steps that are enumerated.
	basicEvery = 15

	// sampledSteps is the most steps of a sampled case, besides its settings.
	sampledSteps = 7
)

// weights say how often each kind of step is drawn, where it is valid.
type weights map[string]int

var (
	basicWeights = weights{"partition": 1, "heal": 1, "join": 1, "leave": 1, "crash": 1, "pause": 1, "restart": 1}

	// A stale value needs a fault in which a write is missed, and then a change that loses the
	// news.
	faultWeights  = weights{"partition": 4, "reject": 3, "pause": 5, "slow": 2, "delay": 1, "late": 1}
	changeWeights = weights{
		"join": 12, "leave": 18, "crash": 14, "deploy": 8, "replace": 6, "restart": 4, "move": 10, "cross": 20,
		"heal": 4, "partition": 3, "reject": 3, "pause": 3, "slow": 3, "delay": 3, "late": 1,
		"close": 3, "open": 10,
	}
)

// listCases returns all cases of a run. They are mixed, so each part of the list has all kinds.
func listCases(seed uint64) []smallCase {
	cases := slices.Concat(enumerate(enumeratedSteps), sampleCases(seed, sampledCases))
	rand.New(rand.NewPCG(seed, 2202)).Shuffle(len(cases), func(i, j int) { cases[i], cases[j] = cases[j], cases[i] })
	return cases
}

// sampleCases returns so many different cases that are not enumerated.
func sampleCases(seed uint64, count int) (cases []smallCase) {
	random, seen := rand.New(rand.NewPCG(seed, 2200)), make(map[string]bool)
	for len(cases) < count {
		draw := drawCase
		if len(cases)%basicEvery == 0 {
			draw = drawBasicCase
		}
		c := draw(random)
		if c.varies() && !seen[c.String()] {
			seen[c.String()] = true
			cases = append(cases, c)
		}
	}
	return cases
}

// drawBasicCase draws a case that is only too long to be enumerated.
func drawBasicCase(random *rand.Rand) smallCase {
	c := smallCase{size: oneOf(random, caseSizes...)}
	for range enumeratedSteps + 1 + random.IntN(sampledSteps-enumeratedSteps) {
		c = c.then(c.drawStep(random, basicWeights))
	}
	return c
}

// drawCase draws settings, a fault, and mostly a few changes.
func drawCase(random *rand.Rand) smallCase {
	c := smallCase{size: oneOf(random, 2, 2, 3, 3, 3, 3, 3, 4)}
	if random.IntN(5) < 2 {
		c = c.then(step{"lack", letter(random.IntN(c.size))})
	}
	if random.IntN(2) == 0 {
		c = c.then(step{"skew", letter(random.IntN(c.size))})
	}
	c = c.then(c.drawStep(random, faultWeights))
	for range oneOf(random, 1, 1, 1, 2, 2, 2, 2, 2, 3, 3, 3, 4) {
		c = c.then(c.drawStep(random, changeWeights))
	}
	return c
}

// drawStep draws a kind first, because most valid steps are restarts. Half of the steps concern the
// member of the step before, if they can: faults of one member in a row find the most.
func (c smallCase) drawStep(random *rand.Rand, weight weights) step {
	valid := c.validSteps()
	var kinds []string
	for _, s := range valid {
		if !slices.Contains(kinds, s.kind) {
			kinds = append(kinds, slices.Repeat([]string{s.kind}, weight[s.kind])...)
		}
	}
	kind := oneOf(random, kinds...)
	valid = slices.DeleteFunc(valid, func(s step) bool { return s.kind != kind })
	last := c.lastMember()
	related := slices.DeleteFunc(slices.Clone(valid), func(s step) bool { return !strings.HasPrefix(s.members, last) })
	if len(related) > 0 && random.IntN(2) == 0 {
		return oneOf(random, related...)
	}
	return oneOf(random, valid...)
}

// lastMember returns the letter of the member that the last step has started, or else named first.
// It is empty if there is none, or if that member lacks groups or is paused, and so does little.
func (c smallCase) lastMember() string {
	if len(c.steps) == 0 {
		return ""
	}
	last := c.steps[len(c.steps)-1]
	if last.is("lack", "pause") {
		return ""
	}
	if last.is("join", "cross", "deploy", "replace") {
		return letter(len(c.layout()) - 1)
	}
	return last.members[:min(1, len(last.members))]
}
