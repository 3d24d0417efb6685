// Package memo caches the results of functions in a cluster, and never serves one that was computed
// from removed data.
//
// Values are shared. A node decodes a value once, and gives the same one to all its callers. They
// must not change it, nor anything that it points to.
//
// # The rule
//
// A value carries tags, and is served only while all of them are unchanged. Its key is one of its
// tags, and so is its cache. Config.Tags adds others. If its Load gets other values with the
// context that it was given, the value takes over their tags. So a page that was made of a list of
// rows depends on each of these rows, and nobody lists that by hand.
//
// After Cache.Remove, Cache.Purge or Tags.Remove has returned nil, no Get on any member returns a
// value that was computed from what was removed. So change the database first, and then remove.
// The exceptions are those of node.Group.Remove, such as partitions: see docs/trust.md.
//
// # What it costs
//
// A removal is one write for each tag. A value that depended on it is loaded once, when it is next
// asked for. A hit decodes and allocates nothing, and its time does not depend on the number of
// tags. After a write of any tag, the next hit of a value spends about a nanosecond on each of its
// own. Both hold while this node has room for the tags, and may keep copies of them.
//
// A few values cannot be replaced at their owner: stale ones, and those whose owner takes no
// writes, or disagrees with the caller about a tag. The caller's node then loads the value for
// itself, and keeps it for up to 5 s. So Load may run a few more times during a fault, on a static
// list, or during an upgrade. If the tags of a value do not fit, each Get that is not concurrent
// with another one loads it again. A value that depends on a stale one is not kept either, so each
// Get loads it again.
//
// # Lives
//
// A value expires no later than those that it was made of. After that, its own StaleFor and
// StaleIfError count. A key that a Load did not find is a dependency like any other. If a nested
// Get has failed, and the Load returns a value all the same, that is not served again. An error
// has no tags, so a Get may share that of a load from before a removal. If an outcome depends on
// the data, such as that a user is banned, make it a value.
//
// # Tags from a shell
//
// "p2pcache rm" in the group of a cache does not reach the values that were made of a key. Remove
// the key's tag from the group TagsGroup instead:
//
//	key names@17                    Cache.Remove
//	key lists@?Category=tea&Page=2  the same, for a struct
//	cache names                     Cache.Purge
//	tag category/tea                Tags.Remove
//
// From 128 bytes on, such a key ends in a hash, so only a program can remove it.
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
//	renew.go         how a value is checked, and replaced if it is outdated
//	load.go          how a value is loaded
//	dependencies.go  how a load collects the tags of its Gets
//	tags.go          Tags, which has a stamp for each tag
//	entry.go         a value with its stamps, as the group holds it and as a node keeps it
//	key.go           keys as text
package memo
