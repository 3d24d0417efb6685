// Package nearcache lets members serve copies of keys that others own, and never a stale one.
//
// # The rules
//
//   - An owner records a borrower in its directory, and then checks that it still holds the value
//     that it lends.
//   - A borrower serves its copies of one owner only while it has a lease from that owner. There is
//     one lease for each pair of processes. A reply that lends renews it, and so does a heartbeat.
//   - The owner says how long its leases last. The borrower's own settings do not count.
//   - Before the owner changes a key, it revokes the copies. It waits until each borrower has
//     acknowledged, or until the last lease granted without the revocation has expired. For a tag
//     of package memo, it does so right after the change: see replace.go.
//   - A writer drops its own copy before it sends the write. It gets no revocation, unless it has
//     borrowed anything with a later request.
//   - If a revocation overtakes a reply, the borrower keeps no copy from that reply.
//   - A lease renewal carries all revocations that the borrower has not acknowledged.
//
// The borrower measures a lease from its request, and the owner from its reply. So the lease
// expires first at the borrower, and only the rates of the two clocks must agree.
//
// All state is bounded. An owner that reaches a bound revokes all copies: those of a group if its
// directory is full, and those of a borrower that does not answer.
//
// # Consequences
//
//   - If a writer had a copy, the reply lends it the new value. So a member that alone reads and
//     writes a key sends one request for each write.
//   - Expiry revokes nothing. A copy expires no later than its value, because the borrower
//     subtracts the time that the reply has taken.
//   - A slow borrower delays the writes of its copies once. It then loses all copies of that owner,
//     and gets none for a while.
//   - A borrower renews a lease in advance only while its copies have two hits for each heartbeat.
//     So it sends no more heartbeats than it has Gets, however many owners there are.
//   - An idle borrower has no lease, so a write sends it nothing. It gets the revocations with its
//     next lease.
//   - An invalidation of many keys revokes nothing. Each member stops serving these copies when the
//     invalidation is announced.
//
// # Which keys are borrowed
//
// A member borrows each key that it reads while it has free memory. After that, it borrows keys
// that it has recently missed twice. In a group with an origin, it also borrows keys that it misses
// often enough to displace owned entries: see [lru.Cache.LetCopiesCompete]. It stops borrowing a
// key whose copies are mostly revoked unused, until fetches find the key unchanged. Missing keys
// are not lent.
//
// Hits of copies are sampled, and reported with the heartbeats. Otherwise an owner would evict its
// most requested keys. A copy expires when its value is due for a refresh, so that the owner sees
// the demand then.
//
// # Files
//
//	fetch.go      a fetch at the borrower: it asks for a copy, and stores it
//	owner.go      a fetch at the owner: it lends the key, and grants a lease
//	borrower.go   a hit at the borrower: whether a copy may be served, and lease renewal
//	write.go      a write at the writer, the owner and the borrowers: revocations
//	replace.go    revocations that carry the key's new value
//	demand.go     which keys are written too often to be worth a copy
//	payload.go    the encoding of revocations and heartbeats
//	network.go    how revocations and heartbeats are sent
//
// node.go and coordinator.go define Node and Coordinator. Package keystate has the directory.
package nearcache
