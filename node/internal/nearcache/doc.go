// Package nearcache lets members serve copies of keys that others own, and never a stale one.
//
// # The rules
//
//   - An owner notes a borrower in its directory, and then checks that it still holds the value
//     that it lends.
//   - A borrower serves its copies of one owner only while it has a lease from that owner. There is
//     one lease for each pair of processes. A reply that lends renews it, and so does a heartbeat.
//   - The owner says how long its leases last. The borrower's own settings do not count.
//   - Before the owner changes a key, it revokes the copies. It waits until each borrower has
//     answered, or until the last lease has ended that was granted without the revocation.
//   - A writer drops its own copy before it sends the write. It gets no revocation, unless it has
//     borrowed anything with a later request.
//   - A reply that a revocation has overtaken lends nothing.
//   - No lease is renewed without all revocations that the borrower has not answered.
//
// The borrower counts a lease from when it asked, and the owner from when it answered. So the lease
// ends first at the borrower, and only the rates of the two clocks must agree.
//
// Nothing here is unbounded. An owner that would have to remember too much revokes all copies:
// those of a group if its directory is full, and those of a borrower that does not answer.
//
// # Consequences
//
//   - If a writer had a copy, the reply lends it the new value. So a member that alone reads and
//     writes a key sends one request for each write.
//   - Expiry revokes nothing. A copy ends no later than its value, because the borrower subtracts
//     the time that the reply has taken.
//   - A slow borrower delays the writes of its copies once. It then loses all copies of that owner,
//     and gets none for a while.
//   - A borrower renews a lease in advance only while its copies have two hits for each heartbeat.
//     So it sends no more heartbeats than it has Gets, however many owners there are.
//   - An idle borrower has no lease, so a write sends it nothing. It gets the revocations with its
//     next lease.
//   - A removal of many keys revokes nothing. Each member stops serving these copies when the
//     removal is announced. If the remover has another ring than an owner, that owner revokes all
//     copies.
//
// # Which keys are borrowed
//
// A member borrows each key that it reads while it has free memory. After that, it borrows keys
// that it has missed twice lately. It stops borrowing a key whose copies are mostly revoked unused,
// until fetches find it unchanged. Missing keys are not lent.
//
// Hits of copies are sampled, and reported with the heartbeats. Otherwise an owner would evict its
// most requested keys. A copy ends when its value is due for a refresh, so that the owner sees the
// demand then.
//
// # Files
//
//	copies.go     asks for a copy with a fetch or a write, lends it in the reply, and stores it
//	owner.go      runs at the owner: it lends keys, grants leases, and revokes copies
//	borrower.go   runs at the borrower: it keeps leases, and says whether a copy may be served
//	demand.go     says which keys are written too often to be worth a copy
//	payload.go    encodes and parses what they send each other
//	network.go    carries that
//
// node.go and group.go connect them. Package keystate has the directory.
package nearcache
