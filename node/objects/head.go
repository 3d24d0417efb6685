package objects

import (
	"context"
	"math"
	"net/http"
	"slices"

	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/internal/keystate"
)

// maxHead is how many bytes of an object are kept with its Info.
const maxHead = 64 << 10

// noFirstChunk is the node.Hint of a request that needs nothing of an object's first chunk.
const noFirstChunk = 1

// hintFor returns ctx with the hint for a request.
func (g *Group) hintFor(ctx context.Context, r *http.Request) context.Context {
	spans := rangesOf(r, math.MaxInt64)
	isInFirst := func(s span) bool { return s.from < int64(g.cfg.ChunkBytes) }
	if r.Method == http.MethodHead || len(spans) > 0 && !slices.ContainsFunc(spans, isInFirst) {
		return node.WithHint(ctx, noFirstChunk)
	}
	return ctx
}

// HeadBytes returns the chunk size, and whether Stat should fetch the object's first chunk along
// with its Info. ctx must be Stat's context. If Stat does so and calls [SetHead], a small object
// costs only one request to the origin. wanted is false for a HEAD request, for a range beyond the
// first chunk, and when a large object is revalidated.
func HeadBytes(ctx context.Context) (length int, wanted bool) {
	s := statOf(ctx)
	isLarge := s.previous != nil && s.previous.Size > s.made.chunkBytes
	return int(s.made.chunkBytes), s.group != nil && !s.confirming && !isLarge && node.Hint(ctx) != noFirstChunk
}

// SetHead caches the first bytes of an object, if Stat has already fetched them, so that Read is
// not called for them. If head contains the whole first chunk, that chunk is used; otherwise up to
// 64 KiB are. ctx must be Stat's context.
func SetHead(ctx context.Context, head []byte) {
	s := statOf(ctx)
	s.made.head, s.first = slices.Clone(head[:min(len(head), maxHead)]), nil
	if first := head[:min(int64(len(head)), s.made.chunkBytes)]; len(first) > maxHead {
		s.first = slices.Clone(first)
	}
}

// firstChunkKey is the key of a context's value that has the bytes of a chunk.
type firstChunkKey struct {
	keystate.Inherited
	group  *Group
	object string
	chunk  chunk
}

// keepFirst caches the first chunk, if Stat has brought it. It gives the chunk a key that this node
// owns, and lets the Loader find the bytes in the context. So they cross no network, and are
// evicted like all that is loaded, while a Set would displace hot keys. Only this Info leads to the
// key, so a removal that overtakes the Info also hides the chunk.
func (s *stat) keepFirst(ctx context.Context) {
	g, r := s.group, &s.made
	if s.first == nil || int64(len(s.first)) != min(r.Size, r.chunkBytes) || r.mark.is(notKept) {
		return
	}
	if g.lacksQuorum() && len(s.first) <= MaxWholeBytes { // the chunk would not be stored, and Read would load it again
		r.head = s.first
		return
	}
	c := chunk{length: len(s.first)}
	key, isLocal := g.localKey(func() string {
		c.source = source{fromStat.unique(), r.Version}
		return c.key(s.key)
	})
	if !isLocal {
		return
	}
	ctx = context.WithValue(ctx, firstChunkKey{group: g, object: s.key, chunk: c}, s.first)
	if _, err := g.Parts().GetString(ctx, key); err == nil {
		r.firstMark, r.head = c.mark, nil
	}
}

// localKey calls random until that returns a key which this node owns, and returns the last key. It
// gives up after some attempts, because a node that is leaving owns no key.
func (g *Group) localKey(random func() string) (key string, isLocal bool) {
	self := g.node.Self().Name
	for range 20 * max(1, len(g.node.Members())) {
		key = random()
		owners := g.node.Owners(g.Parts().Name(), key, 1)
		if len(owners) == 0 || owners[0].Name == self {
			return key, true
		}
	}
	return key, false
}
