package objects

import (
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"slices"
	"time"

	"github.com/p2pcache/p2pcache/node"
)

// load is the Loader of the parts.
func (g *Group) load(ctx context.Context, key string) (node.Value, error) {
	switch object, c, ok := parseKey(key); {
	case !ok:
		return node.Value{}, errNoRecord
	case c.length == 0:
		return g.loadInfo(ctx, object)
	default:
		return g.loadChunk(ctx, object, c)
	}
}

// stat is a running call of Config.Stat.
type stat struct {
	group    *Group
	key      string
	previous *record  // or nil
	made     record   // what Stat has set with its context
	stored   []string // the keys of the chunks that it has delivered
}

type statKey struct{}

// statOf returns the call that has got a context. Without one, what is set has no effect.
func statOf(ctx context.Context) *stat {
	s, _ := ctx.Value(statKey{}).(*stat)
	return cmp.Or(s, &stat{})
}

func (g *Group) loadInfo(ctx context.Context, key string) (v node.Value, err error) {
	s := &stat{group: g, key: key, made: record{chunkBytes: int64(g.cfg.ChunkBytes)}}
	if old, ok := node.Previous(ctx); ok {
		s.previous, _ = decodeRecord(old.Data) // nil if it is none
	}
	r := &s.made
	r.Info, err = g.cfg.Stat(context.WithValue(ctx, statKey{}, s), key)
	switch {
	case isMissing(err):
		return node.Value{TTL: r.life}, node.ErrNotFound
	case err != nil:
		return v, err
	case r.Size < int64(len(r.head)) || len(r.Version) > MaxVersionBytes:
		return v, fmt.Errorf("the object's size is %d, and its version has %d bytes", r.Size, len(r.Version))
	}
	if r.life = cmp.Or(r.life, g.times.Load().TTL); r.life >= 0 {
		node.KeepForPrevious(ctx)
	}
	s.chooseChunks()
	r.renewed = s.previous != nil
	v.Data, err = r.encode()
	v.TTL = r.life
	return v, err
}

// chooseChunks decides whether the new Info leads to chunks that the cluster may hold already.
func (s *stat) chooseChunks() {
	switch r, old := &s.made, s.previous; {
	case r.mark.is(delivered):
	case r.life < 0:
		r.mark = notKept.unique()
	case old != nil && r.hasContentOf(old):
		r.mark, r.sum, r.head, r.chunkBytes = old.mark, old.sum, old.head, old.chunkBytes
	case r.Version == "":
		r.mark = unversioned.unique()
	}
}

func isMissing(err error) bool {
	return errors.Is(err, node.ErrNotFound) || errors.Is(err, fs.ErrNotExist)
}

// Previous returns the last Info of the object, if this node still has it. ctx is that of Stat. So
// Stat can ask its origin only whether that version is current, and return the Info again.
func Previous(ctx context.Context) (Info, bool) {
	if old := statOf(ctx).previous; old != nil {
		return old.Info, true
	}
	return Info{}, false
}

// SetTTL replaces the group's TTL for the Info that Stat is about to return, or its NegativeTTL if
// there is no such object. If ttl is negative, neither the Info nor its chunks are kept.
func SetTTL(ctx context.Context, ttl time.Duration) { statOf(ctx).made.life = ttl }

// maxHead is how many bytes of an object are kept with its Info.
const maxHead = 64 << 10

// SetHead gives the group the first bytes of an object, if Stat has got them anyway. Read is then
// not asked for them. At most 64 KiB are used.
func SetHead(ctx context.Context, head []byte) {
	statOf(ctx).made.head = slices.Clone(head[:min(len(head), maxHead)])
}

var errDoesNotFit = errors.New("the origin sends this object only whole, and the cache has no room for it: " +
	"let the origin answer ranges, with the length and an ETag or Last-Modified")

// keepUnwanted is the life of delivered chunks that must not be kept. Only the readers that have
// waited for their Info know their keys.
const keepUnwanted = 10 * time.Minute

// Deliver stores all of an object, for an origin that cannot read a part. Stat calls it with its
// ctx, after SetTTL, and returns the size that Deliver returns. expected is the size, or negative
// if that is not known. Deliver fails if the object would take more than half of the cluster's
// memory for the group. In a full cache, it may fail from a third on.
//
// Read is never called for an object that was delivered. If one of its chunks is lost, Stat is
// called again.
func Deliver(ctx context.Context, content io.Reader, expected int64) (size int64, err error) {
	s := statOf(ctx)
	if s.group == nil {
		return 0, errors.New("objects: Deliver needs the context of Stat")
	}
	r, sum, room := &s.made, sha256.New(), s.group.room()
	if content = io.TeeReader(content, sum); expected > room {
		return 0, errDoesNotFit
	}
	r.mark, r.head = delivered.unique(), nil
	defer func() {
		if err == nil && size > room/2 && s.hasLostChunk(ctx) {
			size, err = 0, errDoesNotFit
		}
		if r.sum = string(sum.Sum(nil)); err != nil {
			r.mark, r.sum = "", "" // Stat may go on without a delivery
			s.discard(ctx)
		}
	}()
	var data []byte
	for {
		data, err = readUpTo(content, data[:0], int(r.chunkBytes))
		isLast := int64(len(data)) < r.chunkBytes
		switch {
		case err != nil:
			return 0, err
		case size+int64(len(data)) > room:
			return 0, errDoesNotFit
		case size == 0 && isLast && len(data) <= maxHead:
			r.head = data
		case len(data) > 0:
			err = s.store(ctx, size, data)
		}
		if size += int64(len(data)); isLast || err != nil {
			return size, err
		}
	}
}

// readUpTo appends to b until it has a length, or r ends. Unlike io.ReadFull, it tells the end from
// a reader that fails with io.ErrUnexpectedEOF, and allocates little for a small object.
func readUpTo(r io.Reader, b []byte, length int) ([]byte, error) {
	for len(b) < length {
		b = slices.Grow(b, min(max(len(b), 4<<10), length-len(b)))
		n, err := r.Read(b[len(b):min(cap(b), length)])
		if b = b[:len(b)+n]; err == io.EOF {
			break
		} else if err != nil {
			return nil, err
		}
	}
	return b, nil
}

// store stores a chunk that is delivered.
func (s *stat) store(ctx context.Context, offset int64, data []byte) error {
	v := node.Value{Data: data}
	if s.made.life < 0 {
		v.TTL = keepUnwanted
	}
	key := chunk{offset, len(data), s.made.source()}.key(s.key)
	s.stored = append(s.stored, key)
	return s.group.Parts().Set(ctx, key, v)
}

// hasLostChunk reports whether a delivered chunk was evicted already. A full store protects only
// the last third of its size that was written. Another delivery would lose chunks in the same way.
func (s *stat) hasLostChunk(ctx context.Context) bool {
	// No chunk has this CAS number, so the update changes nothing. A Get would move the chunk.
	probe := node.Update{Op: node.Delete, CAS: 1}
	return slices.ContainsFunc(s.stored, func(key string) bool {
		_, err := s.group.Parts().Update(ctx, key, probe)
		return errors.Is(err, node.ErrNotFound)
	})
}

// discard removes the chunks of a delivery that has failed. They would push out useful ones.
func (s *stat) discard(ctx context.Context) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Second)
	defer cancel()
	_ = s.group.Parts().Remove(ctx, s.stored...) // what stays is evicted in time
	s.stored = nil
}

// room returns the size of the largest object that may be delivered.
func (g *Group) room() int64 {
	sets := max(1, float64(len(g.node.Members()))/float64(g.cfg.Replicas))
	return int64(min(sets*float64(g.Parts().Stats().MaxBytes)/2, 1<<62))
}

func (g *Group) loadChunk(ctx context.Context, key string, c chunk) (v node.Value, err error) {
	if c.mark.is(delivered) {
		err = ErrChanged
	} else if err = node.Reserve(ctx, c.length); err == nil {
		v.Data = make([]byte, c.length)
		err = g.cfg.Read(ctx, key, c.version, v.Data, c.offset)
	}
	if errors.Is(err, ErrChanged) || isMissing(err) {
		g.forget(ctx, key, c.source)
		return node.Value{}, ErrChanged
	}
	if c.mark.is(notKept) {
		v.TTL = -1
	}
	return v, err
}

// forget removes an object's Info if it leads to chunks that cannot be loaded. The CAS number keeps
// the many readers that notice this from removing the next Info too.
func (g *Group) forget(ctx context.Context, key string, lost source) {
	cas, ok := g.leadsTo(ctx, key, lost)
	if !ok {
		return
	}
	if _, err := g.Parts().Update(ctx, infoKey(key), node.Update{Op: node.Delete, CAS: cas}); err == nil {
		return
	}
	// Another reader may have been first. But an update also misses an Info that has expired, which
	// may still be served stale, or be confirmed through Previous.
	if _, ok := g.leadsTo(ctx, key, lost); ok {
		_ = g.Parts().Remove(ctx, infoKey(key)) // if this fails, the next reader tries again
	}
}

// leadsTo reports whether an object's Info has the chunks of a source, and returns its CAS number.
func (g *Group) leadsTo(ctx context.Context, key string, s source) (cas uint64, ok bool) {
	item, err := g.Parts().GetItem(ctx, infoKey(key))
	r, _ := decodeRecord(item.Data)
	return item.CAS, err == nil && r != nil && r.source() == s
}
