// Package order takes the writes of each key in one order. Set, Remove and Update all go this way:
//
//	Group.Write    the writer asks the key's owner, which may be itself: writer.go
//	Group.WriteAll does so for many keys, and sends their first requests together: many.go
//	Group.Start    the owner makes most writes without a goroutine: owner.go
//	Group.Serve    it makes any write, and keeps the first answer for each ID: answers.go
//	  decide       it makes a new item of the old one: change.go
//	  apply        it takes the key's turn, revokes copies, and stores the item: keystate.Write
//	  spread       it tells the members that have an entry of the key, and then answers: spread.go
//
// Only one member at a time has a write whose outcome the writer does not know. So a write that
// succeeds is made once, and one that fails is made once or never.
//
// A request expires before its writer's deadline, by the owner's own clock. So a write that has run
// out of time replaces no later one. If its context is cancelled instead, the request stays valid
// for up to 2 s.
//
// A Touch gets the version right after that of its value. So it cannot replace a later write, and
// the CAS number stays.
//
// The package opens no connection, and does not know the ring: see Config.
package order

import (
	"context"
	"math/rand/v2"
	"time"

	"github.com/p2pcache/p2pcache/internal/deadline"
	"github.com/p2pcache/p2pcache/internal/workers"
	"github.com/p2pcache/p2pcache/node/internal/nearcache"
	"github.com/p2pcache/p2pcache/node/internal/slow"
	"github.com/p2pcache/p2pcache/node/internal/task"
	"github.com/p2pcache/p2pcache/node/internal/tenure"
	"github.com/p2pcache/p2pcache/transport"
)

// Config is what a Group needs of its node.
type Config struct {
	Name    string
	Context context.Context // ends when the group is closed
	Tasks   *task.Group
	Node    *Node
	Store   *Store
	Cluster Cluster
	Copies  Copies
	Near    *nearcache.Group
	Slow    *slow.Watch

	Generator Generator // mostly nil

	// Newest returns the newest of what the members hold of a key that this member owns. It
	// returns false if the key is missing.
	Newest func(ctx context.Context, hash uint64, key string) (Item, bool)

	// Held is Newest without a wait. If sure is false, only Newest can tell.
	Held func(hash uint64, key string) (item Item, found, sure bool)

	// Wrote is called after another member has made a write for this one. borrowed says that this
	// one has a copy of the new value.
	Wrote func(hash uint64, key string, version uint64, borrowed bool)

	// MustTell reports whether Tell has anything to do for the keys with hash.
	MustTell func(hash uint64) bool

	// Tell sends a Set or Remove that this member has applied to the others that need it. It
	// returns the highest version that any of them knows of the key.
	Tell func(ctx context.Context, applied transport.Request) (newest uint64, err error)

	// SendAll sends requests to an owner together: see transport.Client.ExchangeAll.
	SendAll func(ctx context.Context, owner Member, calls []transport.Call)

	// WriteAtOld makes a write at an owner of an earlier release. It fails like Group.Write.
	WriteAtOld func(ctx context.Context, owner Member, key string, c *transport.Change) (Item, error)
}

// Generator has the value that replaces a removed one: see inner.Options.
type Generator interface{ Next() []byte }

// Cluster says who orders the writes of a key. Its methods are called concurrently.
type Cluster interface {
	// Owner returns the owner of the keys with hash. It fails if there will be none.
	Owner(hash uint64) (Member, error)

	// Begin returns once this member may order a write of the keys with hash, and no other member
	// may. That lasts until the result is ended. Begin fails with a *Refusal.
	Begin(ctx context.Context, hash uint64, op Op) (tenure.Running, error)

	// TryBegin is Begin for a caller that does not wait. It returns false if Begin might.
	TryBegin(hash uint64) (tenure.Running, bool)

	// IsStatic reports whether the members were set by hand. Then nobody replaces one that is dead,
	// and their lists may differ for ever.
	IsStatic() bool
}

// Copies lets a writer exchange its copy of a key for one of the new value. Its methods are those
// of nearcache.Group.
type Copies interface {
	Return(write nearcache.Writing, r *transport.Request) nearcache.Borrow
	LendValue(r *transport.Request, hash uint64, key string, resp *transport.Response)
}

// Member is a process of a member. In the zero Member, which is this one, Do is nil.
type Member struct {
	Name string
	Boot uint64 // differs for each process
	Do   func(context.Context, *transport.Request) (transport.Response, error)

	// LeftOut says that the others have gone on without the member, and it is not back yet.
	LeftOut bool
}

// Node is what the groups of a member share. Call Init before any other use.
type Node struct {
	clock   clock
	owners  knownOwners
	orders  answers      // to members
	updates answers      // to clients, and to members of earlier releases
	workers workers.Pool // for WriteAll, and to tell others of the writes of Start
}

// Init prepares a Node.
func (n *Node) Init() {
	n.clock, n.workers.MaxIdle = clock{time.Now(), 1<<60 + rand.Uint64N(1<<62)}, idleWorkers
	n.orders.clock = &n.clock
	n.updates.allow(maxAnswerBytes)
}

// idleWorkers is how many goroutines wait for the next WriteAll.
const idleWorkers = 16

// Close waits for the writes of WriteAll and Start. The groups must be closed.
func (n *Node) Close() { n.workers.Close() }

// Group orders the writes of one cache group. Its methods may be called concurrently.
type Group struct{ cfg Config }

// Init prepares a Group. Call it before any other method.
func (g *Group) Init(cfg Config) { g.cfg = cfg }

// isOver reports whether ctx has ended, or its time is up.
func isOver(ctx context.Context) bool { return deadline.Err(ctx) != nil }
