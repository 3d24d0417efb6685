package nearcache

import (
	"hash/maphash"
	"sync"
	"sync/atomic"

	"github.com/cespare/xxhash/v2"

	"github.com/p2pcache/p2pcache/lru"
	"github.com/p2pcache/p2pcache/node/internal/authority"
	"github.com/p2pcache/p2pcache/node/internal/expiry"
	"github.com/p2pcache/p2pcache/node/internal/hlc"
	"github.com/p2pcache/p2pcache/node/internal/keystate"
	"github.com/p2pcache/p2pcache/node/internal/peers"
	"github.com/p2pcache/p2pcache/node/internal/recheck"
)

// CoordinatorConfig is what a Coordinator needs of a cache group.
type CoordinatorConfig struct {
	Name     string
	Cache    *lru.Cache
	KeyState *keystate.Table // has the directory
	Members  *peers.GroupRing
	Claim    *authority.Claim
	Clock    *hlc.Clock
	Expiry   *expiry.Policy
	Recheck  *recheck.Signal // announces the end of loans

	IsHidden func(key string, version uint64) bool // whether the entry may have missed a write

	HasOrigin bool

	MinDirectoryBytes int64 // the directory may use this much, however small the store is
}

// Coordinator lends and borrows the keys of one cache group. Its methods may be called
// concurrently.
type Coordinator struct {
	cfg  CoordinatorConfig
	node *Node
	hash uint64 // of the name
	open atomic.Bool

	emptying                atomic.Bool   // the full directory is being emptied by RevokeAll
	emptiedAtCost           atomic.Uint64 // Float64bits of Cache.ByteCost at the last emptying
	gathering               atomic.Int32  // the calls of Gather that have not ended
	revocations, leaseWaits atomic.Uint64

	loans  atomic.Pointer[loans]
	demand atomic.Pointer[demand] // nil until a copy is dropped for a write
	seed   maphash.Seed           // hashes keys for the demand scores

	mu       sync.Mutex // held while loans is replaced; guards following
	lastLoan uint32
}

// NewCoordinator returns a group that neither lends nor borrows until Open is called.
func (n *Node) NewCoordinator(cfg CoordinatorConfig) *Coordinator {
	c := &Coordinator{cfg: cfg, node: n, hash: xxhash.Sum64String(cfg.Name), seed: maphash.MakeSeed()}
	c.loans.Store(noLoans)
	return c
}

// Open makes the group lend and borrow, until Close.
func (c *Coordinator) Open() {
	c.node.groups.Store(c.hash, c)
	c.open.Store(true)
}

// Close drops the group's copies, and revokes the copies it has lent. It blocks for up to a lease.
func (c *Coordinator) Close() {
	c.open.Store(false)
	c.DropCopies()
	c.node.groups.CompareAndDelete(c.hash, c)
	c.RevokeAll()()
}

// DropCopies drops the group's copies, including those of running fetches.
func (c *Coordinator) DropCopies() {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, loan := range c.loans.Swap(noLoans).byNumber {
		loan.ended.Store(true)
	}
	c.cfg.Recheck.Announce()
}

// Stats returns how many copies this member has revoked, and how often it has waited for the end of
// a lease.
func (c *Coordinator) Stats() (revocations, leaseWaits uint64) {
	return c.revocations.Load(), c.leaseWaits.Load()
}
