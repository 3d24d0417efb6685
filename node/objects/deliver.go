package objects

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/p2pcache/p2pcache/internal/hook"
	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/internal/cause"
)

// ErrDoesNotFit means that an object is too large for [Deliver].
var ErrDoesNotFit = cause.Sentinel("the origin sends this object only whole, and the cache has no room for it: " +
	"let the origin answer ranges, with the length and an ETag or Last-Modified")

// keepUnwanted is the life of delivered chunks that must not be kept. Only the readers that have
// waited for their Info know their keys.
const keepUnwanted = 10 * time.Minute

// Deliver stores a whole object, for origins that do not support range reads. Call it from Stat
// with Stat's context, after any [SetTTL], and use the returned size as [Info.Size]. expected is
// the object's size, or negative if unknown.
//
// Deliver fails with [ErrDoesNotFit] if the object would take more than half of the group's memory
// across the cluster. In a full cache, it may fail for objects above a third. It fails with
// [ErrChanged] if Stat was called only to revalidate the Info that [Previous] returns.
//
// Read is never called for a delivered object: if one of its chunks is lost, Stat is called again.
// Deliveries of more than one chunk take turns, so that they do not evict each other.
//
// A member without a quorum can store no chunks. It keeps the object in its readers' memory, and
// fails with [node.ErrNoQuorum] if that is larger than [MaxWholeBytes].
func Deliver(ctx context.Context, content io.Reader, expected int64) (size int64, err error) {
	s := statOf(ctx)
	if s.group == nil {
		return 0, errors.New("objects: Deliver must be called with the context that is passed to Stat")
	}
	r, sum, room := &s.made, sha256.New(), s.group.room()
	switch {
	case s.confirming:
		return 0, ErrChanged
	case expected > room:
		return 0, ErrDoesNotFit
	}
	r.mark, r.head, s.first = delivered.unique(), nil, nil
	content = io.TeeReader(content, sum)
	if s.group.lacksQuorum() {
		size, err = s.keepAsHead(ctx, content, expected)
	} else {
		size, err = s.storeAll(ctx, content, expected, room)
	}
	if err == nil && size > room/2 && s.hasLostChunk(ctx) {
		err = ErrDoesNotFit
	}
	if err != nil {
		r.mark, r.sum = "", "" // Stat may go on without a delivery
		s.discard(ctx)
		return 0, err
	}
	r.sum = string(sum.Sum(nil))
	return size, nil
}

// storeAll stores the chunks of a delivery. An object of one chunk needs no turn.
func (s *stat) storeAll(ctx context.Context, content io.Reader, expected, room int64) (size int64, err error) {
	r := &s.made
	if expected > r.chunkBytes { // it then holds no chunk while it waits
		if err := s.turn.await(ctx, 1, expected); err != nil {
			return 0, err
		}
	}
	var data []byte
	for {
		data, err = readUpTo(ctx, content, data[:0], int(r.chunkBytes))
		isLast := int64(len(data)) < r.chunkBytes
		if err == nil && !isLast {
			err = s.turn.await(ctx, size+int64(len(data)), expected)
		}
		switch {
		case err != nil:
			return 0, err
		case size+int64(len(data)) > room:
			return 0, ErrDoesNotFit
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

var errTooLargeWithoutQuorum = fmt.Errorf("%w: cannot serve an object larger than %d bytes from an origin without range requests",
	node.ErrNoQuorum, MaxWholeBytes)

// keepAsHead puts a whole delivery into its record, which the readers get from the load itself.
func (s *stat) keepAsHead(ctx context.Context, content io.Reader, expected int64) (size int64, err error) {
	if expected > MaxWholeBytes {
		return 0, errTooLargeWithoutQuorum
	}
	if expected < 0 {
		expected = MaxWholeBytes
	}
	if err := node.Reserve(ctx, int(expected)); err != nil {
		return 0, err
	}
	data, err := readUpTo(ctx, content, nil, MaxWholeBytes+1)
	switch {
	case err != nil:
		return 0, err
	case len(data) > MaxWholeBytes:
		return 0, errTooLargeWithoutQuorum
	}
	s.made.head = data
	return int64(len(data)), nil
}

func (g *Group) lacksQuorum() bool { return hook.Of(g.node).LackedQuorum(time.Now()) }

// readUpTo appends to b until it has a length, or r ends. Unlike io.ReadFull, it tells the end from
// a reader that fails with io.ErrUnexpectedEOF, and allocates little for a small object.
func readUpTo(ctx context.Context, r io.Reader, b []byte, length int) ([]byte, error) {
	for len(b) < length {
		b = slices.Grow(b, min(max(len(b), 4<<10), length-len(b)))
		n, err := r.Read(b[len(b):min(cap(b), length)])
		if n > 0 {
			node.Progress(ctx)
		}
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
