//go:build linux || darwin

package uptime

import (
	"time"

	"golang.org/x/sys/unix"
)

func withSuspends() time.Duration { return read(clockWithSuspends) }

func withoutSuspends() time.Duration { return read(clockWithoutSuspends) }

// read returns 0 if the kernel lacks the clock. No suspend is counted then.
func read(clock int32) time.Duration {
	var t unix.Timespec
	clockGettime(clock, &t)
	return time.Duration(t.Nano())
}
