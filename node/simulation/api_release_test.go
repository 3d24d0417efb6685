//go:build release

package simulation_test

import (
	"errors"

	"github.com/p2pcache/p2pcache/node"
)

// This file replaces api_test.go if the simulation runs with the nodes of a release.

const isRelease = true

var errCycle = errors.New("no release returns this error")

func keyErrors(map[string]error) error { panic("a release has no KeyErrors") }

func listErrors(*node.GroupConfig, ...error) {}
