package expiry

import (
	"encoding/binary"
	"math"
	"time"

	"github.com/p2pcache/p2pcache/lru"
	"github.com/p2pcache/p2pcache/node/internal/hlc"
	"github.com/p2pcache/p2pcache/node/internal/keystate"
)

// Life is the metadata of an owned entry: all but its key, value and version. It is the form in
// which entries are sent to other members and to snapshots, and does not depend on the settings of
// the member that reads it. The zero Life describes a value without flags that never expires.
type Life struct {
	Expires bool // if false, the times and the Mark are zero

	// Fresh is the time until the value's TTL ends. It is negative once the TTL has ended.
	Fresh time.Duration

	// StaleFor and StaleIfError are the group's settings with which the value was first stored.
	StaleFor, StaleIfError time.Duration

	Mark           Mark   // only for a loaded value; overrides the group's settings
	Flags, Touched uint32 // only for a written value
}

// NewLife returns the Life of a value with the given TTL and Mark, under the group's current
// settings. If ttl is 0, the value never expires.
func (p *Policy) NewLife(ttl time.Duration, m Mark) Life {
	if ttl == 0 {
		return Life{}
	}
	t := p.staleTimesOf(p.Times())
	return Life{Expires: true, Fresh: min(ttl, MaxLife), StaleFor: t.whileRefreshed(), StaleIfError: t.longest(), Mark: m}
}

// LifeOf returns the Life of an owned entry that is not absent, as of when the entry was read.
func (p *Policy) LifeOf(e *lru.Entry) (l Life) {
	if e.TTL != 0 {
		t := p.staleTimesIn(e)
		l = Life{Expires: true, StaleFor: t.whileRefreshed(), StaleIfError: t.longest(), Mark: MarkOf(e)}
		l.Fresh = e.TTL - l.afterTTL()
	}
	l.Flags, l.Touched = keystate.FlagsOf(e)
	return l
}

// Apply makes e an owned entry with the Life l, by setting its Kind, TTL, Mark and Tag. e.Version
// must already be set. If the entry would have expired, Apply returns false and does not change e.
func (p *Policy) Apply(l Life, e *lru.Entry) bool {
	mark := uint64(l.Mark)
	if hlc.IsWrite(e.Version) {
		l.Mark, mark = 0, keystate.MarkOf(l.Flags, l.Touched)
	}
	return p.apply(l, mark, e)
}

// apply implements Apply. The mark parameter is the value to store in e.Mark.
func (p *Policy) apply(l Life, mark uint64, e *lru.Entry) bool {
	if !l.Expires {
		e.Kind, e.TTL, e.Mark, e.Tag = lru.Owned, 0, mark, 0
		return true
	}
	t := newStaleTimes(l.StaleFor, l.StaleIfError)
	l.StaleFor, l.StaleIfError = t.whileRefreshed(), t.longest() // rounded, as LifeOf will read them
	ttl := l.Fresh + l.afterTTL()
	if ttl <= 0 {
		return false
	}
	p.noteLife(max(l.Fresh, p.Times().TTL)) // a handed-off value has used part of its TTL
	e.Kind, e.TTL, e.Mark, e.Tag = lru.Owned, ttl, mark, uint64(t^p.first)
	return true
}

// Aged returns l as it will be after the duration d, and false if the entry will have expired by
// then. A negative d gives l as it was earlier.
func (l Life) Aged(d time.Duration) (Life, bool) {
	if !l.Expires {
		return l, true
	}
	l.Fresh = max(min(l.Fresh-max(min(d, 2*MaxLife), -MaxLife), MaxLife), -MaxLife)
	return l, l.Fresh+l.afterTTL() > 0
}

// IsStale reports whether the value's TTL has ended.
func (l Life) IsStale() bool { return l.Expires && l.Fresh <= 0 }

// IsOnlyForPrevious reports whether the value is past both stale windows, and cannot be served.
func (l Life) IsOnlyForPrevious() bool { return l.Expires && l.Fresh+l.ifError() <= 0 }

// whileRefreshed returns the stale-while-revalidate window, which begins when the TTL ends.
func (l Life) whileRefreshed() time.Duration { return l.Mark.whileRefreshed(l.StaleFor) }

// ifError returns the stale-if-error window, which is never shorter than l.whileRefreshed.
func (l Life) ifError() time.Duration { return max(l.whileRefreshed(), l.Mark.ifError(l.StaleIfError)) }

// afterTTL returns for how long the store keeps the value after its TTL.
func (l Life) afterTTL() time.Duration {
	if l.Mark&ForPrevious != 0 {
		return max(l.ifError(), previousFor)
	}
	return l.ifError()
}

// An encoded Life begins with a byte in which these bits say which varints follow, in this order.
// Snapshots and the protocol depend on them.
const (
	hasFresh        = 1 << iota // signed, in ns
	hasStaleFor                 // in ms
	hasStaleIfError             // in ms
	hasMark
	hasFlags
	hasTouched

	ofExpiry = hasStaleFor | hasStaleIfError | hasMark
)

// MaxLifeBytes is the maximum length of an encoded Life.
const MaxLifeBytes = 1 + 4*binary.MaxVarintLen64 + 2*binary.MaxVarintLen32

// Append appends the encoding of l to b. The zero Life encodes as one byte.
func (l Life) Append(b []byte) []byte {
	head := len(b)
	b = append(b, 0)
	if l.Expires {
		b[head] = hasFresh
		b = binary.AppendVarint(b, int64(l.Fresh))
	}
	numbers := [...]uint64{
		uint64(l.StaleFor.Milliseconds()), uint64(l.StaleIfError.Milliseconds()), uint64(l.Mark), uint64(l.Flags), uint64(l.Touched),
	}
	for i, n := range numbers {
		if n != 0 {
			b[head] |= hasStaleFor << i
			b = binary.AppendUvarint(b, n)
		}
	}
	return b
}

// CutLife decodes the Life at the start of b, and also returns the remaining bytes. It returns
// false if b does not begin with a valid Life, or if a number is out of range.
func CutLife(b []byte) (l Life, rest []byte, ok bool) {
	if len(b) == 0 || b[0] >= hasTouched<<1 || b[0]&hasFresh == 0 && b[0]&ofExpiry != 0 {
		return Life{}, nil, false
	}
	const mostMs = uint64(MaxLife / time.Millisecond)
	var numbers [6]uint64
	rest = b[1:]
	for i, most := range [...]uint64{2 * MaxLife, mostMs, mostMs, math.MaxUint64, math.MaxUint32, math.MaxUint32} {
		if b[0]&(1<<i) == 0 {
			continue
		}
		n, size := binary.Uvarint(rest)
		if size <= 0 || n > most {
			return Life{}, nil, false
		}
		numbers[i], rest = n, rest[size:]
	}
	l = Life{
		Expires: b[0]&hasFresh != 0, Fresh: time.Duration(numbers[0]>>1) ^ -time.Duration(numbers[0]&1), // as binary.Varint
		StaleFor: time.Duration(numbers[1]) * time.Millisecond, StaleIfError: time.Duration(numbers[2]) * time.Millisecond,
		Mark: Mark(numbers[3]), Flags: uint32(numbers[4]), Touched: uint32(numbers[5]),
	}
	if l.ifError() > MaxLife {
		return Life{}, nil, false
	}
	return l, rest, true
}

// staleTimes packs an owned entry's StaleFor into its low 32 bits, and the larger of StaleFor and
// StaleIfError into its high 32 bits. Each half is a 28-bit count of milliseconds and a 4-bit left
// shift. Durations up to 74 hours are exact to the millisecond; longer ones are rounded down.
type staleTimes uint64

func newStaleTimes(staleFor, ifError time.Duration) staleTimes {
	return pack(max(staleFor, ifError))<<32 | pack(staleFor)
}

func pack(d time.Duration) staleTimes {
	ms, shift := staleTimes(d.Milliseconds()), staleTimes(0)
	for ; ms >= 1<<28; shift++ {
		ms >>= 1
	}
	return ms<<4 | shift
}

func (t staleTimes) whileRefreshed() time.Duration { return (t << 32).longest() }

func (t staleTimes) longest() time.Duration {
	return time.Duration(t>>36<<(t>>32&15)) * time.Millisecond
}

// staleTimesOf returns the staleTimes of values that are stored under the settings t.
func (p *Policy) staleTimesOf(t *Times) staleTimes {
	if p.NoOrigin {
		return newStaleTimes(t.StaleFor, 0)
	}
	return newStaleTimes(t.StaleFor, t.StaleIfError)
}

// staleTimesIn returns the staleTimes with which an owned entry was stored.
func (p *Policy) staleTimesIn(e *lru.Entry) staleTimes { return p.first ^ staleTimes(e.Tag) }

// Mark holds a loaded value's own stale windows, in lru.Entry.Mark: stale-while-revalidate in the
// high half, stale-if-error in the low. Each is in seconds plus 1; 0 selects the group's setting.
type Mark uint64

const (
	// NeverStale is the Mark of a value that is not served after its TTL.
	NeverStale Mark = 1<<32 | 1

	// ForPrevious is the bit for a value that is kept for previousFor, to be revalidated.
	ForPrevious Mark = 1 << 63

	previousFor = 24 * time.Hour
)

// NewMark returns the Mark for the fields of a node.Stale.
func NewMark(whileRefreshed, ifError time.Duration) Mark {
	return Mark(secondsPlusOne(whileRefreshed)<<32 | secondsPlusOne(ifError))
}

// secondsPlusOne encodes d as one half of a Mark. A negative d gives 0, the group's setting.
func secondsPlusOne(d time.Duration) uint64 {
	if d < 0 {
		return 0
	}
	return uint64(min(d/time.Second, math.MaxInt32-1)) + 1 // 31 bits
}

// MarkOf returns an entry's Mark, or 0 for a written value, whose e.Mark holds keystate.FlagsOf.
func MarkOf(e *lru.Entry) Mark {
	if hlc.IsWrite(e.Version) {
		return 0
	}
	return Mark(e.Mark)
}

// whileRefreshed returns m's stale-while-revalidate window, or the default staleFor if m has none.
func (m Mark) whileRefreshed(staleFor time.Duration) time.Duration {
	seconds := (m &^ ForPrevious) >> 32
	if seconds == 0 {
		return staleFor
	}
	return time.Duration(seconds-1) * time.Second
}

// ifError returns m's stale-if-error window, or the default staleIfError if m has none.
func (m Mark) ifError(staleIfError time.Duration) time.Duration {
	if uint32(m) == 0 {
		return staleIfError
	}
	return time.Duration(uint32(m)-1) * time.Second
}

// Windows returns the stale-while-revalidate and stale-if-error windows of a value with this Mark,
// under the settings t. The second is never shorter than the first.
func (m Mark) Windows(t *Times) (whileRefreshed, ifError time.Duration) {
	l := Life{StaleFor: t.StaleFor, StaleIfError: t.StaleIfError, Mark: m}
	return l.whileRefreshed(), l.ifError()
}

// MayReplaceError reports whether e may be served in place of a load's error (stale-if-error). The
// failed parameter is the Mark that the Loader set during that load.
func (p *Policy) MayReplaceError(e *lru.Entry, failed Mark) bool {
	if p.Forbids(failed) || e.Kind != lru.Owned || e.Absent {
		return false
	}
	l := p.LifeOf(e)
	return l.Fresh+l.ifError() > 0
}

// Forbids reports whether the Mark that a Loader set during a failed load disables stale-if-error.
func (p *Policy) Forbids(failed Mark) bool {
	return failed&^ForPrevious != 0 && failed.ifError(p.Times().StaleIfError) == 0
}

// Members send an entry's Life in addition to its TTL and flags, which count if it is unreadable.

// Sent is an entry's metadata as it appears in a request or a reply.
type Sent struct {
	TTL            time.Duration
	Flags, Touched uint32
	Life           string // empty if the value never expires
	Stale          bool   // TTL is a placeholder, so only Life counts
}

// Send converts a Life into the form that is sent to another member.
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

// Aged returns s as it is after a delay of d. It leaves at least keystate.NearlyOver of the entry's
// lifetime, so that the entry still replaces an older value at the receiver.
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

// Receive returns the Life of an entry that another member has sent with the given version. It
// returns false if s is Stale and its Life cannot be decoded.
func (p *Policy) Receive(s Sent, version uint64) (Life, bool) {
	if s.Life != "" || s.Stale {
		if l, _, ok := CutLife([]byte(s.Life)); ok || s.Stale {
			return l, ok
		}
	}
	l := p.NewLife(s.TTL, 0)
	l.Flags, l.Touched = s.Flags, s.Touched
	if !hlc.IsWrite(version) {
		l.StaleIfError = 0 // only a life tells whether the Loader has disabled it
	}
	return l, true
}

// TTLForPeer returns the TTL to send to a peer that does not get the value's Mark. The peer may
// store the value as an owner, and serve it stale for the group's StaleFor. If the Mark allows
// less, the TTL is shortened by the difference. If no TTL is left, ok is false.
func (p *Policy) TTLForPeer(a *keystate.Answer) (ttl time.Duration, ok bool) {
	if a.TTL == 0 || a.Mark == 0 {
		return a.TTL, true
	}
	staleFor := p.Times().StaleFor
	ttl = a.TTL - max(0, staleFor-Mark(a.Mark).whileRefreshed(staleFor))
	return max(ttl, keystate.NearlyOver), ttl > 0
}
