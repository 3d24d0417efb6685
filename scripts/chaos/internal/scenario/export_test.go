//go:build linux

package scenario

import (
	"fmt"
	"time"
)

// Plan returns the faults of the scenario "random" as text.
func Plan(seed uint64, length time.Duration) string {
	return fmt.Sprint(planFaults(newRandom("random", seed), length))
}

// Protocols returns the scenario's name, its release, and whether it uses memcached's protocol.
func (s Scenario) Protocols() string {
	return fmt.Sprintf("%s %s memcached=%v", s.Name, s.release.name(), s.memcached)
}
