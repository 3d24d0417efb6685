// Package wire has the messages of the protocol, and writes and reads them as bytes: requests and
// replies, the frames of a session, and the paths and header fields of plain HTTP.
//
// docs/protocol.md has the header fields of clients. This comment has those of members. The comment
// of package transport explains versions, orders and loans, and that of package auth the fields of
// signatures.
//
// # Fields of all requests
//
//   - "Gocache-Hop: 1" says that the sender is a member. The receiver answers from its store or by
//     a load, and never forwards the request.
//   - Gocache-Member names the member that the request is for, escaped as in a path. Other members
//     reply with a 401.
//   - Gocache-Process is the number that this run of the member has in gossip. Other runs reply
//     with a 401.
//   - Gocache-Timeout is in milliseconds, rounded up, and at most an hour. A PUT, an update, and a
//     DELETE in a group without an origin are still answered only when they have ended.
//
// # Fields of writes
//
//   - Gocache-Version is the write's version.
//   - Gocache-Sent is the version again in a write of one key, and absent if an entry is handed
//     over. In a removal of many keys, it is the id of the hold that ends.
//
// A PUT can also have these:
//   - Gocache-Flags has the flags of the value, unless they are 0.
//   - Gocache-Touched says how far the version is above the value's cas number, if it is.
//   - "Cache-Control: only-if-cached" tells the receiver to keep the value only if it holds the key
//     by its own ring. Otherwise it forgets the key.
//   - "Cache-Control: gocache-life=HEX" is the life of a value that expires. It replaces
//     Gocache-Ttl and the flags.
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
//     towards SoftTimeout. The field is not signed, and older members ignore it.
//   - "Cache-Control: gocache-hint=N" is advice from 1 to 255 for the loader. It is the field hint
//     in frames. Older members ignore it.
//
// With only-if-cached, these fields ask for something else:
//   - "Cache-Control: gocache-stale" in a GET asks for the value with its life, also if its TTL is
//     over.
//   - Gocache-Version in a GET asks for a 200 without a body if the receiver has any value of the
//     key, even an expired one. Older members reply as without the field.
//   - "Gocache-Version: 18446744073709551615" in a POST asks only which keys the receiver can
//     serve. Each item of the reply is empty or not-cached. Older members refuse this with a 400,
//     and are then asked for an empty part of each key.
//
// # Fields of replies
//
//   - Gocache-Version is the version of the value or the write. If a write is superseded, it is
//     above all known versions.
//   - Gocache-Touched is as in a request.
//   - Gocache-Life answers gocache-stale. It is the life of a value that expires, in hex, and
//     replaces Gocache-Ttl and the flags.
//   - Gocache-Qps says how often members ask for the key, per second. In a cluster that broadcasts
//     its writes, the asker keeps a copy for a moment if this is 10 or more.
//   - Gocache-Loan says that the value is lent. It is twice the epoch, plus 1 if the reply renews
//     the lease.
//   - Gocache-Waited says for how many microseconds after the request's arrival the answer was
//     current. With not-cached, it is the age of the member's view.
//   - Gocache-Causes says which of a program's own errors the origin has failed with, at most 8.
//     Each is the low 32 bits of the XXH64 of the error's text, as 8 hexadecimal digits.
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
// Values below 32 KiB are sent whole, and older members send all values whole. If an owner ignores
// the request for a part, the group fetches whole values for a minute.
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
// not-cached. A copy on lease does not know its stale times, so it is sent without any.
//
// A stale value is sent with "Gocache-Ttl: stale", or in frames as the operation SET_STALE. Older
// members refuse both as bad-request. A member whose group is full replies not-cached, unless its
// last load has failed or it has the key. After either reply, the value is not sent again.
package wire
