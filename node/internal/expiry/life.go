package expiry

import (
	"encoding/binary"
	"math"
	"time"

	"github.com/p2pcache/p2pcache/lru"
	"github.com/p2pcache/p2pcache/node/internal/hlc"
	"github.com/p2pcache/p2pcache/node/internal/keystate"
)

// Life is all that an owned entry is, besides its key, its value and its version. Entries go to
// other members and to snapshots in this form. It does not depend on the settings of the member
// that reads it. The zero Life is that of a value without flags that never expires.
type Life struct {
	Expires bool // if false, the times and the Mark are zero

	// Fresh is the time until the value's TTL ends. It is negative if that was some time ago.
	Fresh time.Duration

	// StaleFor and StaleIfError are the group's settings with which the value was first stored.
	StaleFor, StaleIfError time.Duration

	Mark           Mark   // of a value that was loaded; it overrides the group's settings
	Flags, Touched uint32 // of a value that was written
}

// NewLife returns the Life of a value with a TTL and a mark, under the group's present times. If
// ttl is 0, the value never expires.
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

// Apply makes e an owned entry with a Life: it sets its Kind, TTL, Mark and Tag. e must have its
// Version. Apply returns false, and leaves e as it is, if nothing is left to keep.
func (p *Policy) Apply(l Life, e *lru.Entry) bool {
	mark := uint64(l.Mark)
	if hlc.IsWrite(e.Version) {
		l.Mark, mark = 0, keystate.MarkOf(l.Flags, l.Touched)
	}
	return p.apply(l, mark, e)
}

// apply is Apply for a given lru.Entry.Mark.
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
	p.noteLife(max(l.Fresh, p.Times().TTL)) // a value that was handed over has lived before
	e.Kind, e.TTL, e.Mark, e.Tag = lru.Owned, ttl, mark, uint64(t^p.first)
	return true
}

// Aged returns what a Life is after some time, and false if nothing is left to keep then. A
// negative d gives what it was earlier.
func (l Life) Aged(d time.Duration) (Life, bool) {
	if !l.Expires {
		return l, true
	}
	l.Fresh = max(min(l.Fresh-max(min(d, 2*MaxLife), -MaxLife), MaxLife), -MaxLife)
	return l, l.Fresh+l.afterTTL() > 0
}

// IsStale reports whether the value's TTL is over.
func (l Life) IsStale() bool { return l.Expires && l.Fresh <= 0 }

// IsOnlyForPrevious reports whether the value may not be served any more, not even in place of an
// error.
func (l Life) IsOnlyForPrevious() bool { return l.Expires && l.Fresh+l.ifError() <= 0 }

// whileRefreshed returns for how long after its TTL the value is served without a wait.
func (l Life) whileRefreshed() time.Duration { return l.Mark.whileRefreshed(l.StaleFor) }

// ifError returns for how long after its TTL the value may replace the error of a load. A value
// that is served without a wait may do so too.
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

// MaxLifeBytes is the most that Append appends.
const MaxLifeBytes = 1 + 4*binary.MaxVarintLen64 + 2*binary.MaxVarintLen32

// Append appends the encoding of l to b. That of the zero Life is one byte.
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

// CutLife decodes the Life at the start of b, and returns what follows it. It returns false if b
// begins with none, or if a number is out of range.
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

// staleTimes packs the StaleFor of an owned entry into its low half, and the longer one of StaleFor
// and StaleIfError into its high half. A half has 28 bits of milliseconds, and 4 bits by which
// these are shifted. So up to 74 hours are exact to the millisecond. Times are rounded down.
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

// staleTimesOf returns the staleTimes of values that are stored under some times.
func (p *Policy) staleTimesOf(t *Times) staleTimes {
	if p.NoOrigin {
		return newStaleTimes(t.StaleFor, 0)
	}
	return newStaleTimes(t.StaleFor, t.StaleIfError)
}

// staleTimesIn returns the staleTimes with which an owned entry was stored.
func (p *Policy) staleTimesIn(e *lru.Entry) staleTimes { return p.first ^ staleTimes(e.Tag) }

// Mark says for how long a loaded value may be served after its TTL. The store keeps it in
// lru.Entry.Mark. Each half is a number of seconds plus 1, and 0 stands for the group's setting.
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

// secondsPlusOne returns 0 if d is negative.
func secondsPlusOne(d time.Duration) uint64 {
	if d < 0 {
		return 0
	}
	return uint64(min(d/time.Second, math.MaxInt32-1)) + 1 // 31 bits
}

// MarkOf returns the mark of an entry. What was written has none: see keystate.FlagsOf.
func MarkOf(e *lru.Entry) Mark {
	if hlc.IsWrite(e.Version) {
		return 0
	}
	return Mark(e.Mark)
}

// whileRefreshed returns for how long an entry with this mark is served stale. staleFor is the
// group's setting.
func (m Mark) whileRefreshed(staleFor time.Duration) time.Duration {
	seconds := (m &^ ForPrevious) >> 32
	if seconds == 0 {
		return staleFor
	}
	return time.Duration(seconds-1) * time.Second
}

// ifError returns for how long an entry with this mark may replace the error of a load.
// staleIfError is the group's setting.
func (m Mark) ifError(staleIfError time.Duration) time.Duration {
	if uint32(m) == 0 {
		return staleIfError
	}
	return time.Duration(uint32(m)-1) * time.Second
}

// Windows returns for how long after its TTL a value with this mark is served without a wait, and
// for how long it may replace the error of a load. The second is never shorter.
func (m Mark) Windows(t *Times) (whileRefreshed, ifError time.Duration) {
	l := Life{StaleFor: t.StaleFor, StaleIfError: t.StaleIfError, Mark: m}
	return l.whileRefreshed(), l.ifError()
}

// MayReplaceError reports whether an entry may be served because a load has failed. failed is what
// the Loader has set for that load.
func (p *Policy) MayReplaceError(e *lru.Entry, failed Mark) bool {
	if p.Forbids(failed) || e.Kind != lru.Owned || e.Absent {
		return false
	}
	l := p.LifeOf(e)
	return l.Fresh+l.ifError() > 0
}

// Forbids reports whether the mark of a failed load forbids any value in place of its error.
func (p *Policy) Forbids(failed Mark) bool {
	return failed&^ForPrevious != 0 && failed.ifError(p.Times().StaleIfError) == 0
}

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
