package hook

import (
	"context"
	"time"
)

// GroupConfig has the hidden settings of a node.GroupConfig.
type GroupConfig struct {
	// IsAuxiliary is for a group in which a package keeps records of its own. Its Gets and loads are
	// left out of the statistics, where they would distort the hit ratio, and its keys out of the
	// hot keys and largest values. Its failed loads are no Problem, and tools do not warn that it
	// has no replicas. Loaders may Set its keys.
	IsAuxiliary bool

	// NoCopy makes the group copy neither the results of its methods nor those of its Loader. It is
	// for the command, whose groups no other code can reach.
	NoCopy bool
}

// Group has the hooks of a node.Group. It is safe for concurrent use.
type Group interface {
	// Held describes this node's entry for a key, and returns false if there is none. It contacts no
	// other member, and does not count as a Get.
	Held(key string) (Held, bool)

	// HeldKeys returns one page of the keys for which this node holds a fresh value, in sorted order
	// and excluding near-cache copies. The keys begin with prefix, are not less than from, and total
	// about maxBytes. Pass next as from to get the following page; next is empty after the last
	// page. Earlier pages may be empty.
	//
	// Each call scans all entries of the group, using at most a quarter of a CPU core. The scan does
	// not count as an access for eviction. If the group has a Gateway, the keys are those that its
	// clients use, and they are found only if its HeldAs appends a fixed suffix.
	HeldKeys(ctx context.Context, prefix, from string, maxBytes int) (keys []string, next string, err error)

	// NewDownload starts a download. key identifies it in the log and among the hot keys.
	NewDownload(key string) Download
}

// Held describes a node's entry for a key.
type Held struct {
	From   string        // a node.Source: local, hot or stale
	Absent bool          // a negative entry: the origin does not have the key
	Bytes  int           // the length of the value
	TTL    time.Duration // the remaining time to live; 0: it does not expire

	// Withheld is set only if Group.Held returns false, in a group with replicas and without an
	// origin. The node may have an entry, but cannot serve it yet: see node.UnreachableError.
	Withheld bool
}

// Download tracks one request for a large value whose parts are keys of a group. It counts as one
// Get if the group's Gateway has CountsDownloads. It is safe for concurrent use.
type Download interface {
	// Get is like node.Group.Get for one of the parts. On error, only Loaded is set.
	Get(ctx context.Context, key string) (Part, error)

	// Sent records bytes that were sent to the client.
	Sent(bytes int)

	// End records the download as a Get whose latency is the time to its first byte. Call it at most
	// once. If failure is neither nil nor node.ErrNotFound, End counts a failed Get instead, and logs
	// it, subject to a rate limit. A cancellation is not logged, and is a failure only before the
	// first byte, because clients often need just the beginning of an object.
	End(failure error)
}

// Part is a result of [Download.Get].
type Part struct {
	Data   []byte
	TTL    time.Duration // as in node.Value
	Loaded bool          // it was not cached on any member
	Stale  bool          // it has expired
	Age    time.Duration // since it was loaded or written, subject to clock skew
}
