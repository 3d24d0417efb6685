//go:build amd64 || arm64

package cpu

import "unsafe"

// Prefetch starts to load the cache line that p points to, and does not wait for it. An ordinary
// read would delay the code after it, at the latest when that locks a mutex or stores a word
// atomically.
//
//go:noescape
func Prefetch(p unsafe.Pointer)

// PrefetchLines is Prefetch for consecutive cache lines, at least one. They may reach beyond the
// object that p points into: a prefetch never faults.
//
//go:noescape
func PrefetchLines(p unsafe.Pointer, lines int)
