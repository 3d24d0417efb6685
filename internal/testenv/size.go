package testenv

// Size returns how much work a test does: full, or underRace with the race detector, which makes
// computations ten times slower. Use it if more of the same work shows no other interleaving.
// scripts/test.sh runs the full size.
func Size(full, underRace int) int {
	if Race {
		return underRace
	}
	return full
}
