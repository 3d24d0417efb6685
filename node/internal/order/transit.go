package order

import (
	"context"
	"time"

	"github.com/p2pcache/p2pcache/node/internal/keystate"
	"github.com/p2pcache/p2pcache/node/internal/message"
	"github.com/p2pcache/p2pcache/node/internal/peers"
)

// A value that is sent to another member expires like a write, by the receiver's clock. The
// receiver derives from that when the sender checked the value: see keystate.Transit.

const (
	// MaxSends is how often in a row a value is sent to a member that answers message.ErrUnproven.
	MaxSends = 8

	// The estimate of a peer's clock is lowered by 1/driftDivisor of the age of its reading. So it
	// stays a lower bound if the rates differ by up to 1,000 ppm, twice the limit of NTP.
	driftDivisor = 1000

	// unknownReading is out of the range of every clock.
	unknownReading = 1
)

// ExpiryAt returns the message.Check.Expires for a value that was checked at the given time, and is
// sent to p. If p's clock is unknown, p will refuse the value.
func (n *Node) ExpiryAt(p *peers.Peer, checked time.Time) uint64 {
	known := n.owners.find(Member{Name: p.Name, Boot: p.Process})
	if known == nil {
		return unknownReading
	}
	read := known.read.Load() // before the offset, which is stored first
	offset := known.offset.Load()
	if offset == 0 {
		return unknownReading
	}
	at := n.clock.at(checked)
	drift := time.Duration(at-read).Abs() / driftDivisor
	return at + offset + uint64(keystate.MaxTransit-drift)
}

// CheckedAt returns the message.Check.Checked for a value that has just arrived. A reading that
// cannot be from this member's clock gives a time long ago.
func (n *Node) CheckedAt(expires uint64) time.Time {
	if expires == 0 {
		return time.Time{}
	}
	now := time.Now()
	checked, ok := n.clock.timeOf(expires-uint64(keystate.MaxTransit), now)
	if !ok || checked.After(now) {
		return now.Add(-keystate.MaxTransit)
	}
	return checked
}

// KnowClock reads p's clock, unless this member has a reading.
func (n *Node) KnowClock(ctx context.Context, p *peers.Peer, group string) {
	if n.ExpiryAt(p, time.Now()) == unknownReading {
		n.ReadClock(ctx, p, group)
	}
}

// ReadClock asks p for a new reading of its clock, after p has answered message.ErrUnproven. It
// reports whether it got one.
func (n *Node) ReadClock(ctx context.Context, p *peers.Peer, group string) bool {
	reply, err := message.AskClock(ctx, p, group)
	if err != nil || reply.Clock == 0 {
		return false
	}
	n.NoteClock(Member{Name: p.Name, Boot: p.Process}, reply.Clock)
	return true
}
