// Package memo caches the results of functions in a cluster, and never serves one that was computed
// from invalidated data.
//
// Values are shared. A node decodes a value once, and gives the same one to all its callers. They
// must not change it, nor anything that it points to.
//
// # Invalidation
//
// A value carries tags, and is served only while all of them are unchanged. Its key is one of its
// tags, and so is its cache. [Config.Tags] and [Depend] add others. If its Load gets other values
// with the context that it was given, the value takes over their tags. So a page that was made of a
// list of rows depends on each of these rows, and nobody lists that by hand.
//
// After [Cache.Remove], [Cache.Purge] or [Tags.Remove] has returned nil, no Get on any member
// returns a value that was computed from what was removed. So commit the change first, and then
// invalidate. Inside a transaction, bypass the cache: see [Tags.SetBypass]. The exceptions are
// those of [node.Group.Remove], such as partitions: see docs/trust.md.
//
// # What it costs
//
// An invalidation is one write for each tag. A value that depended on it is loaded once, when it is
// next asked for. A hit decodes and allocates nothing, and its time does not depend on the number
// of tags. After a write of any tag, the next hit of a value spends about a nanosecond on each of
// its own. Both hold while this node has room for the tags, and may keep copies of them.
//
// A few values cannot be replaced at their owner: stale ones, and those whose owner takes no
// writes, or disagrees with the caller about a tag. The caller's node then loads the value for
// itself, and keeps it for up to 5 s. If the owner's values have another type, it keeps it for up
// to a minute. So Load may run a few more times during a fault, on a static list, or during a
// deploy. If the tags of a value do not fit, each Get that is not concurrent with another one loads
// it again. [node.GroupStats.Misses] has the cause of each miss.
//
// # Expiry
//
// A value expires after the cache's TTL or that of [SetTTL], and no later than those that it was
// made of. After that, its own StaleFor and StaleIfError count. Parts that a load has got in the
// last third of their TTL are reloaded together, so a list is loaded a few times per TTL. A value
// with a stale part is cached for up to a second. A key that a Load did not find is a dependency
// like any other.
//
// If a nested Get has failed, and the Load returns a value all the same, that is not cached. An
// error has no tags, so a Get may share that of a load from before an invalidation. If an outcome
// depends on the data, such as that a user is banned, make it a value.
//
// # Invalidation from outside the cluster
//
// "p2pcache rm" and [node.Client.Remove] take these keys in the group [TagsGroup]:
//
//	key names@17                    Cache.Remove
//	key days@2026-05-01T00:00:00Z   the same, for a key with MarshalText; a time is in UTC
//	key lists@?Category=tea&Page=2  the same, for a struct
//	cache names                     Cache.Purge
//	tag category/tea                Tags.Remove
//
// These texts must be exact, and do not have the cache's Version. A struct has its fields that are
// not zero, as [net/url.Values.Encode] writes them. The group of the cache itself takes the text
// after the "@", and also other spellings of it, such as a UUID in upper case.
//
// # How it works
//
// Each tag is a key of the group memo-tags, whose value is a random stamp. To remove a tag is to
// remove that key. Its owner stores a new stamp at once, or the next Get loads one. So a removal,
// an eviction and a crash all look alike, and an old stamp never returns.
//
// A load reads the stamps of its tags before it reads any data, and stores them with the value. The
// first Get on a node compares them with the present stamps, and begins to watch these. Later Gets
// only ask the watch. A Get that finds a value outdated has the owner load a newer one, which all
// callers share. A Get may always return the result of a load that began after it. So it ends even
// if its tags change all the time.
//
// # Files
//
//	memo.go          Cache
//	get.go           the path of a Get
//	bypass.go        a Get that skips the cache
//	renew.go         how a value is checked, and replaced if it is outdated or of another type
//	stats.go         how a Get is counted
//	load.go          how a value is loaded
//	dependencies.go  how a load collects its tags
//	life.go          when a value expires
//	codec.go         how a value is encoded, checked and decoded
//	entry.go         a value with its stamps, as the group holds it and as a node keeps it
//	decoded.go       the decoded values of a node
//	key.go           keys as text
//	tags.go          Tags, which has a stamp for each tag
//	require.go       deadlines for the values that have a tag
//	sweep.go         how unused tags are dropped
package memo
