package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"time"

	"github.com/p2pcache/p2pcache/lru"
	"github.com/p2pcache/p2pcache/node/internal/expiry"
	"github.com/p2pcache/p2pcache/node/internal/field"
)

// GroupConfig says what a group holds, for how long, and where it comes from. The zero value is a
// cache without an origin: it holds what is Set until that is evicted. A duration of more than 73
// years, such as math.MaxInt64, counts as 73 years.
//
// Members may differ in all fields but Gateway, as during a rolling restart. docs/reference.md
// says whose setting counts then.
type GroupConfig struct {
	// MaxBytes is the memory in bytes that the group may use on this node, for keys, values,
	// overhead and hot copies. If zero, 64 MiB. Group.Resize changes it.
	MaxBytes int64

	// IgnoreOverhead counts only keys and values against MaxBytes, as golang/groupcache does. The
	// group then takes more memory than MaxBytes, and one value may take all of it. If false, a
	// value may take half.
	IgnoreOverhead bool

	// Load reads a key's value from the origin. If Load and LoadMany are nil, there is no origin,
	// and a key that was not Set is not found.
	Load Loader

	// LoadMany reads the values of many keys from the origin. Keys that the origin does not have
	// are missing from its result. Each owner calls it once for all keys that one GetMany needs
	// from the origin. If only LoadMany is set, a Get calls it with one key. If only Load is set, a
	// GetMany calls that for each key. The keys of a GetMany that must be refreshed share a call
	// too. What is said of a Loader holds for LoadMany as well, and one call counts as one load.
	//
	// An error fails all keys of the call, unless it is a KeyErrors or wraps ErrNotFound. Then the
	// values beside it count. If more keys are missing than the error wraps ErrNotFound times, they
	// are loaded again one by one, because LoadMany may have stopped at the first.
	LoadMany func(ctx context.Context, keys []string) (map[string]Value, error)

	// MaxLoadKeys is the most keys of one call of LoadMany. If there are more, it is called several
	// times at once. If zero, 1,000.
	MaxLoadKeys int

	// TTL is the time to live of a value that comes without one. If zero, such values do not
	// expire.
	TTL time.Duration

	// Jitter is the most by which the TTL of a loaded value is shortened at random, so that values
	// that were loaded together do not expire together. It never takes more than half of a TTL. If
	// zero, TTLs are exact.
	Jitter time.Duration

	// NegativeTTL is how long the group remembers that the origin does not have a key. If zero, the
	// origin is asked every time.
	NegativeTTL time.Duration

	// StaleFor is how long a value is still served after it has expired, while it is refreshed in
	// the background. If the origin fails meanwhile, it is asked again once a second. If zero, a
	// Get of an expired value waits for its load.
	StaleFor time.Duration

	// StaleIfError is for how long after its TTL a value stands in if its load fails or takes longer
	// than SoftTimeout. After a failure, the key is not loaded for a second, and Gets return the
	// value at once. ErrNotFound is no failure, and a value that was removed never stands in.
	// SetStale and OriginLag override it. If zero, a Get fails if its load does.
	StaleIfError time.Duration

	// SoftTimeout is how long a Get waits for the load if a value may stand in. It then returns that
	// value, and the load goes on. Later Gets do not wait for that load. A Get waits for at most
	// three quarters of LoadTimeout, and of the time that its context has. If zero, half of
	// LoadTimeout.
	SoftTimeout time.Duration

	// OriginID tells origins apart, such as the address of a database without its password. A
	// snapshot restores no value that was loaded with another OriginID. Only a hash of it is saved.
	// If empty, it matches any. Group.SetOriginID changes it.
	OriginID string

	// OriginLag is how far the origin's read replicas may lag behind its writes, at most
	// MaxOriginLag. What a load brings within that time after a Set, Remove or Purge may be
	// outdated. So it expires at the end of that time, and is not served stale. If the members'
	// clocks differ, some keys are loaded once or twice more after a write. If zero, a load finds
	// every write that was made before it.
	OriginLag time.Duration

	// RefreshAhead is the last part of a TTL, as a share of it, in which a hot value is refreshed
	// in the background. So nobody has to wait when the value expires. If zero, 0.1; if negative,
	// values are not refreshed ahead; at most 0.5. Values that were Set or updated never are.
	RefreshAhead float64

	// HotTTL limits the life of the copies that a node keeps of keys that its peers own. If
	// negative, no copies are kept. If zero, a copy lives as long as its value, because a write
	// revokes it. On a static list, and beside members of earlier releases, only keys that are
	// asked for ten times a second are copied, and zero means DefaultHotTTL.
	HotTTL time.Duration

	// Replicas is the number of members that hold each key: its owner, and the members that come
	// next on the ring. If zero, 1; at most MaxReplicas.
	Replicas int

	// HandOverFirst is for values that are costly to load again. Node.Leave hands them over before
	// those of other groups with an origin. Groups without an origin always come first.
	HandOverFirst bool

	// LoadTimeout limits the time of a load, and so of a Get. A GetMany may take longer if its
	// loads take turns. If zero, 10 s.
	LoadTimeout time.Duration

	// MaxLoadTime is how long a load may take if it makes progress, and so how long Gets wait for
	// it. LoadTimeout then limits only the Loader's silence: see Progress. All else that depends on
	// LoadTimeout stays as it is, such as the wait for a slot. A Get waits for another member for at
	// most an hour. If zero, or less than LoadTimeout, that limits the whole load.
	MaxLoadTime time.Duration

	// MaxLoads is how many loads run at once on this node. A load whose Loader waits for a Get does
	// not count. Set it to what the origin answers in good time, divided by the number of members.
	// If zero, 256.
	//
	// Ten times as many loads may wait for their turn, while callers wait for them. Beyond that, a
	// Get that must load fails with ErrOverloaded. So does one that has waited for nine tenths of
	// LoadTimeout. If callers keep giving up in the queue, the newest load is next, and those that
	// have waited for 100 ms fail. If loads time out as well, fewer run, down to 16. Refreshes
	// never wait, and give their slots to other loads.
	MaxLoads int

	// MaxKeyBytes is the length of the longest key, in bytes. If zero, 4 KiB; at most
	// MaxMaxKeyBytes.
	MaxKeyBytes int

	// MaxValueBytes is the length of the longest value, in bytes. If zero, 64 MiB. If a value is
	// within this limit but too large for MaxBytes, a Get returns it without keeping it, and a Set
	// fails. A Get returns a longer value if the key's owner allows that.
	MaxValueBytes int

	// Errors are errors of the Loader that errors.Is finds on every member, and not only on the one
	// that called the Loader. Members know them by their texts, which must differ. One load can
	// pass on eight of them. If nil, other members get only the text of the Loader's error.
	Errors []error

	// ExposeErrors also sends the text of the Loader's errors to clients outside the cluster, and
	// not only to members. Such a text may be confidential. If false, clients learn only that the
	// origin failed.
	ExposeErrors bool

	// Gateway answers clients outside the cluster in place of the group. If nil, they get and write
	// the group's own keys. Give a group a Gateway on all members or on none.
	Gateway *Gateway

	// FieldNames is Config.FieldNames for these fields, such as "size" for "MaxBytes". An error
	// that comes from another member has the names of that member.
	FieldNames map[string]string
}

// Times are the fields of a GroupConfig that Group.SetTimes changes. Zero means the same as there.
// To change some of them, begin with those in Group.Stats.
type Times struct {
	TTL, Jitter, NegativeTTL, StaleFor, HotTTL, LoadTimeout time.Duration
	RefreshAhead                                            float64
	StaleIfError, SoftTimeout                               time.Duration
}

// Times returns the fields of c that Group.SetTimes changes.
func (c GroupConfig) Times() Times {
	return Times{c.TTL, c.Jitter, c.NegativeTTL, c.StaleFor, c.HotTTL, c.LoadTimeout, c.RefreshAhead, c.StaleIfError, c.SoftTimeout}
}

// WithTimes returns c with other Times.
func (c GroupConfig) WithTimes(t Times) GroupConfig {
	c.TTL, c.Jitter, c.NegativeTTL, c.StaleFor = t.TTL, t.Jitter, t.NegativeTTL, t.StaleFor
	c.HotTTL, c.LoadTimeout, c.RefreshAhead = t.HotTTL, t.LoadTimeout, t.RefreshAhead
	c.StaleIfError, c.SoftTimeout = t.StaleIfError, t.SoftTimeout
	return c
}

// Gateway is what clients outside the cluster see of a group whose keys are parts of something
// larger, as in package objects. All functions but HasTTL and KeyWithQuery must be set. They are
// called concurrently.
type Gateway struct {
	// Get and Remove answer a client's request. Its removals by prefix and its purges go to the
	// group.
	Get    func(ctx context.Context, key string) (Value, error)
	Remove func(ctx context.Context, key string) error

	// ServeHTTP answers a GET or HEAD in plain HTTP, of a client that is allowed to read. If it
	// returns an error, it must have written nothing. Requests whose replies are signed go to Get.
	ServeHTTP func(w http.ResponseWriter, r *http.Request, key string) error

	// HeldAs returns the group's key that Group.Held and Node.Owners look up for a client's key.
	HeldAs func(key string) string

	// PartOf returns the client's key that one of the group's entries belongs to, and the size that
	// the whole has at least, or 0. Node.Largest lists these. If nil, it leaves out the group.
	PartOf func(key string, value []byte) (whole string, bytes int64)

	// TTL returns the TTL that Node.GroupSettings and Group.Stats report in place of the group's
	// own.
	TTL func() time.Duration

	// HasTTL reports whether that TTL applies to one of the group's keys. If a snapshot has a value
	// of such a key without an expiry, the value gets it. HasTTL may be nil.
	HasTTL func(key string) bool

	// CountsDownloads makes Group.Stats and Node.MostRequested count each Download as one Get, and
	// leave out the Gets of the group's own keys.
	CountsDownloads bool

	// KeyWithQuery returns the key for a URL with a query, which is encoded and may be empty. The
	// other functions get that key. An error is the reason for the status 400. If KeyWithQuery is
	// nil, all queries are refused.
	KeyWithQuery func(path, query string) (string, error)

	// ReadOnly is the reason with which a client's Set or Update is refused.
	ReadOnly string
}

// Defaults of GroupConfig.
const (
	DefaultMaxBytes      = 64 << 20
	DefaultRefreshAhead  = 0.1
	DefaultHotTTL        = expiry.DefaultHotTTL
	DefaultLoadTimeout   = 10 * time.Second
	DefaultMaxLoads      = 256
	DefaultMaxLoadKeys   = 1000
	DefaultMaxKeyBytes   = 4 << 10
	DefaultMaxValueBytes = 64 << 20
)

// Limits of GroupConfig.
const (
	// MaxReplicas is the largest GroupConfig.Replicas.
	MaxReplicas = 16

	// MaxOriginLag is the largest GroupConfig.OriginLag.
	MaxOriginLag = time.Minute

	// MaxMaxKeyBytes is the largest GroupConfig.MaxKeyBytes. A key has to fit into the header of a
	// request, where one byte of it may take three.
	MaxMaxKeyBytes = 256 << 10
)

func (c GroupConfig) withDefaults() GroupConfig {
	if c.Load == nil && c.LoadMany != nil {
		c.Load = manyLoader(c.LoadMany).loadOne
	}
	c.Errors = append(slices.Clone(c.Errors), ErrCycle)
	c.MaxLoadKeys = cmp.Or(c.MaxLoadKeys, DefaultMaxLoadKeys)
	c.MaxBytes = cmp.Or(c.MaxBytes, DefaultMaxBytes)
	c.RefreshAhead = cmp.Or(c.RefreshAhead, DefaultRefreshAhead)
	c.Replicas = cmp.Or(c.Replicas, 1)
	c.LoadTimeout = cmp.Or(c.LoadTimeout, DefaultLoadTimeout)
	c.MaxLoads = cmp.Or(c.MaxLoads, DefaultMaxLoads)
	c.MaxKeyBytes = cmp.Or(c.MaxKeyBytes, DefaultMaxKeyBytes)
	c.MaxValueBytes = cmp.Or(c.MaxValueBytes, DefaultMaxValueBytes)
	for _, d := range []*time.Duration{
		&c.TTL, &c.Jitter, &c.NegativeTTL, &c.StaleFor, &c.HotTTL, &c.LoadTimeout, &c.MaxLoadTime, &c.StaleIfError, &c.SoftTimeout,
	} {
		*d = min(*d, expiry.MaxLife)
	}
	return c
}

// nameOf returns the name of a field in messages.
func (c GroupConfig) nameOf(name string) string { return field.Names(c.FieldNames).Of(name) }

func (c GroupConfig) validate() error {
	var errs []error
	positive := func(name string, v int64) {
		if v <= 0 {
			errs = append(errs, fmt.Errorf("config: %s is %d: want a positive number", c.nameOf(name), v))
		}
	}
	positive("MaxBytes", c.MaxBytes)
	if c.MaxBytes > 0 && c.MaxBytes < lru.MinMaxBytes && !c.IgnoreOverhead {
		errs = append(errs, fmt.Errorf("config: %s is %d: want at least %d", c.nameOf("MaxBytes"), c.MaxBytes, lru.MinMaxBytes))
	}
	positive("MaxLoads", int64(c.MaxLoads))
	positive("MaxLoadKeys", int64(c.MaxLoadKeys))
	positive("MaxKeyBytes", int64(c.MaxKeyBytes))
	positive("MaxValueBytes", int64(c.MaxValueBytes))
	for name, d := range map[string]time.Duration{
		"TTL": c.TTL, "Jitter": c.Jitter, "NegativeTTL": c.NegativeTTL, "StaleFor": c.StaleFor, "LoadTimeout": c.LoadTimeout,
		"OriginLag": c.OriginLag, "StaleIfError": c.StaleIfError, "SoftTimeout": c.SoftTimeout, "MaxLoadTime": c.MaxLoadTime,
	} {
		if d < 0 {
			errs = append(errs, fmt.Errorf("config: %s is %v: want no negative duration", c.nameOf(name), d))
		}
	}
	for i, err := range c.Errors {
		isOther := func(other error) bool { return other != nil && other.Error() == err.Error() && !errors.Is(other, err) }
		if err == nil || slices.ContainsFunc(c.Errors[:i], isOther) {
			errs = append(errs, fmt.Errorf("config: Errors[%d] is nil, or has the text of another one: want errors whose texts differ", i))
		}
	}
	if w := c.Gateway; w != nil && (w.Get == nil || w.Remove == nil || w.ServeHTTP == nil || w.HeldAs == nil || w.TTL == nil) {
		errs = append(errs, errors.New("config: Gateway lacks a function: want all of them"))
	}
	if c.MaxKeyBytes > MaxMaxKeyBytes {
		errs = append(errs, fmt.Errorf("config: %s is %d: want at most %d", c.nameOf("MaxKeyBytes"), c.MaxKeyBytes, MaxMaxKeyBytes))
	}
	if c.OriginLag > MaxOriginLag {
		errs = append(errs, fmt.Errorf("config: %s is %v: want at most %v", c.nameOf("OriginLag"), c.OriginLag, MaxOriginLag))
	}
	if !(c.RefreshAhead <= maxRefreshAhead) {
		errs = append(errs, fmt.Errorf("config: %s is %v: want at most %v", c.nameOf("RefreshAhead"), c.RefreshAhead, maxRefreshAhead))
	}
	if c.Replicas < 1 || c.Replicas > MaxReplicas {
		errs = append(errs, fmt.Errorf("config: %s is %d: want 1 to %d", c.nameOf("Replicas"), c.Replicas, MaxReplicas))
	}
	return errors.Join(errs...)
}

// maxRefreshAhead is the largest GroupConfig.RefreshAhead. With a larger one, a hot key would be
// loaded much more often than it expires.
const maxRefreshAhead = 0.5
