// Package hook has what this project's own packages need of package node, and programs do not.
//
// A node.Node, Group, Client, Config, GroupConfig, Stats and GroupStats each embed a [Handle] under
// an unexported name, which adds nothing to their API. [Of] returns the type of the same name in
// this package:
//
//	keys, _ := hook.Of(n).MostRequested(10)
//
// Package node/internal/inner has the hooks whose types are internal to node.
package hook

// Handle holds the hooks of the type that embeds it.
type Handle[T any] struct{ value T }

func (h Handle[T]) get() T { return h.value }

func (h *Handle[T]) handle() *Handle[T] { return h }

// Owner is a pointer to a type that embeds a [Handle].
type Owner[T any] interface{ handle() *Handle[T] }

// Of returns the hooks of a type that embeds a [Handle].
func Of[T any](owner interface{ get() T }) T { return owner.get() }

// Set sets what [Of] returns. It must be called before other goroutines use owner.
func Set[T any](owner Owner[T], hooks T) { owner.handle().value = hooks }

// Edit is like [Set], for a change of some fields.
func Edit[T any](owner Owner[T]) *T { return &owner.handle().value }
