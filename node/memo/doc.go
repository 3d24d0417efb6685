// Package memo is a typed, distributed read-through cache for the results of Go functions, with
// tag-based invalidation and automatic dependency tracking.
//
// A [Cache] holds the results of a function, such as a SQL query. The function runs once in the
// cluster, however many callers ask (singleflight, or cache stampede protection). Each key has one
// owner, and other members keep its value in a near cache, so most Gets never leave the process.
//
// Start a member, and create one Cache for each function. Do the same in every process:
//
//	tags, err := memo.Start(ctx)
//	…
//	defer tags.Leave()
//	names, err := memo.New(tags, "names", memo.Config[int, string]{
//		GroupConfig: node.GroupConfig{TTL: time.Hour},
//		NotFound:    sql.ErrNoRows,
//	})
//	…
//	name, err := names.GetOrLoad(ctx, id, func(ctx context.Context) (name string, err error) {
//		err = db.QueryRowContext(ctx, "SELECT name FROM users WHERE id = ?", id).Scan(&name)
//		return name, err
//	})
//
// After you commit a change to the database, invalidate the key with [Cache.Remove]. With
// PostgreSQL, package [github.com/p2pcache/p2pcache/node/pgmemo] does that for you.
//
// A cache can instead have one function for all keys, [Config.Load], which any member can run in
// the background. Then read with [Cache.Get] or [Cache.GetMany]. Below, a loader is either kind of
// function, and a Get is any of these calls.
//
// With [Config.Local], each member instead loads and keeps its own values, with the same
// invalidation. That suits values that cannot be encoded, or are cheaper to compute than to fetch.
//
// Values are shared: a member keeps them decoded, and returns the same one to all its callers.
// Never modify a value, or anything that it points to. A test with
// [github.com/p2pcache/p2pcache/node/nodetest] fails if it does.
//
// # Invalidation
//
// Every cached value has tags, and is served only until one of them is invalidated. It has a tag
// for:
//
//   - its key, which [Cache.Remove] invalidates;
//   - its cache, which [Cache.Purge] invalidates;
//   - each string that [Config.Tags] returns or that its loader passes to [Depend], which
//     [Tags.Remove] invalidates.
//
// A loader can read other caches. If it passes its context to those Gets, its value inherits the
// tags of their results, even of keys that were not found. Invalidating a row therefore invalidates
// every list that contains the row, and every page built from such a list.
//
// Once an invalidation has returned nil, no Get on any member returns a value that was computed
// from the invalidated data. That also holds in crashes and network partitions: see the
// [consistency guarantees].
//
// # Transactions
//
// Commit first, and then invalidate. Inside a transaction, bypass the cache with [Tags.SetBypass],
// so that the transaction sees its own writes.
//
// # Expiry
//
// A value expires after its cache's TTL, or the TTL that its loader passes to [SetTTL], and no
// later than any value that it was built from. After that, the StaleFor (stale-while-revalidate)
// and StaleIfError (stale-if-error) of its own cache apply. A value that was built from a stale
// value is cached for up to a second, and its stale times count from that value's expiry.
//
// If a loader reads several values of a [Config.Load] that are in the last third of their TTL, they
// are refreshed together in the background. A list is thus reloaded a few times per TTL, instead of
// once for each row that expires.
//
// # Errors
//
// A loader returns [node.ErrNotFound] or [Config.NotFound] for a missing key. Set NegativeTTL to
// cache that result (negative caching). Other errors are not cached. If a nested Get fails and the
// loader returns a value anyway, that value is not cached either.
//
// A value that cannot be cached is no error, unless [Config.Strict] is set. [errors.Is] matches a
// loader's errors on every member: see [node.OriginError].
//
// Errors have no tags, so a Get may receive the error of a load that began before an invalidation.
// Return an outcome that depends on the data, such as "this user is banned", as a value.
//
// # Performance
//
// An invalidation costs one write per tag. Each affected value is reloaded once, when it is next
// requested. A Get accepts the result of any load that began after it, so it waits for at most two
// loads even if its tags change all the time. Allow for both in the LoadTimeout of a cache whose
// loader makes that Get. At most two loads of a key run at a time.
//
// A value that only one member's loaders need is loaded on that member, under a load lease from its
// owner. So the reload of a page, its list and its row needs no request between members. The owner
// gets such a value after about two seconds, or at once if anyone else asks for it. A crash of the
// loading member before then loses it. Caches with more than one replica take no leases.
//
// A cache hit does no decoding or allocation, and its latency does not depend on the number of
// tags. After any tag is invalidated, the next hit of each value spends about a nanosecond per tag
// of that value. Both hold as long as the member has enough memory for the tags, and their near
// cache is enabled. If a value's tags do not fit, every Get reloads it, although concurrent Gets
// still share one load. [node.GroupStats.Misses] counts the misses by cause.
//
// Many keys are read only once, so the first hit after a cold load is slower than later ones. It
// may have to fetch the value's tags, and to decode a small value again.
//
// Sometimes the owner cannot give a value that the caller may use: it has another Go type, or the
// two disagree about a tag. The caller's member then loads the value itself. Members of one type
// share such values. Expect a few extra loads during failures and deploys.
//
// # Invalidating from outside the cluster
//
// Scripts and jobs invalidate with "p2pcache rm" or [node.Client.Remove], using these keys in the
// group [TagsGroup]:
//
//	key names@17                    like Cache.Remove of the key 17 in the cache "names"
//	key days@2026-05-01T00:00:00Z   the same for a key with MarshalText; times are in UTC
//	key lists@?Category=tea&Page=2  the same for a struct key
//	cache names                     like Cache.Purge
//	tag category/tea                like Tags.Remove
//
// These keys must match exactly, and do not include [Config.Version]. A struct is written as its
// non-zero fields, in the format of [net/url.Values.Encode]. You can also remove the text after the
// "@" from the cache's own group, which accepts other spellings too, such as a UUID in upper case.
//
// [consistency guarantees]: https://github.com/p2pcache/p2pcache/blob/HEAD/docs/trust.md
package memo

// Implementation notes
//
// Each tag is a key of the group memo-tags, whose value is a random stamp. Invalidating a tag
// removes that key. Its owner stores a new stamp at once, or else for the next Get. So an
// invalidation, an eviction and a crash all look alike, and an old stamp never returns. A value has
// the same owner as the tag of its key, so a cold load reads that tag without a request. Many keys
// are read only once, so the tag gets its replicas and copies only when it is read again.
//
// A load reads the stamps of its tags before it reads any data, and stores them with the value. The
// first Get that finds it on a node compares them with the current stamps, and begins to watch
// these. Later Gets only ask the watch. A Get that finds a value outdated has the owner load a
// newer one, which all callers share. A Get may always return the result of a load that began after
// it, so it terminates even if its tags change all the time.
//
// After a row has changed, the reload of its page and its list must do this at the least:
//
//  1. The writer sends the invalidation to the tag's owner.
//  2. That sends the new stamp to its replica and its borrowers, all at once, and then replies.
//  3. The page's owner sees in its watch that the stamp differs. It runs the three loaders, which
//     hit the other rows, and encodes the page.
//  4. Each other reader asks that owner once, and decodes the page.
//
// A healthy cluster sends no other request, and does not encode the row or the list until they have
// lasted for two seconds. scripts/paths.sh lists the functions that such a reload executes.
//
// Files:
//
//	memo.go          Cache
//	start.go         a member in one call
//	get.go           the path of a Get
//	getorload.go     a Get whose caller has the function
//	calls.go         the waiting callers that have one
//	reentry.go       a function that asks for the key that it is loading
//	bypass.go        a Get that skips the cache
//	renew.go         which values a Get may return, and how it gets a newer one
//	own.go           values that a member loads for itself, as in a Local cache
//	lease.go         parts that a member loads in place of their owners
//	uncacheable.go   values that are returned, although they cannot be cached
//	inexact.go       values that the default codec would change
//	aside.go         the cache-aside store of package sqlcache
//	deploy.go        how members of different types share one group
//	stats.go         how a Get is counted
//	load.go          how a value is loaded
//	dependencies.go  how a load collects its tags
//	each.go          the tags of each key of a LoadMany
//	life.go          when a value expires
//	codec.go         how a value is encoded, checked and decoded
//	entry.go         a value with its stamps, as the group holds it and as a node keeps it
//	decoded.go       the decoded values of a node
//	evict.go         which of those stay
//	key.go           keys as text
//	uuid.go          why a UUID needs only one tag
//	tags.go          Tags, which has a stamp for each tag
//	require.go       deadlines for the values that have a tag
//	sweep.go         how unused tags are dropped
