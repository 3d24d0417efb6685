package simulation_test

import (
	"flag"
	"fmt"
	"slices"
	"syscall"
	"testing"
	"testing/synctest"
	"time"
)

var idleMembers = flag.Int("idle", 0, "the number of members for TestIdleCost")

// TestIdleCost prints what a member costs that has no calls. The CPU time includes the simulated
// network, but no system calls.
func TestIdleCost(t *testing.T) {
	if *idleMembers == 0 {
		t.Skip("needs -idle")
	}
	const seconds = 10
	synctest.Test(t, func(t *testing.T) {
		s := newSimulation(t, 1)
		s.useDefaults()
		s.secret = []byte("the secret of a simulated cluster")
		defer s.stopAll()
		s.start(launch{name: "n0", ip: ipOf(0)})
		var starts []func()
		for i := 1; i < *idleMembers; i++ {
			starts = append(starts, func() { s.start(launch{name: fmt.Sprint("n", i), ip: ipOf(i), inWave: true}) })
		}
		for some := range slices.Chunk(starts, 50) {
			together(s.random(1), some...)
		}
		s.agree(time.Minute)
		time.Sleep(settling / 2)

		sent := func() (streams, packets float64) {
			for _, m := range s.running() {
				streams += float64(m.process.writes.Swap(0))
				packets += float64(m.process.packets.Swap(0))
			}
			return streams, packets
		}
		sent()
		before := cpuTime(t)
		time.Sleep(seconds * time.Second)
		each := float64(seconds * *idleMembers)
		streams, packets := sent()
		t.Logf("in a second, each of %d members sends %.1f messages by TCP and %.1f by UDP, and takes %v of CPU time",
			*idleMembers, streams/each, packets/each, (cpuTime(t)-before)/time.Duration(each))
	})
}

func cpuTime(t *testing.T) time.Duration {
	var usage syscall.Rusage
	if err := syscall.Getrusage(syscall.RUSAGE_SELF, &usage); err != nil {
		t.Fatal(err)
	}
	return time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
}
