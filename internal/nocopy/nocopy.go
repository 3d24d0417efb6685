// Package nocopy lets this project's own packages read a cache's memory without copying it. They
// must never modify those bytes, nor pass them to code that may.
package nocopy

import "unsafe"

// Bytes returns the memory of a string, such as one from node.Group.GetString.
func Bytes(s string) []byte { return unsafe.Slice(unsafe.StringData(s), len(s)) }

// String returns a string with the memory of data, which must never change.
func String(data []byte) string { return unsafe.String(unsafe.SliceData(data), len(data)) }
