// Package view decides who the members of a cluster are, and when each may serve from memory.
//
// The API of this package may change in any release.
//
// A [Node] is a pure state machine. It has no goroutines, and neither reads a clock nor uses the
// network. Its host passes the time with each input, calls [Node.Tick] ten times in a term, and
// sends what [Node.Drain] returns. A term is the unit of all waits: see [Profile.Term].
//
// # Rules
//
//  1. An identity is in one unbroken run of views. A process that is excluded, or changes clusters,
//     takes a new identity. So no vote needs a disk.
//  2. Single-decree Paxos among the members of a view decides its successor. See paxos.go, and
//     successor.go for what is proposed.
//  3. A lease proves that the view had no successor at some instant, and lasts for two terms from
//     that instant. The leader grants leases once a majority has confirmed that. See lease.go.
//  4. A member seals a view once it has stopped acting on earlier ones. The view is cleared once
//     all members have sealed it, and the leases of excluded members have ended. It is settled once
//     all have moved their entries too. See progress.go.
//  5. The leader excludes a member that has been silent for five terms, or for one if gossip has
//     declared it dead. The others replace a leader that has been silent for one term. Time in
//     which a process was paused or cut off itself does not count.
//  6. A member that leaves first gives up its keys, and then its vote. So one of two can leave.
//  7. Without a majority, all surviving members are a quorum, if there is evidence that the rest
//     are dead. Evidence never shortens the wait for a lease. See evidence.go.
//  8. Each process starts in a provisional cluster of its own, which does not serve. A cluster is
//     founded once it contains every process that might otherwise found one. See founding.go.
//  9. Of two clusters that meet, the members of one give up theirs, and join the other. See
//     discovery.go and merge.go.
//
// # Assumptions
//
// Messages may be lost, delayed, reordered or duplicated. The clocks of two processes need not
// agree, but their rates differ from the true one by at most 1 %.
package view
