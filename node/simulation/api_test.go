//go:build !release

package simulation_test

import "github.com/p2pcache/p2pcache/node"

// This file has the names that package node lacks in some releases: see api_release_test.go.

// isRelease says that the nodes are those of a release, which promises less about loads.
const isRelease = false

var errCycle = node.ErrCycle

func keyErrors(errs map[string]error) error { return node.KeyErrors(errs) }

func listErrors(cfg *node.GroupConfig, errs ...error) { cfg.Errors = errs }
