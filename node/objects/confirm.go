package objects

import (
	"bytes"
	"context"
	"errors"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/internal/origin"
)

// An Info may be older than the origin's object. Two kinds of request must not rely on it: one that
// needs a chunk from the origin, and one whose client says so.

// lacksBatch is how many chunks are looked for at a time.
const lacksBatch = 512

// loadLastLacking loads the last chunk of some spans that the cluster lacks. So a reply fails
// before its first byte if the origin has another version. Later, a client would resume the
// download, and join both. The chunk is needed anyway, and the last one is the least likely to be
// on its way already, from before the change.
func (g *Group) loadLastLacking(o *Object, spans []span) error {
	r := o.currentRecord()
	var keys []string
	for _, s := range slices.Backward(spans) {
		for s.from = max(s.from, int64(len(r.head))); s.from < s.to; {
			c := r.chunkAt(s.to - 1)
			if keys, s.to = append(keys, c.key(o.key)), c.offset; len(keys) < lacksBatch {
				continue
			}
			if found, err := g.loadFirstLacking(o, keys); found {
				return err
			}
			keys = keys[:0]
		}
	}
	_, err := g.loadFirstLacking(o, keys)
	return err
}

func (g *Group) loadFirstLacking(o *Object, keys []string) (found bool, err error) {
	if len(keys) == 0 {
		return false, nil
	}
	lacking := g.Parts().Lacks(o.ctx, keys)
	if len(lacking) == 0 {
		return false, nil
	}
	_, c, _ := parseKey(lacking[0])
	_, err = o.await(c.offset, 0)
	return true, err
}

// behindFirstChunk returns the next bytes from the position of Read on, without those that
// writeNext gets before it writes any.
func (o *Object) behindFirstChunk(length int64) span {
	r, s := o.currentRecord(), o.within(o.advance(0), length)
	if s.from = max(s.from, int64(len(r.head))); s.from < s.to {
		c := r.chunkAt(s.from)
		s.from = c.offset + int64(c.length)
	}
	return s
}

// wantsConfirmation reports whether a request accepts no cached reply that the origin has not
// confirmed (RFC 9111, sections 5.2.1 and 5.4).
func wantsConfirmation(h http.Header) bool {
	fields := h["Cache-Control"]
	if len(fields) == 0 {
		fields = h["Pragma"]
	}
	for directive := range strings.SplitSeq(strings.Join(fields, ","), ",") {
		switch strings.ToLower(strings.TrimSpace(directive)) {
		case "no-cache", "max-age=0", `max-age="0"`:
			return true
		}
	}
	return false
}

// openConfirmed is Open for such a request. ctx has its download. If the origin fails or hangs, the
// cached version is served, as to any other client.
func (g *Group) openConfirmed(ctx context.Context, key string) (*Object, error) {
	d, _ := ctx.Value(downloadKey{g}).(*download)
	o, err := g.Open(ctx, key)
	if d.isConfirmed() || err != nil && !errors.Is(err, node.ErrNotFound) {
		return o, err
	}
	limited, cancel := context.WithTimeout(ctx, g.loadTimeout()/2)
	defer cancel()
	p, failure := d.Get(limited, key+confirmationSuffix)
	if p.Loaded {
		d.forward(forRequest)
	}
	if failure == nil && bytes.HasSuffix(p.Data, []byte{answered}) {
		current, failure := g.Open(ctx, key)
		if o == nil || isAnswer(failure) {
			if o != nil {
				o.Close()
			}
			return current, failure
		}
	}
	d.noteUnconfirmed()
	return o, err
}

// isAnswer reports whether the result of a load is the origin's answer, as opposed to an outage.
func isAnswer(err error) bool {
	return err == nil || errors.Is(err, node.ErrNotFound) || errors.Is(err, ErrRefused)
}

// confirmEvery limits how often clients can have the origin asked about one object.
const confirmEvery = time.Second

// The value of a confirmation is its time, and one of these bytes.
const (
	unanswered = iota
	answered
)

// loadConfirmation removes an Info that the origin does not confirm. Clients on all members share
// one confirmation for as long as its value lives.
func (g *Group) loadConfirmation(ctx context.Context, key string) (v node.Value, err error) {
	var last time.Time
	outcome := byte(unanswered)
	if previous, _ := node.Previous(ctx); len(previous.Data) > 0 {
		end := len(previous.Data) - 1
		_, outcome = last.UnmarshalBinary(previous.Data[:end]), previous.Data[end]
	}
	// Jitter and RefreshAhead may bring the next load early.
	if age := time.Since(last); age < 0 || age >= confirmEvery {
		if last, outcome = time.Now(), unanswered; g.confirm(ctx, key) {
			outcome = answered
		}
	}
	origin.CallOf(ctx).SetInconclusive() // a failure of the origin is a value too
	node.SetStale(ctx, node.Stale{})
	node.KeepForPrevious(ctx)
	v.Data, err = last.MarshalBinary()
	v.Data, v.TTL = append(v.Data, outcome), max(confirmEvery-time.Since(last), time.Nanosecond)
	return v, err
}

// confirm asks the origin whether the cached Info of an object is current, and removes it if not.
// It returns false if it has failed.
func (g *Group) confirm(ctx context.Context, key string) bool {
	s := g.newStat(key)
	cached, err := g.Parts().Get(ctx, infoKey(key))
	if !isAnswer(err) {
		return false
	}
	s.previous, _ = decodeRecord(cached.Data) // nil if the object was missing or refused
	s.confirming = true
	changed := true
	switch err := s.call(ctx); {
	case err == nil:
		changed = s.previous == nil || !s.made.hasContentOf(s.previous) || !s.made.ModTime.Equal(s.previous.ModTime)
	case isMissing(err):
		changed = s.previous != nil
	case errors.Is(err, ErrChanged), errors.Is(err, ErrRefused):
	default:
		return false
	}
	return !changed || g.Parts().Remove(ctx, infoKey(key)) == nil
}
