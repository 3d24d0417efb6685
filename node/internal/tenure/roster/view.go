package roster

import (
	"context"
	"time"

	"github.com/p2pcache/p2pcache/hashring"
)

// ID identifies a process of a member.
type ID uint64

// Member is a member in a View.
type Member struct {
	ID      ID
	Name    string
	Addr    string
	Weight  int
	Term    time.Duration // of its Timing; 0 if it does not tell, and must have that of this member
	OnRing  bool          // false if it is leaving
	Entered time.Time     // when it entered the ring, by its own clock

	// Ask sends a question and returns the answer. It must still work after the member has left
	// the View. It may fail with tenure.ErrGone.
	Ask func(ctx context.Context, question []byte) (answer []byte, err error)

	// Poll sends a request of package quorum, and returns the reply.
	Poll func(ctx context.Context, request []byte) (reply []byte, err error)

	// Refusing returns for how long its address has refused connections. It may be nil.
	Refusing func() time.Duration

	// Acked returns when it last answered a gossip probe, or zero. It may be nil.
	Acked func() time.Time

	// HasLeft reports whether it has announced the end of a graceful shutdown. It may be nil.
	HasLeft func() bool
}

// View is what gossip says about the cluster at one moment.
type View struct {
	Serial uint64 // differs for each View
	Self   Member
	Others []Member // the members that get this member's writes
	Off    []ID     // the members that have said that nobody reaches them

	Ring *hashring.Ring // of the members that are OnRing; if nil, no former ring is used

	Unreached bool // this member gets no writes, because the others cannot reach it
	Static    bool // the members were set by hand
	Lends     bool // members lend copies, and a write goes only to those that need it
	WasFirst  bool // this member has met none that was on the ring before it
	Restoring bool // a group waits for its snapshot
}

// Timing has the times that depend on the gossip profile. With the default profile, Pause is
// 750 ms and Term is 1 s: see timingOf in package node.
type Timing struct {
	Pause time.Duration // gossip may declare a member dead that is silent for longer
	Term  time.Duration // the unit of all waits; at least Pause
}

// These times count in terms.
const (
	// SilentTerms is how long a member is awaited that sends no message.
	SilentTerms = 2

	// ObjectingTerms is how long a member is awaited that objects. One that answers requests, but
	// whose gossip is lost, would object forever.
	ObjectingTerms = 5

	// TogetherTerms is within which time members must leave the view to count as one partition.
	TogetherTerms = 10
)
