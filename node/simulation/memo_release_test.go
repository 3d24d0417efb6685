//go:build nomemo

package simulation_test

// This file replaces memo_test.go if the simulation runs with a release that lacks package memo.

const hasMemo = false

func (s *simulation) runMemo() {}

func (c *convergence) addMemoProbes(int) {}
