//go:build noprobe && !noinspect

package simulation_test

import "github.com/p2pcache/p2pcache/node/internal/inspect"

// The releases have another name for inspect.Probe.
type groupProbe = inspect.Group
