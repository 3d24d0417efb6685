// Package operator is what the pages for operators need of a node, and other programs do not.
//
// This package is API, although it is internal. Released versions of the module nodeadmin import
// it, and a program may build them with any later version of this module. So only add to it. That
// also holds for the types of Node's fields, such as the method Go of [task.Scope].
// scripts/modules.sh checks this.
package operator

import (
	"context"
	"net/http"
	"sync/atomic"

	"github.com/rs/zerolog"

	"github.com/p2pcache/p2pcache/internal/access"
	"github.com/p2pcache/p2pcache/node/internal/task"
)

// Node is a node as package nodeadmin sees it.
type Node struct {
	// Keys protect the pages. They are nil if nothing does.
	Keys *access.Keys

	// Logger is that of the node's Config.
	Logger zerolog.Logger

	// Pages is what the node serves on its own address, outside of /_gocache/, where other members
	// ask for pages. If the node's Config has a Fallback, it gets only the signed requests that are
	// encrypted with the secret.
	Pages *atomic.Pointer[http.Handler]

	// Context ends when the node closes, which then waits for Tasks.
	Context context.Context
	Tasks   *task.Scope
}

// Of returns what the pages need of a *node.Node. Package node sets it.
var Of func(node any) Node
