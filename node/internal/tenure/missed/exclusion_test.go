package missed_test

import (
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/node/internal/tenure/internal/pb"
	"github.com/p2pcache/p2pcache/node/internal/tenure/missed"
	"github.com/p2pcache/p2pcache/node/internal/tenure/roster"
)

// holder is a member that has entries.
type holder struct{}

func (holder) HoldsValues() bool    { return true }
func (holder) HasWritten() bool     { return false }
func (holder) HasUnshared() bool    { return false }
func (holder) Version() uint64      { return 1 }
func (holder) IsDropping() bool     { return false }
func (holder) Suspected() time.Time { return time.Time{} }

func TestWitnessDoesNotCountForALaterLapseOfTheLease(t *testing.T) {
	const witness, writer = 2, 3
	now := time.Unix(1e9, 0)
	r := roster.New(roster.Timing{Pause: time.Second, Term: time.Second}, now)
	m := missed.New(r, holder{}, func(roster.ID) bool { return false }, now)
	for _, id := range []roster.ID{witness, writer} {
		r.Peers[id] = &roster.Peer{Member: roster.Member{ID: id}, Presence: roster.Present}
		m.Add(r.Peers[id])
	}
	exclude := func() {
		m.LeaseLapsed(func(roster.ID) bool { return true }, now)
		now = now.Add(time.Minute)
		m.Excluded(2, now.Add(-time.Minute), now)
	}
	exclude()
	m.Answered(witness, m.Ask(witness, new(pb.Message), now), &pb.Message{Vouches: true, Witness: true}, true, now)
	exclude() // before the first round has ended
	m.Advance(true, now)
	if m.State() != missed.Doubting {
		t.Errorf("without the journals for its second exclusion, the member is %v", m.State())
	}
}
