//go:build !linux

package serve

import "time"

// monotonicTime returns 0, because systemd runs only on Linux.
func monotonicTime() time.Duration { return 0 }
