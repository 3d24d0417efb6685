// Package tenure answers two questions for a member. May it order the writes of a key? May it serve
// its entries? It has the lock, the timers and the messages. The rules are in its subpackages:
//
//	ownership  the state machine for the first question: rounds, confirmations and fences
//	missed     the state machine for the second one: absences, gaps and vouching
//	strays     who needs the writes of a key besides its holders
//	quorum     the state machine for MinMembers: leases, and the consent to exclude a member
//	roster     the other processes, and when each may be asked; shared by the four above
//	journal    the record of a group's recent writes
//
// Members exchange requests and replies, called questions and answers, of one message type. A
// question carries all pending state, so a confirmation and a journal take one round trip.
//
// Type state passes each event to the state machines, without a lock, a clock or a network:
//
//	state.go     time passes
//	view.go      members come and go
//	messages.go  a question or an answer is sent, or arrives
//	polls.go     a quorum lease lapses or begins, or the size of the quorum changes
//	sides.go     which side drops its generated values when a partition heals
//
// Node and Claim drive the state type, and publish its results to other packages:
//
//	node.go      the lock and the timer; which entries are hidden, and when they are dropped
//	unproven.go  hiding and dropping the entries that a missing journal may have made stale
//	skew.go      values that only a wrong clock has made newer than a missed write
//	pause.go     detecting and handling a pause of the process
//	hidden.go    the report of hidden entries for operators
//	local.go     what the state machines ask of the stores and of gossip
//	exchange.go  sending and answering questions, and applying journals
//	quorum.go    sending and answering polls, and what calls may do while the quorum is lost
//	report.go    the log lines for each transition
//	claim.go     a group's journal and round
//	writes.go    the start and the end of a write
//	entries.go   when entries may move between members
//	returning.go Gets and writes wait for a peer that returns from a partition
//	replicas.go  which groups each member has
//	origins.go   which origins the members have, and when a group is purged for that
//	modes.go     what differs if members broadcast, or are on a static list
package tenure

import (
	"time"

	"github.com/p2pcache/p2pcache/node/internal/tenure/journal"
	"github.com/p2pcache/p2pcache/node/internal/tenure/ownership"
	"github.com/p2pcache/p2pcache/node/internal/tenure/roster"
	"github.com/p2pcache/p2pcache/node/internal/tenure/strays"
)

// These aliases let callers use the subpackages' types without importing them.
type (
	// ID identifies a process of a member.
	ID = roster.ID
	// Member is a member in a View.
	Member = roster.Member
	// View is what gossip says about the cluster at one moment.
	View = roster.View
	// Timing has the times that depend on the gossip profile.
	Timing = roster.Timing
	// Write is a write without its value.
	Write = journal.Write
	// Audience lists the members, besides a key's holders, that may have an entry for it.
	Audience = strays.Audience
	// Newcomers are the recently joined members, whose keys may still need backups.
	Newcomers = strays.Newcomers
)

// ProbationTime is the minimum time for which a joined member is one of the Newcomers.
const ProbationTime = strays.ProbationTime

// JournalBytes returns the size of the journal for a group with a memory budget.
func JournalBytes(maxBytes int64) int { return journal.BytesFor(maxBytes) }

// LeaseOf returns the duration of the near-cache leases granted by a member with the given term.
func LeaseOf(term time.Duration) time.Duration { return ownership.LeaseOf(term) }
