// Package inner is what package node offers to the packages on top of it in this module, besides
// its exported API. It may change with any commit.
package inner

import (
	"cmp"
	"context"
	"time"

	"github.com/p2pcache/p2pcache/hashring"
	"github.com/p2pcache/p2pcache/node/internal/audit"
	"github.com/p2pcache/p2pcache/node/internal/cause"
	"github.com/p2pcache/p2pcache/node/internal/keystate"
	"github.com/p2pcache/p2pcache/node/internal/load"
	"github.com/p2pcache/p2pcache/node/internal/loadlease"
	"github.com/p2pcache/p2pcache/node/internal/visibility"
)

// ErrBehind is memo.ErrBehind. Members identify it by its text: see node.GroupConfig.Errors.
var ErrBehind = cause.Sentinel("memo: the cache is behind the data")

// Setting is embedded in node.GroupConfig. It has no exported name, so it adds nothing to that API.
type Setting struct{ options *Options }

func (s *Setting) innerSetting() *Setting { return s }

// GroupConfig is a *node.GroupConfig.
type GroupConfig interface{ innerSetting() *Setting }

// Use gives Options to the group that node.Node.NewGroup creates from a configuration.
func Use(c GroupConfig, options Options) { c.innerSetting().options = &options }

// OptionsOf returns what Use has got, or the zero Options.
func OptionsOf(c GroupConfig) Options { return *cmp.Or(c.innerSetting().options, &Options{}) }

// Options are further settings of a group. The zero value is a plain group.
type Options struct {
	// Made gets the group before any Loader or other function of these Options is called.
	Made func(Backend)

	// Space places the group's keys on the ring. If nil, it follows from the group's name.
	Space *hashring.Namespace

	// Watched allows watches on the store.
	Watched bool

	// SelfValidating promises that a reader can tell from a value whether it is outdated. It allows
	// Backend.WantNewer, and answers have their Began. A load then revokes no copies of the key,
	// and can be superseded: see keystate.Review. Callers may only invalidate its keys, except for
	// those with Hidden.KeyPrefix.
	SelfValidating bool

	// Own allows Backend.LoadOwn and Backend.RefreshOwn.
	Own OwnEntries

	// Lessee lets nested Gets load keys on their own member, under a lease. It needs Own.
	Lessee loadlease.Lessee

	// NeedsVolunteers says that only the functions of waiting callers can load the group's keys:
	// see keystate.WithVolunteer. Without one, a load fails with keystate.ErrNoLoader.
	NeedsVolunteers bool

	// Show answers the Gets of clients outside the cluster, which cannot use the stored values.
	Show func(ctx context.Context, key string) ([]byte, error)

	// Local makes a group that has only the loads of Own. Other members are told that this one
	// lacks the group, and a removal only calls BeforeRemoval.
	Local bool

	// LoadsHere keeps the group's loads from being delegated to other members.
	LoadsHere bool

	// OnFetch is called when a Get asks other members for its key, and not for the Gets that share
	// the reply.
	OnFetch func(ctx context.Context)

	// MaxAttempts, unless it is 0, limits how often a Get asks the same holders before it reads
	// through. Otherwise only LoadTimeout does, if a proxy lets all but this request pass.
	MaxAttempts int

	// Inline runs a load on the goroutine of its Get, if the context of that Get cannot end. The
	// Get then returns only with the Loader: not at LoadTimeout or Close, nor with a stale value. A
	// runtime.Goexit in the Loader ends the caller's goroutine.
	Inline bool

	// DropAfter, unless it is 0, cancels a load that has run for so long once nobody waits for it.
	DropAfter time.Duration

	// OwnWrites is for a group that only its package writes, with values that cannot become stale.
	// Loaders may store them, and a failed write invalidates nothing.
	OwnWrites bool

	// SeesCallerValues gives a load all context values of the caller that began it.
	SeesCallerValues bool

	// SharesLoads promises that the Loader modifies neither the bytes that it has returned nor those
	// of node.Previous, and that no Download modifies its parts. The group does not copy them.
	SharesLoads bool

	// SharesReads promises the same of all results of the group's methods.
	SharesReads bool

	// Subject returns what the origin takes for one key, if the group has several keys for that.
	// Their failures count as those of one key. It is called concurrently, with locks held.
	Subject func(key string) string

	// Denial is an error in node.GroupConfig.Errors that a wrong password causes too. Unlike the
	// others, it counts against the origin.
	Denial error

	// ExactTTLs leaves the group's TTL and Jitter to the Loader. A TTL of 0 never ends.
	ExactTTLs bool

	// CountsOwnGets leaves it to the caller of Backend.Read and Backend.ReadMany to count a Get,
	// and the cause of a miss, in the store's Meter. One Get of that caller may take several reads.
	CountsOwnGets bool

	Hidden Hidden

	// BeforeRemoval is called by Remove, Delete updates, RemovePrefix and Purge, also for clients
	// outside the cluster. The last two pass one prefix. The removal continues after an error, and
	// then returns it.
	BeforeRemoval func(ctx context.Context, keys []string, isPrefix bool) error

	// Generator is for a group whose Loader makes up its values. If it is not nil, an owner stores
	// the first value of a key without a load, and removes a key by storing the next value.
	Generator Generator
}

// LoadKey is the key under which package memo keeps the state of a load in its context. Some of
// those loads run outside of any group, so this is how package node recognizes them.
type LoadKey struct{}

// Hidden says what the statistics leave out of a group, because it would mislead operators.
type Hidden struct {
	// Gets is for a group that only serves the Gets of another one. It hides the loads too, because
	// both would distort the node's hit ratio.
	Gets bool

	Keys   bool // the hot keys and the largest values
	Causes bool // of misses
	Loss   bool // the warnings that its entries would be lost, or were

	// KeyPrefix, if not empty, marks internal keys. They are left out of the largest values.
	KeyPrefix string
}

// OwnEntries are the values that a member keeps outside of the group's store.
type OwnEntries interface {
	load.OwnSource

	// Usage is for the statistics of a Local group.
	Usage() (entries int, bytes int64, evictions uint64)

	// RemoveExpired frees the values that can no longer be served. It is called every few seconds.
	RemoveExpired()

	// Trim is called after the group was resized, and Close before it waits for its last loads.
	Trim()
	Close()
}

// OwnCall is a call of Backend.LoadOwn.
type OwnCall = load.OwnCall

// Generator makes up values. It is called concurrently.
type Generator interface {
	// First returns what the Loader would for a key, or nil if that takes time. It must not keep
	// the key.
	First(key string) []byte

	// Next returns a value that no key has had before.
	Next() []byte
}

// Backend gives a package on top of node access to one group. Its methods may be called
// concurrently.
type Backend interface {
	// Exported returns the *node.Group.
	Exported() any

	// Store returns the group's entries. They are only for reading and for watches.
	Store() *visibility.Store

	// Leases returns nil without Options.Lessee.
	Leases() *loadlease.Registry

	// Audit returns nil unless package nodetest has started the member.
	Audit() *audit.Log

	// Err returns node.ErrClosed once the group is closed.
	Err() error

	// Read is node.Group.Get with the whole answer. since is when the call began that needs the key.
	Read(ctx context.Context, since time.Time, key string, a *keystate.Answer) error

	// ReadMany is Read for many keys. It calls each with the result for each key, in order. The
	// result is valid until each returns. If since is zero, the call begins now.
	ReadMany(ctx context.Context, since time.Time, keys []string, each func(i int, r *keystate.Outcome))

	// Generate is Read for a key that no member holds, if this one owns it: see Options.Generator.
	// It does not block, and returns false if the caller must use Read. With mayDefer, the
	// replicas get the value only when it is read again: see keystate.Deferred.
	Generate(key string, mayDefer bool) (keystate.Answer, bool)

	// MayBeWritten asks the owners of keys, and returns false for each key that has certainly not
	// been written since a Moment of the group's store, nor within the OriginLag before it.
	MayBeWritten(ctx context.Context, since visibility.Moment, keys []string) []bool

	// CountFailure counts a Get that has failed with an error other than node.ErrNotFound: see
	// Options.CountsOwnGets. key is empty if it is invalid.
	CountFailure(key string, err error)

	// LogPurge logs a purge that was made without node.Group.Purge, and has returned err.
	LogPurge(ctx context.Context, err error)

	// LoadOwn loads keys on this member with Options.Own, regardless of their owners.
	LoadOwn(ctx context.Context, call OwnCall, keys []string) []keystate.Result

	// RefreshOwn is LoadOwn in the background, with the values of a context.
	RefreshOwn(values context.Context, keys []string)

	// Evict drops this member's entry of a key, unless that is newer than a version.
	Evict(key string, version uint64)

	// LimitBatches lowers the group's MaxLoadKeys on this member. The group must have a LoadMany.
	LimitBatches(keys int)

	// Go runs f in a goroutine that the group's Close cancels and waits for. It returns false, and
	// runs nothing, if the group is closed.
	Go(f func(ctx context.Context)) bool

	// Reload has the owners of some keys load them again, unless they have newer values than a
	// version for each. The old values are served meanwhile, and stay if the loads fail.
	Reload(ctx context.Context, versions map[string]uint64)

	// WantNewer evicts the values of some keys up to a version for each. Gets with the returned
	// context have the keys' owners do so too. That is no write: a Get may still join an earlier
	// fetch, or ask an owner that does not evict on request. These Gets borrow no copies, because a
	// key that has just changed may soon do so again, and the caller keeps what it has decoded.
	WantNewer(ctx context.Context, versions map[string]uint64) context.Context
}
