//go:build !linux && !darwin

package uptime

import "time"

// Here a Clock is Go's monotonic one. On Windows, that counts suspends by itself.

func withSuspends() time.Duration { return 0 }

func withoutSuspends() time.Duration { return 0 }
