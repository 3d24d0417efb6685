// Package inner is what package node offers to the packages on top of it in this module, besides
// its exported API. It may change with any commit.
package inner

import (
	"context"

	"github.com/p2pcache/p2pcache/node/internal/visibility"
)

// NewGroup is node.Node.NewGroup with Options. It takes a *node.Node and a node.GroupConfig.
// Package node sets it, so that this is no part of its API.
var NewGroup func(node any, name string, config any, options Options) (Group, error)

// Options are further settings of a group. The zero value is a plain group.
type Options struct {
	// Watched allows watches on the store.
	Watched bool

	// SelfValidating promises that a reader can tell from a value whether it is outdated. It allows
	// Group.WantNewer. A load then revokes no copies of the key.
	SelfValidating bool

	// Generator is for a group whose Loader makes up its values. If it is not nil, an owner that
	// holds a key makes its removal by storing the next value. That saves its readers a load.
	Generator Generator
}

// Generator makes up values. It is called concurrently.
type Generator interface {
	// Next returns a value that no key has had before.
	Next() []byte
}

// Group is a group on one member. Its methods may be called concurrently.
type Group interface {
	// Exported returns the *node.Group.
	Exported() any

	// Store returns the group's entries. They are only for reading and for watches.
	Store() *visibility.Store

	// WantNewer evicts the values of some keys up to a version for each. Gets with the returned
	// context have the keys' owners do so too. That is no write: a Get may still join an earlier
	// fetch, find the old value at another member, or ask an owner of an earlier release.
	WantNewer(ctx context.Context, versions map[string]uint64) context.Context
}
