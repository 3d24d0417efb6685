// Package wire has the messages of the protocol, and writes and reads them as bytes: requests and
// replies, the frames of a session, and the paths and header fields of plain HTTP.
//
// docs/protocol.md describes the protocol for clients. This comment describes the messages that
// only members send, and then their header fields. docs/internals/architecture.md has the rules
// behind them. The comments of packages session and auth describe frames and signatures.
//
// # Versions
//
// A version is a number of 64 bits. It is the time of a write, or of the beginning of a load, in
// nanoseconds since 1970. It is above all versions that its issuer has heard of. A version that is
// more than a day ahead of the clock is refused.
//
// The owner of a key sends each write, with its version, to the members that need it. If a reply
// has a newer version, the owner sends the write again with a higher one.
//
// # Reads
//
// To find out which member answers at an address, a member sends a GET for the group %00member,
// with Gocache-Hop and only-if-cached. The value in the reply is the member's name.
//
// In the reply to a member's POST, an item is also omitted in these cases:
//   - Its load has not begun within two thirds of the load timeout.
//   - Only some values are there after nine tenths of the request's time.
//
// If a reply has the field private, or in plain HTTP the directive private, give its value to one
// caller only. Send a request for each other caller that has waited.
//
// Only members get the text of an origin's error. If a group has no origin, a member's not-found to
// other members has the text "no origin". Members do not trust a reply that has an unexpected
// status and no Gocache-Error.
//
// # Orders
//
// A member sends each write of a key to the key's owner, as the operation ORDER. In plain HTTP, an
// order is a PATCH with the message Update as application/x-gocache-order. The reply is a 200 with
// the message Reply in the same type, whatever its code. The field op says what is asked for:
//   - The operations of updates, ORDER_SET and ORDER_REMOVE ask for a write.
//   - ORDER_CLOCK asks for nothing but the field clock, which each reply to a write has as well.
//   - ORDER_HOLD holds back the writes of keys with a prefix. The hold ends after 5 s, or when the
//     removal of these keys arrives with the hold's id in the field sent.
//   - ORDER_QUESTION for the group %00view carries votes and lease rounds. The field data and the
//     reply's value are messages of package view. The key is the cluster's label.
//   - ORDER_QUESTION for the group %00snapshot asks whether a snapshot may be restored. The field
//     data and the reply's value are messages of snapshot.proto.
//   - ORDER_QUESTION for the group %00mail carries a message between packages that are built on a
//     node. The key is its address.
//   - ORDER_LEND for the group %00lend carries a revocation or a lease. The field data and the
//     reply's value are a Message of package nearcache.
//   - ORDER_LOAD for the group %00load asks a member to call its loader for one whose origin fails.
//     The field data and the reply's value are described in node/internal/message/load.go. With the
//     field recall, it asks for the values of a load lease: see Copies.
//   - ORDER_BATCH hands off or replicates many entries, in up to 256 KiB. The op 26 carries many
//     writes to their owner, and 27 to their replica. See node/internal/message/batch.go.
//
// The field expires is the owner's last clock, plus the time since that reply, plus how long the
// request is valid, which is at most an hour. The field repeated is set if the id may have been
// sent before.
//
// After these three codes, the write was not made, and the sender asks again with a new id:
//   - unavailable: the owner cannot order writes at the moment.
//   - superseded: the receiver does not own the key.
//   - timeout: the request has expired.
//
// The text of unreachable is the cause, and then the name of each member that did not answer, on a
// line of its own. If the reply has a version, the write was made.
//
// # Copies
//
// Members lend each other values. A GET with Gocache-Sender and Gocache-Wants asks for a loan, and
// a reply with Gocache-Loan grants it. In a POST, each item has a loan of its own. ORDER_LEND has
// three kinds:
//   - REVOKE comes from the owner. The borrower drops these copies, keeps fetches that are under
//     way from storing them, and then replies. If a key has a next_value, the borrower may keep
//     that in place of its copy.
//   - RENEW comes from a borrower. The reply has all unanswered revocations, which the borrower
//     applies first. If the reply has the field renewed, the lease counts from the request.
//   - RETURN comes from a borrower that leaves. It will serve no copy again.
//
// An order with Gocache-Sender says that the writer keeps no copy of the key that it has asked for
// with a lower Gocache-Sent. The owner sends the writer no revocation if all loans to it were asked
// for with lower ones. So a member that sends such orders must send Gocache-Sent with each
// Gocache-Wants. An order with Gocache-Wants asks for a loan of the new value, which the field loan
// in the reply grants.
//
// A lease is for the process in Gocache-Sender, or in the field from of a RENEW.
//
// An owner has an epoch for each borrower. A higher epoch revokes all copies, and a message with a
// lower one does not count.
//
// In frames, a member's read with bit 0 in its flags offers to load the keys that the owner lacks.
// The private value "\0leased" accepts that, and grants a load lease: see package loadlease.
//
// # Parts of objects
//
// A POST, frames, and a GET with both Gocache-Timeout and "Accept: application/octet-stream" return
// objects of up to 8 MiB, and too-large for others. Larger objects are read in parts. Members ask
// each other for these keys, in which \0 is a zero byte:
//   - KEY\0,info is the object's Info.
//   - KEY\0OFFSET,LENGTH,MARK,VERSION is a chunk.
//   - KEY\0,confirmed is the time at which the origin was last asked for a client's no-cache.
//   - \0,turn is a lock for reading a large object whole.
//
// If the group keeps queries, the KEY of a URL with a query is PATH\0,query?QUERY. A DELETE removes
// an object with its chunks. node/objects/parts.go defines these keys and the format of an Info.
//
// # Clients of groupcache
//
// Clients of golang/groupcache send no Accept, and encode a space as a plus. A member with
// --groupcache-compat replies to them with GetResponse, and reads a plus as a space. It asks no
// server of groupcache in turn, because two rings may name each other's members as a key's owner.
//
// # Wire version
//
// One number, peers.WireVersion in package node, stands for all messages between members. A member
// gossips it as protocol (meta.proto), and sends it in Gocache-Wire in the reply that upgrades a
// connection. That field is absent for version 1. Send no request to a member with another version.
//
// # Fields of all requests
//
//   - "Gocache-Hop: 1" says that the sender is a member. The receiver answers a Get from its
//     store or by a load. It forwards a Get only as a relay.
//   - Gocache-Member names the member that the request is for, escaped as in a path. Other members
//     reply with a 401.
//   - Gocache-Process is the number that this run of the member has in gossip. Other runs reply
//     with a 401.
//   - Gocache-View is the tag of the sender's view. A propagated write, a handoff or a peek that
//     has it is refused in any other view.
//   - Gocache-Timeout is in milliseconds, rounded up, and at most an hour. A PUT, an update, and a
//     DELETE in a group without an origin are still answered only when they have ended.
//
// # Fields of writes
//
//   - Gocache-Version is the write's version.
//   - Gocache-Sent is, in a removal of many keys, the id of the hold that ends.
//
// A PUT can also have these:
//   - Gocache-Flags has the flags of the value, unless they are 0.
//   - Gocache-Touched says how far the version is above the value's cas number, if it is.
//   - "Cache-Control: only-if-cached" marks a handoff, as opposed to a propagated write.
//   - "Cache-Control: gocache-life=HEX" is the life of a value that expires. It replaces
//     Gocache-Ttl and the flags.
//   - "Cache-Control: gocache-expires=N" is a reading of the receiver's clock, 30 s after the
//     sender last checked the value. The receiver answers "conflict" if it cannot rule out a write
//     since that check.
//   - "Gocache-Ttl: stale" says that only the life tells how long the value lives.
//
// # Fields of reads and orders
//
//   - Gocache-Sent is the sender's clock, as a version. It orders the sender's loans and writes.
//   - Gocache-Sender is the number of the sender's process. In a read, the receiver answers only as
//     the key's owner, and otherwise with not-cached. In an order, it says that the sender has
//     returned its copy.
//   - Gocache-Wants has 64 bits. It asks for the loan of a key if the bit is set whose number is
//     the key's hash modulo 64.
//
// A GET or a POST can also have these:
//   - Gocache-Version says that the sender cannot decode values up to this version. The receiver
//     loads newer ones, unless it has done so in the last second.
//   - "Gocache-Nested: 1" says that a load of the sender waits for the answer. The receiver must
//     not wait for a call of LoadMany that waits for a Get. The field is not signed.
//   - Gocache-Waited says for how many microseconds the caller has waited already. That counts
//     towards SoftTimeout. The field is not signed.
//   - "Cache-Control: gocache-hint=N" is advice from 1 to 255 for the loader. It is the field hint
//     in frames.
//
// With only-if-cached, these fields ask for something else:
//   - "Cache-Control: gocache-stale" in a GET asks for the value with its life, also if its TTL is
//     over.
//   - Gocache-Version in a GET asks for a 200 without a body if the receiver has any value of the
//     key, even an expired one.
//   - "Gocache-Version: 18446744073709551615" in a POST asks only which keys the receiver can
//     serve. Each item of the reply is empty or not-cached.
//
// # Fields of replies
//
//   - Gocache-Version is the version of the value or the write. If a write is superseded, it is
//     above all known versions.
//   - Gocache-Touched is as in a request.
//   - Gocache-Life answers gocache-stale. It is the life of a value that expires, in hex, and
//     replaces Gocache-Ttl and the flags.
//   - Gocache-Loan says that the value is lent. It is twice the epoch, plus 1 if the reply renews
//     the lease.
//   - Gocache-Waited says for how many microseconds after the request's arrival the answer was
//     current. With not-cached, it is the age of the member's view.
//   - Gocache-Load-Age is sent with a value of package memo that the member has just loaded. The
//     load began less than so many microseconds before the request's arrival. 1 means after it.
//   - Gocache-Causes says which of a program's own errors the origin has failed with. Package
//     node/internal/cause has the format.
//   - ETag is made of the value's XXH64 and its length.
//
// # Parts of values
//
// For a client's HEAD or single range, a member that does not hold the value asks the owner for
// only that part. Its GET has "Cache-Control: gocache-part=FROM:BYTES": at most BYTES from the
// offset FROM are enough. A negative offset counts from the end.
//
// If the reply is only that part, Gocache-Whole has the length of the whole value and
// Gocache-Digest has its XXH64, both in decimal. In frames, the fields are part_from and part_bytes
// in the request, and whole and digest in the reply.
//
// Values below 32 KiB are sent whole. If an owner ignores the request for a part, the group fetches
// whole values for a minute.
//
// # Lives
//
// A life is all that an entry has besides its key, value and version. A member sends it with each
// value that expires: in a hand-over, to a replica, and in the reply to a GET with gocache-stale.
// The receiver keeps the value by its life, whatever its own settings are.
//
// The bits of the first byte say which varints follow, in this order. A missing number is 0, and
// further bytes are ignored.
//   - 0x01: nanoseconds until the TTL ends, as a sint64. It is 0 or negative if the value is stale.
//   - 0x02: milliseconds after the TTL for which the value is served while it is refreshed.
//   - 0x04: milliseconds after the TTL for which the value is served if it cannot be loaded.
//   - 0x08: what the value's Loader has set. Bits 32 to 62 override the first of these two times,
//     and bits 0 to 31 the second. Each is seconds plus 1, or 0 if it was not set. Bit 63 keeps the
//     value for a day, to be revalidated.
//   - 0x10: the flags of a value that was written.
//   - 0x20: its Gocache-Touched.
//
// A life has at most 64 bytes, and no time of more than 73 years. If a member cannot read the life
// in a PUT, Gocache-Ttl counts. If it cannot read the life in a reply, the reply counts as
// not-cached. A loaded value that comes without a life gets no stale-if-error, because its origin
// may have forbidden that. A copy on lease does not know its stale times, so it is sent without
// any.
//
// A stale value is sent with "Gocache-Ttl: stale", or in frames as the operation SET_STALE. A
// member whose group is full replies not-cached, unless its last load has failed or it has the key.
// After that reply, the value is not sent again.
package wire
