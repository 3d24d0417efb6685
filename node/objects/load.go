package objects

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"strings"
	"time"

	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/internal/origin"
)

// load is the Loader of the parts.
func (g *Group) load(ctx context.Context, key string) (node.Value, error) {
	// Another member may keep queries. This member's origin would take one for a part of the path.
	if _, query := SplitQuery(key); query != "" && *g.query.Load() != KeepQuery {
		return node.Value{}, errQueryNotKept
	}
	if object, ok := strings.CutSuffix(key, confirmationSuffix); ok {
		return g.loadConfirmation(ctx, object)
	}
	if object, ok := parseOwnInfoKey(key); ok {
		return g.loadOwnInfo(ctx, object, key)
	}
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
	first    []byte   // from SetHead, if it is too long for a record
	turn     turn     // it lasts until Stat returns, so that Stat may ask its origin again

	confirming bool // only the version is of interest, and nothing is stored
}

type statKey struct{}

// statOf returns the call that has got a context. Without one, what is set has no effect.
func statOf(ctx context.Context) *stat {
	s, _ := ctx.Value(statKey{}).(*stat)
	return cmp.Or(s, &stat{})
}

func (g *Group) newStat(key string) *stat {
	return &stat{group: g, key: key, made: record{chunkBytes: int64(g.cfg.ChunkBytes)}, turn: turn{group: g}}
}

func (s *stat) call(ctx context.Context) (err error) {
	defer s.turn.end(ctx)
	s.made.Info, err = s.group.cfg.Stat(context.WithValue(ctx, statKey{}, s), s.key)
	return err
}

func (g *Group) loadInfo(ctx context.Context, key string) (node.Value, error) {
	s := g.newStat(key)
	if old, ok := node.Previous(ctx); ok {
		s.previous, _ = decodeRecord(old.Data) // nil if it is none
	}
	v, err := s.load(ctx)
	if err == nil && v.TTL >= 0 {
		node.KeepForPrevious(ctx)
	}
	return v, err
}

// load calls Stat, and returns the record of its Info.
func (s *stat) load(ctx context.Context) (v node.Value, err error) {
	r := &s.made
	switch err = s.call(ctx); {
	case isMissing(err):
		return node.Value{TTL: r.life}, node.ErrNotFound
	case errors.Is(err, ErrRefused):
		node.SetStale(ctx, node.Stale{})
		return v, err
	case err != nil:
		return v, err
	case r.Size < int64(len(r.head)) || len(r.Version) > MaxVersionBytes:
		return v, fmt.Errorf("invalid object metadata from the origin: size %d is invalid, or the version (%d bytes) is too long", r.Size, len(r.Version))
	}
	r.life = cmp.Or(r.life, s.group.times.Load().TTL)
	if r.ticket != "" && r.life >= 0 { // a private Info is kept only for Previous
		r.life = time.Nanosecond
		node.SetStale(ctx, node.Stale{})
	}
	s.chooseChunks()
	s.keepFirst(ctx)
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
		r.mark, r.firstMark, r.sum, r.head, r.chunkBytes = old.mark, old.firstMark, old.sum, old.head, old.chunkBytes
		s.first = nil
	case r.Version == "":
		r.mark = unversioned.unique()
	}
}

func isMissing(err error) bool {
	return errors.Is(err, node.ErrNotFound) || errors.Is(err, fs.ErrNotExist)
}

// Previous returns the object's previous [Info], if this member still has it. ctx must be Stat's
// context. Stat can use it for a conditional request to the origin, and return the same Info if the
// version has not changed.
func Previous(ctx context.Context) (Info, bool) {
	if old := statOf(ctx).previous; old != nil {
		return old.Info, true
	}
	return Info{}, false
}

// SetTTL overrides the group's TTL for the [Info] that Stat is about to return, or its NegativeTTL
// if the object does not exist. If ttl is negative, neither the Info nor its chunks are cached. ctx
// must be Stat's context.
func SetTTL(ctx context.Context, ttl time.Duration) { statOf(ctx).made.life = ttl }

func (g *Group) loadChunk(ctx context.Context, key string, c chunk) (v node.Value, err error) {
	if data, ok := ctx.Value(firstChunkKey{group: g, object: key, chunk: c}).([]byte); ok {
		origin.CallOf(ctx).SetInconclusive()
		return node.Value{Data: data}, nil
	}
	if c.mark.is(delivered) {
		err = ErrChanged
	} else if err = node.Reserve(ctx, c.length); err == nil {
		v.Data = make([]byte, c.length)
		err = g.cfg.Read(ctx, key, c.version, v.Data, c.offset)
	}
	if errors.Is(err, ErrChanged) || isMissing(err) {
		origin.CallOf(ctx).SetInconclusive() // all chunks of the version fail alike, on any member
		g.forget(ctx, key, c.source)
		return node.Value{}, ErrChanged
	}
	if errors.Is(err, ErrRefused) {
		g.forget(ctx, key, c.source)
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
	return item.CAS, err == nil && r != nil && r.leadsTo(s)
}
