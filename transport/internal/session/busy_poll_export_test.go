package session

import "testing"

// SetCPUQuota replaces the quota of the process until the test ends.
func SetCPUQuota(t *testing.T, cores float64) {
	was := cpuQuota
	cpuQuota = func() float64 { return cores }
	t.Cleanup(func() { cpuQuota = was })
}
