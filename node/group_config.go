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

// GroupConfig configures a [Group]: its size, its origin and the expiry of its values. The zero
// value is a cache without an origin, which keeps the values that are Set until they are evicted.
// Durations above 73 years, such as math.MaxInt64, count as 73 years.
//
// Members may differ in every field except Gateway, for example during a rolling restart. Each
// member then follows its own settings, and stores nothing beyond its own limits, except for these:
//
//   - Replicas: the highest applies to all.
//   - Load, LoadMany, MaxLoads and Errors: those of the member that loads, usually the key's owner.
//     A member without a Loader owns no keys, if another one has a Loader. An error that only
//     Errors matches must be listed on the caller's member too.
//   - TTL, Jitter, NegativeTTL, StaleFor and StaleIfError: the owner's at the time of the load or
//     write. A write has the writer's TTL.
//   - OriginLag, RefreshAhead and SoftTimeout: the owner's. A member with a longer OriginLag may
//     have the owner reload the key.
//   - MaxKeyBytes and LoadTimeout: the stricter of the caller's and the owner's.
//   - MaxValueBytes: the owner's, or for a write the writer's if that is lower.
type GroupConfig struct {
	// MaxBytes is the group's memory limit on this node. It covers keys, values, overhead and the
	// near cache. If zero, 64 MiB. Group.Resize changes it at run time.
	MaxBytes int64

	// IgnoreOverhead counts only keys and values against MaxBytes, as golang/groupcache does. The
	// group then uses more memory than MaxBytes, and a single value may fill it. If false, a value
	// may take at most half of MaxBytes.
	IgnoreOverhead bool

	// Load reads a key's value from the origin. If Load and LoadMany are both nil, the group has no
	// origin, and only keys that were written to it are found.
	Load Loader

	// LoadMany reads a batch of keys from the origin, and omits those that the origin does not have
	// from its result. Each owner calls it once for all the keys that one GetMany needs to load. If
	// only LoadMany is set, Get calls it with one key. If only Load is set, GetMany calls Load for
	// each key. The rules for a Loader also apply to LoadMany, and one call counts as one load.
	//
	// An error fails all keys of the call, unless it is a KeyErrors or wraps ErrNotFound. In those
	// cases the values returned with it are used. After ErrNotFound, the missing keys may be
	// reloaded one by one, so omit them instead.
	LoadMany func(ctx context.Context, keys []string) (map[string]Value, error)

	// MaxLoadKeys is the maximum number of keys in one call of LoadMany. Larger batches are split
	// into concurrent calls. If zero, 1,000.
	MaxLoadKeys int

	// TTL is the default time to live, for values that are loaded or Set without one. If zero, such
	// values do not expire.
	TTL time.Duration

	// Jitter shortens the TTL of each loaded value by a random amount up to this duration, so that
	// values loaded together do not expire together. It never takes more than half of a TTL. If
	// zero, TTLs are exact.
	Jitter time.Duration

	// NegativeTTL enables negative caching: it is how long the group remembers that the origin does
	// not have a key. If zero, every Get of a missing key queries the origin.
	NegativeTTL time.Duration

	// StaleFor is the stale-while-revalidate window: for this long after a value expires, Gets
	// return it immediately while it is refreshed in the background. A failed refresh is retried at
	// most once a second. If zero, a Get of an expired value waits for the load.
	StaleFor time.Duration

	// StaleIfError is the stale-if-error window: for this long after a value expires, Gets return
	// it if its load fails or takes longer than SoftTimeout. After a failure, the key is not loaded
	// again for a second, and Gets return the stale value immediately. ErrNotFound does not count
	// as a failure, and an invalidated value is never served stale. SetStale and OriginLag override
	// StaleIfError. If zero, a Get fails if its load fails.
	//
	// A panic and ErrOverloaded count as failures too. If a Loader reads another group, the stale
	// windows of both add up, so set StaleIfError only on the innermost group. Those of caches of
	// package memo do not add up.
	StaleIfError time.Duration

	// SoftTimeout is how long a Get waits for a load when StaleIfError allows a stale value. The
	// Get then returns the stale value while the load continues, and later Gets do not wait for
	// that load. The wait is limited to three quarters of LoadTimeout, and to three quarters of the
	// time until the deadline of the Get's context. If zero, half of LoadTimeout.
	SoftTimeout time.Duration

	// OriginID identifies the origin, for example by a database address without its password.
	// Change it whenever the Loader gets another origin, so that no value of the previous one is
	// served. While members have different IDs, as in a rolling deploy, they serve values of both
	// origins, and save no loaded values in snapshots. They purge the group once they agree again.
	// Values that were loaded under a different ID are not restored from a snapshot. Only a hash of
	// the ID is sent or saved. An empty OriginID matches any other. Group.SetOriginID changes it at
	// run time.
	OriginID string

	// OriginLag is the maximum replication lag of the origin's read replicas, up to MaxOriginLag. A
	// value that is loaded within this time after a Set, Remove or Purge may be outdated, so it
	// expires at the end of that time and is not served stale. If zero, a load is assumed to see
	// every earlier write.
	OriginLag time.Duration

	// RefreshAhead is the final fraction of a TTL in which a hot key is reloaded in the background,
	// so that no caller has to wait when it expires. If zero, 0.1; at most 0.5. A negative value
	// disables refresh-ahead. Values written by Set or Update are never refreshed ahead.
	RefreshAhead float64

	// HotTTL limits the lifetime of near-cache copies, which a node keeps of keys that other
	// members own. If zero, a copy lives as long as its value, because a write revokes it. A
	// negative value disables the near cache.
	HotTTL time.Duration

	// Replicas is the number of members that store each key, including its owner. If zero, 1; at
	// most MaxReplicas.
	Replicas int

	// HandOverFirst makes Node.Leave hand off this group before other groups with an origin. Set it
	// for values that are expensive to reload. Groups without an origin always go first.
	HandOverFirst bool

	// LoadTimeout limits the duration of a load, and therefore of a Get. A GetMany may take longer
	// if its loads have to queue. If zero, 10 s.
	LoadTimeout time.Duration

	// MaxLoadTime allows long loads, as long as the Loader keeps calling Progress. It limits their
	// total duration, and so how long Gets wait for them, while LoadTimeout becomes an idle
	// timeout. A Get waits at most an hour for another member. If MaxLoadTime is zero or less than
	// LoadTimeout, LoadTimeout limits the whole load.
	MaxLoadTime time.Duration

	// MaxLoads limits the group's concurrent loads on this node. Set it to the origin's sustainable
	// concurrency divided by the number of members. A load does not count while its Loader waits
	// for a Get. If zero, 256.
	//
	// Up to ten times as many loads may queue for a slot. Beyond that, or if the queue moves too
	// slowly for the callers, the node sheds load: a Get that needs a load fails with
	// ErrOverloaded.
	//
	// Loads that keep running after their context has ended are reported as a Problem. More than
	// MaxLoads of them block further loads.
	MaxLoads int

	// MaxKeyBytes is the maximum length of a key. If zero, 4 KiB; at most MaxMaxKeyBytes.
	MaxKeyBytes int

	// MaxValueBytes is the maximum length of a value. If zero, 64 MiB. If a value is within this
	// limit but too large for MaxBytes, Get returns it without caching it, and Set fails. For a
	// Get, the limit of the key's owner applies.
	MaxValueBytes int

	// Errors lists the sentinel errors that a working origin causes too, such as sql.ErrNoRows. They
	// never cause other members to load for this one (see Loader), nor a critical Problem. So do
	// not list the error of a wrong password.
	//
	// errors.Is matches most errors on every member without this list: see OriginError. A listed
	// one also matches if only a method Is finds it. The texts must be distinct. One load can
	// propagate up to eight of them.
	Errors []error

	// ExposeErrors sends the text of Loader errors to external clients as well as to members. That
	// text may be confidential, so by default clients learn only that the origin failed.
	ExposeErrors bool

	// OpaqueKeys is for keys that are secrets, such as session tokens. This member then leaves them
	// out of its hot keys and largest values, and writes xxxxx for them in errors and logs. That
	// includes the text of a Loader's error or panic, if the key has at least six bytes. Set it on
	// all members. "p2pcache keys" still lists the keys, and snapshots have them.
	//
	// A group without an origin does not need it: errors and logs always have xxxxx for its keys,
	// and the dashboard masks them.
	OpaqueKeys bool

	// Gateway handles requests from external clients in place of the group. If nil, clients read
	// and write the group's keys directly. Set it on all members or on none.
	Gateway *Gateway

	// FieldNames is like Config.FieldNames for these fields, mapping for example "MaxBytes" to
	// "size". An error from another member uses that member's names.
	FieldNames map[string]string

	withOptions     //nolint:unused // read through inner.OptionsOf
	withConfigHooks //nolint:unused // read through hook.Of
}

// Times holds the fields of [GroupConfig] that [Group.SetTimes] can change at run time. Zero values
// mean the same as in GroupConfig. To change only some fields, start from [GroupStats.Times].
type Times struct {
	TTL, Jitter, NegativeTTL, StaleFor, HotTTL, LoadTimeout time.Duration
	RefreshAhead                                            float64
	StaleIfError, SoftTimeout                               time.Duration
}

// Times returns the fields of c that [Group.SetTimes] can change.
func (c GroupConfig) Times() Times {
	return Times{c.TTL, c.Jitter, c.NegativeTTL, c.StaleFor, c.HotTTL, c.LoadTimeout, c.RefreshAhead, c.StaleIfError, c.SoftTimeout}
}

// WithTimes returns a copy of c with the fields of t.
func (c GroupConfig) WithTimes(t Times) GroupConfig {
	c.TTL = t.TTL
	c.Jitter = t.Jitter
	c.NegativeTTL = t.NegativeTTL
	c.StaleFor = t.StaleFor
	c.HotTTL = t.HotTTL
	c.LoadTimeout = t.LoadTimeout
	c.RefreshAhead = t.RefreshAhead
	c.StaleIfError, c.SoftTimeout = t.StaleIfError, t.SoftTimeout
	return c
}

// Gateway presents a group to external clients when the group's keys are parts of larger values.
// Package [github.com/p2pcache/p2pcache/node/objects] uses it for chunked objects; most programs do
// not need it. Get, Remove, ServeHTTP, HeldAs and TTL are required. All functions are called
// concurrently.
type Gateway struct {
	// Get and Remove handle a client's request for one key. Invalidations by prefix and purges go
	// directly to the group.
	Get    func(ctx context.Context, key string) (Value, error)
	Remove func(ctx context.Context, key string) error

	// ServeHTTP handles a plain HTTP GET or HEAD from an authorized client. If it returns an error,
	// it must not have written anything. Requests that need a signed reply go to Get instead.
	ServeHTTP func(w http.ResponseWriter, r *http.Request, key string) error

	// HeldAs maps a client's key to the group's key that Node.Owners and the dashboard look up.
	HeldAs func(key string) string

	// PartOf returns the client's key that one of the group's entries belongs to, and a lower bound
	// on the size of the whole value, or 0. The dashboard lists the largest of these. If PartOf is
	// nil, it skips the group.
	PartOf func(key string, value []byte) (whole string, bytes int64)

	// TTL returns the TTL that Group.Stats and the dashboard report in place of the group's own.
	TTL func() time.Duration

	// HasTTL reports whether that TTL applies to one of the group's keys. If so, a value that is
	// restored from a snapshot without an expiry gets that TTL. HasTTL may be nil.
	HasTTL func(key string) bool

	// CountsDownloads is for package objects. The statistics then count each of its downloads as
	// one Get, and leave out the Gets of the group's own keys.
	CountsDownloads bool

	// KeyWithQuery returns the key for a URL path and its encoded query, which may be empty. The
	// other functions receive that key. An error is sent to the client with status 400. If
	// KeyWithQuery is nil, all queries are refused.
	KeyWithQuery func(path, query string) (string, error)

	// ReadOnly is the message with which a client's Set or Update is refused.
	ReadOnly string
}

// Default values for [GroupConfig].
const (
	DefaultMaxBytes      = 64 << 20
	DefaultRefreshAhead  = 0.1
	DefaultHotTTL        = 5 * time.Second // not applied: a HotTTL of zero sets no limit
	DefaultLoadTimeout   = 10 * time.Second
	DefaultMaxLoads      = 256
	DefaultMaxLoadKeys   = 1000
	DefaultMaxKeyBytes   = 4 << 10
	DefaultMaxValueBytes = 64 << 20
)

// Limits for [GroupConfig].
const (
	// MaxReplicas is the largest GroupConfig.Replicas.
	MaxReplicas = 16

	// MaxOriginLag is the largest GroupConfig.OriginLag.
	MaxOriginLag = time.Minute

	// MaxMaxKeyBytes is the largest GroupConfig.MaxKeyBytes. A key must fit in a request header,
	// where escaping can triple its length.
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
			errs = append(errs, fmt.Errorf("config: %s must be positive, got %d", c.nameOf(name), v))
		}
	}
	positive("MaxBytes", c.MaxBytes)
	if c.MaxBytes > 0 && c.MaxBytes < lru.MinMaxBytes && !c.IgnoreOverhead {
		errs = append(errs, fmt.Errorf("config: %s must be at least %d, got %d", c.nameOf("MaxBytes"), lru.MinMaxBytes, c.MaxBytes))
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
			errs = append(errs, fmt.Errorf("config: %s must not be negative, got %v", c.nameOf(name), d))
		}
	}
	for i, err := range c.Errors {
		isOther := func(other error) bool { return other != nil && other.Error() == err.Error() && !errors.Is(other, err) }
		if err == nil || slices.ContainsFunc(c.Errors[:i], isOther) {
			errs = append(errs, fmt.Errorf("config: Errors[%d] must not be nil or have the same text as another error in the list", i))
		}
	}
	if w := c.Gateway; w != nil && (w.Get == nil || w.Remove == nil || w.ServeHTTP == nil || w.HeldAs == nil || w.TTL == nil) {
		errs = append(errs, errors.New("config: Gateway must have Get, Remove, ServeHTTP, HeldAs and TTL"))
	}
	if c.MaxKeyBytes > MaxMaxKeyBytes {
		errs = append(errs, fmt.Errorf("config: %s must be at most %d, got %d", c.nameOf("MaxKeyBytes"), MaxMaxKeyBytes, c.MaxKeyBytes))
	}
	if c.OriginLag > MaxOriginLag {
		errs = append(errs, fmt.Errorf("config: %s must be at most %v, got %v", c.nameOf("OriginLag"), MaxOriginLag, c.OriginLag))
	}
	if !(c.RefreshAhead <= maxRefreshAhead) {
		errs = append(errs, fmt.Errorf("config: %s must be at most %v, got %v", c.nameOf("RefreshAhead"), maxRefreshAhead, c.RefreshAhead))
	}
	if c.Replicas < 1 || c.Replicas > MaxReplicas {
		errs = append(errs, fmt.Errorf("config: %s must be between 1 and %d, got %d", c.nameOf("Replicas"), MaxReplicas, c.Replicas))
	}
	return errors.Join(errs...)
}

// maxRefreshAhead is the largest GroupConfig.RefreshAhead. With a larger one, a hot key would be
// loaded much more often than it expires.
const maxRefreshAhead = 0.5
