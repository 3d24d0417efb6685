// Package memohook has what packages pgmemo and sqlcache need of package memo beyond its API.
package memohook

import (
	"context"
	"time"

	"github.com/p2pcache/p2pcache/node/internal/cause"
	"github.com/p2pcache/p2pcache/node/internal/inner"
)

// ErrNoLoad is memo.ErrNoLoad.
var ErrNoLoad = cause.Sentinel("memo: called outside a loader; use the context that is passed to Load")

// Load is the value of inner.LoadKey in the context of a loader. The functions with the names of
// its methods describe them.
type Load interface {
	Stamp(ctx context.Context, tag string) (string, error)
	AllowOptionalTags() bool
	IsBatch(keys any) bool
}

// Stamp is like memo.Depend for one tag with BeforeRead, and also returns the tag's current stamp:
// a short, opaque binary string that changes whenever the tag is invalidated. If two loads get the
// same stamp, the later one may reuse data that the earlier one read after its call of Stamp.
//
// Unlike Depend, Stamp returns ErrNoLoad in a Get that bypasses the cache.
func Stamp(ctx context.Context, tag string) (string, error) {
	l, ok := ctx.Value(inner.LoadKey{}).(Load)
	if !ok {
		return "", ErrNoLoad
	}
	return l.Stamp(ctx, tag)
}

type beforeReadKey struct{}

// BeforeRead returns a context with which memo.Depend and memo.DependEach cover only the data that
// are read afterwards. That saves a request for each new tag.
func BeforeRead(ctx context.Context) context.Context {
	return context.WithValue(ctx, beforeReadKey{}, true)
}

// IsBeforeRead reports whether ctx is from BeforeRead.
func IsBeforeRead(ctx context.Context) bool { return ctx.Value(beforeReadKey{}) != nil }

// AllowOptionalTags is for a caller that can choose between many precise tags and a few broad ones.
// It reports whether the value that is being loaded has room for the former, which it has until it
// has used half of memo.MaxTags.
//
// If so, that value and those that are built from it may have ten times MaxTags. So a value stays
// cached although its parts have become more precise. Outside of a loader, it returns false.
func AllowOptionalTags(ctx context.Context) bool {
	l, ok := ctx.Value(inner.LoadKey{}).(Load)
	return ok && l.AllowOptionalTags()
}

// IsBatch reports whether keys is the slice that the LoadMany of ctx was called with, or a
// non-empty part of it. The loader may have reordered the slice, but not replaced its elements.
//
// A copy does not count, because it cannot be told from other IDs that happen to be equal, such as
// those of the keys' parents.
func IsBatch[K any](ctx context.Context, keys []K) bool {
	l, ok := ctx.Value(inner.LoadKey{}).(Load)
	return ok && l.IsBatch(keys)
}

// Aside is a cache whose callers load the values themselves (cache-aside). Each member keeps its
// own values, and tags invalidate them like any others. Loads are not deduplicated. It is safe for
// concurrent use.
//
// It appears in metrics and tools as a group without keys or Gets. That can be purged, but refuses
// to remove single keys.
type Aside interface {
	// Get returns node.ErrNotFound if the key has no current value. After any other error, such as
	// the end of the Timeout, a Load would probably fail too. If ctx is that of a loader, its value
	// depends on the one that Get returns.
	Get(ctx context.Context, key string) (string, error)

	// Load calls a loader on the caller's goroutine, and caches its value unless that would expire.
	// If the cache's own tag cannot be read within the Timeout, it fails without calling load. If
	// ctx is that of a loader, its value depends on this one, and is not cached after an error.
	Load(ctx context.Context, key string, load func(context.Context) (string, error)) (string, error)

	// Close releases the cache's memory and its name on this member.
	Close() error
}

// AsideConfig configures an Aside.
type AsideConfig struct {
	Name     string        // of its group
	MaxBytes int64         // if zero, the default of a group
	Timeout  time.Duration // of each wait for other members; it must be positive
}

// Factory creates the Asides of one memo.Tags.
type Factory interface {
	NewAside(cfg AsideConfig) (Aside, error)
}

// Holder is embedded in memo.Tags. It has no exported name, so it adds nothing to that API.
type Holder struct{ factory Factory }

func (h *Holder) holder() *Holder { return h }

// Tags is a *memo.Tags.
type Tags interface{ holder() *Holder }

// Attach sets the Factory that NewAside calls.
func Attach(tags Tags, f Factory) { tags.holder().factory = f }

// NewAside creates an Aside on the node that tags belongs to.
func NewAside(tags Tags, cfg AsideConfig) (Aside, error) { return tags.holder().factory.NewAside(cfg) }
