package expiry

import (
	"time"

	"github.com/p2pcache/p2pcache/lru"
	"github.com/p2pcache/p2pcache/node/internal/hlc"
	"github.com/p2pcache/p2pcache/node/internal/keystate"
)

// Members send each other a Life beside the TTL and the flags, which is all that older members
// read.

// Sent is what a request or a reply says about an entry.
type Sent struct {
	TTL            time.Duration
	Flags, Touched uint32
	Life           string // empty if the value never expires, or comes from an older member
	Stale          bool   // only the Life is true, so no older member may get the value
}

// Send returns what another member is told about an entry with a Life.
func (p *Policy) Send(l Life) Sent {
	s := Sent{Flags: l.Flags, Touched: l.Touched}
	if !l.Expires {
		return s
	}
	var buf [MaxLifeBytes]byte
	s.Life, s.TTL, s.Stale = string(l.Append(buf[:0])), keystate.NearlyOver, true
	if ttl, ok := p.TTLForPeer(&keystate.Answer{TTL: l.Fresh, Mark: uint64(l.Mark)}); ok && !l.IsStale() {
		s.TTL, s.Stale = ttl, false
	}
	return s
}

// Aged returns what was sent, after it has waited for some time. At least a moment of its life is
// left, so that it still replaces an older value.
func (s Sent) Aged(d time.Duration) Sent {
	if s.TTL > 0 {
		s.TTL = max(s.TTL-d, keystate.NearlyOver)
	}
	if l, _, ok := CutLife([]byte(s.Life)); ok {
		l, _ = l.Aged(min(d, l.Fresh+l.afterTTL()-keystate.NearlyOver))
		s.Life = string(l.Append(nil))
	}
	return s
}

// Receive returns the Life of an entry of a version that another member has sent. It returns false
// if that is unknown.
func (p *Policy) Receive(s Sent, version uint64) (Life, bool) {
	if s.Life != "" || s.Stale {
		if l, _, ok := CutLife([]byte(s.Life)); ok || s.Stale {
			return l, ok
		}
	}
	l := p.NewLife(s.TTL, 0)
	l.Flags, l.Touched = s.Flags, s.Touched
	if !hlc.IsWrite(version) {
		l.StaleIfError = 0 // an older member does not tell whether the origin has forbidden that
	}
	return l, true
}

// TTLForPeer returns the TTL with which an older member may get an answer. That member may store
// the value as an owner, and then serves it for the group's StaleFor after the TTL. If that would
// be too long for this value, the TTL is shorter, and if nothing is left, ok is false.
func (p *Policy) TTLForPeer(a *keystate.Answer) (ttl time.Duration, ok bool) {
	if a.TTL == 0 || a.Mark == 0 {
		return a.TTL, true
	}
	staleFor := p.Times().StaleFor
	ttl = a.TTL - max(0, staleFor-Mark(a.Mark).whileRefreshed(staleFor))
	return max(ttl, keystate.NearlyOver), ttl > 0
}

// Linger turns an entry that other members hold now into what stays of it here: a value that is
// served for up to some time, and never after its TTL. To shorten the entry's TTL alone would make
// a fresh value pass for a stale one. Linger returns false if nothing stays.
func (p *Policy) Linger(e *lru.Entry, most time.Duration) bool {
	l := p.LifeOf(e)
	if l.Expires {
		most = min(most, l.Fresh)
	}
	return p.Apply(Life{Expires: true, Fresh: most, Flags: l.Flags, Touched: l.Touched}, e)
}
