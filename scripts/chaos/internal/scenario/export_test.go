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

// Stops returns when a node of the scenario "starve" is stopped, and when it continues.
func Stops(seed uint64) (stops [][2]time.Duration) {
	for _, s := range planStops(newRandom("starve", seed)) {
		stops = append(stops, [2]time.Duration{s.from, s.to})
	}
	return stops
}
