// Package lru is a concurrent in-process cache of byte slices, with a memory limit, per-entry TTLs
// and scan-resistant eviction. It is the local store of a p2pcache member, and can be used on its
// own.
//
// The API of this package may change in any release.
//
// Create a [Cache] with [New], and use [Cache.Set], [Cache.Get] and [Cache.Remove]:
//
//	cache, err := lru.New(lru.Config{MaxBytes: 64 << 20})
//	…
//	cache.Set("Tom", lru.Entry{Value: []byte("630"), TTL: time.Minute})
//	e, ok := cache.Get("Tom")
//
// Reads are lock-free and zero-copy, so the returned value is shared and must not be modified.
// Entries are packed into large pointer-free chunks, so millions of them add little work for the
// garbage collector.
//
// # Memory limit
//
// [Config.MaxBytes], the budget, covers keys, values and the cache's own overhead. [Cache.Resize]
// changes it at run time, and [Cache.Reserve] charges memory outside the cache to it.
//
// # Eviction
//
// Despite the package's name, eviction is not plain LRU. The cache simulates several policies on a
// sample of the keys, and uses the one with the best recent hit ratio: S3-FIFO, two approximations
// of LRU, and a frequency-based policy for loops that are larger than the cache. There is nothing
// to tune.
//
// [Cache.SetProtected] delays the eviction of an entry, and [Cache.LimitReplicas] selects entries
// to evict first.
//
// # Owned entries and hot copies
//
// For use in a distributed cache, each entry has a [Kind]. [Owned] entries, the default, are those
// that this process is responsible for. [Hot] entries, or hot copies, form a near cache of entries
// that other members own. They are limited to [Config.HotShare] of the budget, or with
// [Config.HotFillsFree] may also use whatever the owned entries leave free. [Cache.WantsCopy] is
// their admission policy. [Cache.LetCopiesCompete] lets frequently read copies displace owned
// entries. The package itself knows nothing about members.
package lru

// Implementation notes
//
// An entry is stored as a record. Records are appended to logs, which consist of chunks. A written
// record is never overwritten, so [Cache.Get] returns a slice of the chunk without copying. Once
// the cache has dropped a chunk, the garbage collector frees it when the last reader releases its
// slice. Chunks contain no pointers, so the garbage collector has a few thousand objects to scan
// for a cache of millions of entries.
//
// The index holds one word for each record: where it lies, and how often it was used recently, up
// to three times. Get reads the index without a lock, and writes to it only to count a use.
// Read is faster than Get, because Get copies the Entry right after its fields were written, and
// the CPU must finish those writes first.
//
// A large cache is split into shards by the hashes of keys, and a shard is changed under its mutex.
// All shards share one budget. Their logs of the same kind form one queue, and eviction begins with
// the oldest chunk of all shards. The cache copies the records of that chunk that are worth keeping
// to a newer chunk, and then drops it. A chunk with many dead records is compacted earlier.
//
// What is evicted
//
// A new entry joins a small queue. When it reaches the end of that queue, it moves to the main
// queue or is evicted. An evicted entry leaves a ghost, which is a few bits of its hash. The
// eviction policy decides which entries move, and how large the small queue is. No policy is the
// best for every load. So the cache runs each policy in a miniature simulation, which has no values
// and sees only a sample of the keys. The cache uses the policy that had the most hits recently:
//
//   - S3-FIFO (Yang et al., SOSP 2023), with frequencies. An entry moves to the main queue if it
//     was used twice in the small queue, or if it comes back while its ghost is young. For an entry
//     that was used three times in all, one use in the small queue or a ghost of any age is enough.
//   - A small queue with 30 % of all entries, and a main queue in which an entry stays for one more
//     round however often it was used. This is nearly LRU, for loads whose popular keys change.
//   - The same with a small queue of 90 %, for loads whose popular keys suddenly stop being
//     popular.
//   - By frequency. An entry moves to the main queue only in place of an entry that was used less
//     often. In a loop that is longer than the cache, this keeps a part of the loop, and the other
//     policies have no hits at all.
//
// An entry at the end of the main queue stays for one more round for each recent use, or for one
// round in all, depending on the policy. Hot copies have a queue of their own that works like the
// main queue.
//
// The simulations see misses too. So the cache also changes its policy if the keys that it lacks
// are never stored again.
//
// An entry of [Cache.SetProtected] first waits in another queue, which no policy evicts from. It
// joins the small queue when a third of the budget was stored after it. Unprotected entries count
// with a third of their size for that.
//
// After [Cache.LimitReplicas], replicas have a queue of their own that works like the main queue.
// It is evicted first as long as it has more than its share.
//
// Which copies are kept
//
// A lost copy costs a request to the owner, and a lost owned entry costs a load. So with
// [Config.HotFillsFree], a full cache evicts copies before any owned entry, until they are within
// their share. Among copies, those that were not used in the last round go first. Popular
// copies are the exception: popular.go and cost.go have their rules.
//
// A copy that is never read is wasted work for its owner, too. [Cache.WantsCopy] tells the user
// which copies to ask for. While there is room, it wants all. A full cache remembers about as many
// missed keys as it holds copies, and wants a key that is missed again before it is forgotten. So
// how often a key must be read depends on the memory and on the other keys, and not on a rate.
