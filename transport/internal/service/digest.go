package service

import (
	"slices"
	"sync/atomic"

	"github.com/cespare/xxhash/v2"

	"github.com/p2pcache/p2pcache/transport/internal/wire"
)

// minRemembered is the length in bytes from which a value's digest is remembered. A shorter value
// takes less than a microsecond to hash.
const minRemembered = 8 << 10

// digests remembers the digests of long values, so that not each reply has to read its whole value.
// Keys share slots.
type digests [4096]atomic.Pointer[digest]

type digest struct {
	of  valueID
	sum uint64
}

// valueID identifies a value without its bytes.
type valueID struct {
	group, key uint64 // hashes
	version    uint64
	length     int
}

// Whole returns the length and the digest of the whole value in the reply to r. They depend only on
// the value's bytes. So they are the same on all members, and after the origin has confirmed the
// value.
func (s *Service) Whole(r *wire.Request, resp *wire.Response) wire.Whole {
	length := len(resp.Value)
	switch {
	case resp.Whole != nil:
		return *resp.Whole
	case length < minRemembered || resp.Version == 0:
		return wire.Whole{Bytes: int64(length), Digest: xxhash.Sum64(resp.Value)}
	}
	id := valueID{xxhash.Sum64String(r.Group), xxhash.Sum64String(r.Key), resp.Version, length}
	slot := &s.digests[(id.group^id.key)%uint64(len(s.digests))]
	d := slot.Load()
	if d == nil || d.of != id {
		d = &digest{id, sum(resp.Value)}
		slot.Store(d)
	}
	return wire.Whole{Bytes: int64(length), Digest: d.sum}
}

// sum hashes a long value in steps, because the scheduler cannot interrupt assembly code.
func sum(value []byte) uint64 {
	h := xxhash.New()
	for step := range slices.Chunk(value, 256<<10) {
		_, _ = h.Write(step) // it never fails
	}
	return h.Sum64()
}

// CutToPart leaves only the part of a long value that a member has asked for.
func (s *Service) CutToPart(r *wire.Request, resp *wire.Response) {
	if r.Part == nil || !r.Peer || resp.Code != wire.OK || resp.Whole != nil || len(resp.Value) < wire.MinLargeValue {
		return
	}
	resp.Whole = new(s.Whole(r, resp))
	from, to := r.Part.In(resp.Whole.Bytes)
	resp.Value = resp.Value[from:to]
}
