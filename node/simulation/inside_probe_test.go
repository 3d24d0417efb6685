//go:build !noprobe

package simulation_test

import "github.com/p2pcache/p2pcache/node/internal/inspect"

type groupProbe = inspect.Probe
