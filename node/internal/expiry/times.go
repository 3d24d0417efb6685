package expiry

import (
	"cmp"
	"time"
)

// DefaultHotTTL is node.DefaultHotTTL.
const DefaultHotTTL = 5 * time.Second

// Times is node.Times, with the defaults filled in. They may change while a group is in use. So a
// part of the group asks for them each time, and once for each decision that needs several.
type Times struct {
	TTL, Jitter, NegativeTTL, StaleFor, HotTTL, LoadTimeout time.Duration
	RefreshAhead                                            float64
	StaleIfError, SoftTimeout                               time.Duration
}

// KeepsCopies reports whether a member keeps entries of the keys that others own.
func (t *Times) KeepsCopies() bool { return t.HotTTL >= 0 }

// UnleasedTTL returns the longest TTL of an entry that a member keeps of another member's key
// without a lease. It is 0 if the member keeps none.
func (t *Times) UnleasedTTL() time.Duration { return max(0, cmp.Or(t.HotTTL, DefaultHotTTL)) }
