// Package cpu has the prefetch instruction, for which Go has no function.
package cpu
