package testenv

import (
	"os"
	"testing"
)

// tierVar names the environment variable that selects the tier. Each tier includes the ones before.
const tierVar = "TEST_TIER"

const (
	tierDefault = ""      // go test, scripts/test.sh
	tierCheck   = "check" // .ci/run
	tierLong    = "long"  // .ci/run long
)

func tier() string {
	name := os.Getenv(tierVar)
	if name != tierDefault && name != tierCheck && name != tierLong {
		panic(tierVar + ` must be empty, "check" or "long", got "` + name + `"`)
	}
	return name
}

// Check skips a test in the default tier. Use it if the test needs a program that scripts/test.sh
// does not install. Call it in the test's own function, where the step race of .ci/run looks for
// it.
func Check(t testing.TB) {
	t.Helper()
	if tier() == tierDefault {
		t.Skipf("runs with %s=%s", tierVar, tierCheck)
	}
}

// Long skips a test except in the long tier. Use it for a sweep, a large size or a slow case, if a
// cheaper test checks the same promise.
func Long(t testing.TB) {
	t.Helper()
	if !IsLong() {
		t.Skipf("runs with %s=%s", tierVar, tierLong)
	}
}

// IsLong reports whether the long tier runs.
func IsLong() bool { return tier() == tierLong }

// Size returns large in the long tier, and otherwise small. A size is a number of rounds, keys or
// members, or a list of cases.
func Size[T any](small, large T) T {
	if IsLong() {
		return large
	}
	return small
}

// First returns all cases in the long tier, and otherwise the first ones.
func First[T any](count int, cases []T) []T { return Size(cases[:count], cases) }

// Only returns all cases in the long tier, and otherwise those with the given names. It panics if a
// name has no case.
func Only[T any](cases map[string]T, names ...string) map[string]T {
	chosen := make(map[string]T)
	for _, name := range names {
		c, ok := cases[name]
		if !ok {
			panic("testenv: there is no case " + name)
		}
		chosen[name] = c
	}
	return Size(chosen, cases)
}

// SkipUnderRace skips a test under the race detector. Use it only if the detector cannot find
// anything, as with one goroutine, or would distort what the test measures.
func SkipUnderRace(t testing.TB, reason string) {
	t.Helper()
	if Race {
		t.Skipf("not under the race detector: %s", reason)
	}
}
