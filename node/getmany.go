package node

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/p2pcache/p2pcache/node/internal/keystate"
	"github.com/p2pcache/p2pcache/node/internal/message"
	"github.com/p2pcache/p2pcache/node/internal/meter"
	"github.com/p2pcache/p2pcache/node/internal/peers"
	"github.com/p2pcache/p2pcache/node/internal/task"
	"github.com/p2pcache/p2pcache/node/internal/visibility"
	"github.com/p2pcache/p2pcache/transport"
)

// GetMany reads a batch of keys, with few requests to each owner. It returns the values that were
// found, and the joined errors of the keys that failed. Each of those errors has a method Key()
// string. A key that is not found is omitted from the map, and is not an error. For ctx and the
// possible errors, see [Group.Get].
//
// GetMany starts no more concurrent loads than each owner allows. Each load has its own
// LoadTimeout, so only ctx limits the total time. SoftTimeout applies once to the whole call.
func (g *Group) GetMany(ctx context.Context, keys []string) (map[string]Value, error) {
	found := collector[Value]{keys: &g.keys, values: make(map[string]Value, len(keys))}
	copier := batchCopier{group: g}
	g.getMany(cmp.Or(ctx, context.Background()), &manyCall{}, keys, func(i int, r *keystate.Outcome) {
		v := valueOf(&r.Answer)
		v.Data = copier.forCaller(v.Data, len(keys)-i)
		found.add(keys[i], v, r.Err)
	})
	return found.values, errors.Join(found.errs...)
}

// GetItems is like [Group.GetMany], but also returns each value's flags and CAS number.
func (g *Group) GetItems(ctx context.Context, keys []string) (map[string]Item, error) {
	found := collector[Item]{keys: &g.keys, values: make(map[string]Item, len(keys))}
	copier := batchCopier{group: g}
	g.getMany(cmp.Or(ctx, context.Background()), &manyCall{}, keys, func(i int, r *keystate.Outcome) {
		item := itemOf(r.Answer)
		item.Data = copier.forCaller(item.Data, len(keys)-i)
		found.add(keys[i], item, r.Err)
	})
	return found.values, errors.Join(found.errs...)
}

// getMany is get for many keys. It calls each with the result for each key, in order. The result is
// valid until each returns.
func (g *Group) getMany(ctx context.Context, call *manyCall, keys []string, each func(i int, r *keystate.Outcome)) {
	if !g.options.Local {
		g.getChunks(ctx, call, keys, each)
		return
	}
	for i, key := range keys {
		if !call.uncounted {
			g.countFailure(key, errLocal)
		}
		each(i, &keystate.Outcome{Err: errLocal})
	}
}

// manyCall is what the chunks of one GetMany share.
type manyCall struct {
	since time.Time   // when it began: SoftTimeout counts from then; zero before the first chunk
	room  *meter.Room // in the reply to a client; if nil, there is room for all values

	uncounted bool // the caller counts the Gets itself
}

func (g *Group) getChunks(ctx context.Context, call *manyCall, keys []string, each func(i int, r *keystate.Outcome)) {
	for at := 0; at < len(keys); at += maxFlights {
		g.getChunk(ctx, call, keys[at:min(at+maxFlights, len(keys))], func(i int, r *keystate.Outcome) { each(at+i, r) })
	}
}

// maxFlights bounds the keys that one GetMany gets at a time.
const maxFlights = 4 * transport.MaxKeys

// prefetchKeys is how many keys have their memory prefetched together.
const prefetchKeys = 32

// getChunk gets up to maxFlights keys, as far as the reply has room for their values.
func (g *Group) getChunk(ctx context.Context, call *manyCall, keys []string, each func(i int, r *keystate.Outcome)) {
	l := g.newMultiGet(keys)
	defer l.release()
	call.since = cmp.Or(call.since, l.now)
	l.manyCall = *call
	if g.snapshot.IsAwaited() {
		l.runDuringRestore(ctx)
	} else {
		l.run(ctx)
	}
	for _, i := range l.missing {
		r := &l.results[i]
		r.Err = g.checkMiss(ctx, &r.Answer, r.Err)
	}
	l.countMisses()
	for i := range l.results {
		r := &l.results[i]
		if r.Err == nil && r.Absent {
			r.Err = ErrNotFound
		}
		each(i, r)
	}
}

// multiGet gets the keys of a GetMany, or some of them. It reuses the memory of earlier ones, that
// of its flights included, so that a key costs no allocation.
type multiGet struct {
	manyCall
	group   *Group
	view    *peers.View
	now     time.Time
	keys    []string
	results []keystate.Outcome // one for each key
	missing []int              // indices of the keys that the store does not answer
	local   []int              // those of them that this node owns
	remote  []remoteKey        // the others
	flights []keystate.Flight  // one for each remote key, unused if it joins; they never move
	joined  []*keystate.Flight // for each remote key, the flight of another caller, or nil
	batches []batch            // requests to the owners of the flights' keys
	running *sync.WaitGroup    // the batches that have a goroutine
	mode    keystate.Mode      // of its flights
}

// remoteKey is a key that a peer owns.
type remoteKey struct {
	owner  *peers.Peer
	result int             // index of the key
	wants  message.KeyBits // asks for a copy of the key, or is 0
}

// newMultiGet returns a multiGet for keys. Call release when it is no longer needed.
func (g *Group) newMultiGet(keys []string) *multiGet {
	l, ok := g.multiGets.Get().(*multiGet)
	if !ok {
		l = &multiGet{group: g, running: new(sync.WaitGroup)}
	}
	l.keys = keys
	l.now = time.Now()
	l.results = slices.Grow(l.results, len(keys))[:len(keys)]
	return l
}

// run gets the keys. It answers from the store if it can. Each peer that owns some of the other
// keys gets one request for them. Meanwhile, the keys that this node owns are loaded.
//
// Flights of other callers are waited for last. Those callers may themselves wait for a flight of
// this multiGet, so otherwise both could wait for each other.
func (l *multiGet) run(ctx context.Context) {
	g := l.group
	l.answerHits(ctx)
	if len(l.missing) == 0 || l.isOver(ctx) || l.isFull() {
		return
	}
	defer g.suspendLoader(ctx).Resume(ctx)
	if !g.awaitCluster(ctx, l.since) && g.cfg.Load == nil {
		l.failMissing(g.writeError(message.NoQuorum(g.node.authority.Err())))
		return
	}
	again := !g.node.authority.Serves()
	l.view = g.viewForReads(ctx, l.since)
	l.mode |= keystate.InBatch | keystate.ModeOf(ctx)
	l.begin(ctx)
	if l.splitBatches() {
		defer g.splitting.Store(false)
	}
	l.fetchAndLoad(ctx)
	l.awaitOthers(ctx, again)
}

// viewForReads returns the view by which a call, which began at the time since, divides many keys.
// It waits while that is about to be cleared. If this node is in no cluster, the view gives it all
// keys.
func (g *Group) viewForReads(ctx context.Context, since time.Time) *peers.View {
	v := g.members.View()
	if v.IsMember && (!v.IsListed() || v.HasUnclearedPlacements()) {
		ctx, cancel := g.loads.Patience(ctx, since)
		defer cancel()
		g.node.authority.AwaitView(ctx, func(*peers.View) bool {
			v = g.members.View()
			return !v.IsMember || (v.IsListed() && !v.HasUnclearedPlacements())
		})
	}
	if !g.node.authority.IsInCluster() {
		return v.WithoutOwners()
	}
	return v
}

// awaitOthers waits for the flights of other callers. If one of them may have missed a write, or is
// delayed by other keys, awaitOthers gets that key again: see keystate.Fetches.Do. again says that
// all of them may have missed a write.
func (l *multiGet) awaitOthers(ctx context.Context, again bool) {
	var outdated, private []int
	for n, other := range l.joined {
		if other == nil {
			continue
		}
		i := l.remote[n].result
		r := &l.results[i]
		r.Answer, r.Err = l.group.keyState.Fetches.Wait(ctx, other, l.now, l.mode)
		if r.Private {
			private = append(private, i)
			continue
		}
		if r.Err == nil && l.mode&keystate.Again == 0 && (again || !r.Covers(l.now)) {
			outdated = append(outdated, i)
			continue
		}
		l.room.Add(len(r.Data))
	}
	if len(outdated) > 0 {
		l.getAgain(ctx, outdated)
	}
	if len(private) > 0 {
		l.fetchUnshared(ctx, private)
	}
}

// fetchUnshared replaces some results, which are private to the callers that began their flights.
func (l *multiGet) fetchUnshared(ctx context.Context, results []int) {
	g := l.group
	task.EachUpTo(g.loadsAtOnce(), len(results), func(n int) {
		r, key := &l.results[results[n]], l.keys[results[n]]
		if !l.room.Enter() {
			*r = keystate.Outcome{Err: errOmitted}
			return
		}
		defer func() { l.room.Leave(len(r.Data)) }()
		r.Answer, r.Err = g.keyState.Fetches.DoUnshared(ctx, l.since, g.space.Hash(key), key)
	})
}

// getAgain gets the keys of some results once more, all together: one by one, they could take
// longer than the caller waits.
func (l *multiGet) getAgain(ctx context.Context, results []int) {
	second := l.group.newMultiGet(pick(l.keys, results))
	defer second.release()
	second.mode = keystate.AgainAfter(second.now.Sub(l.now))
	second.manyCall = l.manyCall
	second.uncounted = true // l counts these keys
	second.run(ctx)
	for n, i := range results {
		l.results[i] = second.results[n]
	}
}

// load gets the keys that this node owns. If the group has no LoadMany, it loads them one by one,
// not too many at a time.
func (l *multiGet) load(ctx context.Context) {
	g := l.group
	if len(l.local) == 0 {
		return
	}
	if g.cfg.LoadMany != nil {
		l.loadTogether(ctx)
		return
	}
	g.loads.Each(ctx, l.keys, l.local, func(i int) {
		r, key := &l.results[i], l.keys[i]
		if !l.room.Enter() {
			r.Err = errOmitted
			return
		}
		defer func() { l.room.Leave(len(r.Data)) }()
		hash, ok := g.space.Hash(key), false
		if ctx.Err() != nil { // other keys have taken all the time
			r.Answer, ok = g.loads.WithoutLoad(ctx, l.since, hash, key)
		}
		if !ok {
			r.Err = g.miss(ctx, l.since, time.Now(), hash, key, &r.Answer)
		}
	})
}

func (l *multiGet) loadTogether(ctx context.Context) {
	g := l.group
	keys := pick(l.keys, l.local) // the load may outlast the release of l
	for n, r := range g.loads.LoadKeys(ctx, l.since, keys) {
		out := &l.results[l.local[n]]
		out.Answer, out.Err = r.Answer, r.Err
		l.takeRoom(out)
	}
}

// takeRoom takes the room for a result in the reply, or omits the result if there is none.
func (l *multiGet) takeRoom(r *keystate.Outcome) {
	if !l.room.Take(len(r.Data)) {
		*r = keystate.Outcome{Err: errOmitted}
	}
}

// answerHits answers for the keys that the store has, and for those that are too long. It starts
// one refresh for all that need it.
func (l *multiGet) answerHits(ctx context.Context) {
	g := l.group
	var v visibility.Verdict
	var due []string
	g.store.ReadManyChecked(l.keys, &v, func(i int, hit bool) {
		r, key, refresh := &l.results[i], l.keys[i], false
		if len(key) > g.cfg.MaxKeyBytes {
			r.Err = g.checkKey(key)
			if !l.uncounted {
				g.countFailure(key, r.Err)
			}
			return
		}
		if hit {
			hit, refresh = g.takeHit(key, &v, &r.Answer)
		}
		if !hit {
			l.missing = append(l.missing, i)
			return
		}
		if !l.uncounted {
			g.meter.CountHit(r.From, key)
		}
		l.room.Add(len(r.Data))
		if refresh {
			due = append(due, key)
		}
	})
	if len(due) > 0 {
		g.loads.Refresh(ctx, due...)
	}
}

// isOver reports whether ctx has ended, or the group is closed. Then the missing keys fail.
func (l *multiGet) isOver(ctx context.Context) bool {
	err := cmp.Or(ctx.Err(), l.group.closed())
	if err != nil {
		l.failMissing(err)
	}
	return err != nil
}

func (l *multiGet) failMissing(err error) {
	for _, i := range l.missing {
		l.results[i] = keystate.Outcome{Answer: keystate.Answer{From: keystate.FromLocal}, Err: err}
	}
}

// isFull reports whether the reply is full. Then the missing keys are omitted.
func (l *multiGet) isFull() bool {
	if l.room == nil || l.room.Fit() > 0 {
		return false
	}
	for _, i := range l.missing {
		l.results[i].Err = errOmitted
	}
	return true
}

// begin begins or joins a flight for each missing key that a peer owns, and adds the flights that
// it has begun to the batches.
func (l *multiGet) begin(ctx context.Context) {
	l.findOwners(ctx)
	l.joined = slices.Grow(l.joined, len(l.flights))[:len(l.flights)]
	l.group.keyState.Fetches.BeginAll(l.flights, l.group.keyState.StampAt(l.now), l.joined)
	for n, key := range l.remote {
		if l.joined[n] == nil {
			batchTo(&l.batches, key.owner).add(batchItem{&l.flights[n], key.result, key.wants})
		}
	}
}

// findOwners divides the missing keys into local and remote ones. It hashes several keys before it
// finds their owners. That lets the CPU overlap the cache misses of their ring lookups.
func (l *multiGet) findOwners(ctx context.Context) {
	g, withoutCopy := l.group, l.modeWithoutCopy()
	var hashes [prefetchKeys]uint64
	var owners [prefetchKeys]*peers.Peer
	l.flights = slices.Grow(l.flights, len(l.missing))
	for some := range slices.Chunk(l.missing, prefetchKeys) {
		for n, i := range some {
			hashes[n] = g.space.Hash(l.keys[i])
		}
		for n := range some {
			owners[n] = l.view.Owner(hashes[n])
		}
		for n, i := range some {
			if owners[n].IsSelf() {
				l.local = append(l.local, i)
				continue
			}
			mode, wants := l.mode, g.wantsCopy(ctx, l.view, hashes[n], l.keys[i])
			if wants == 0 {
				mode = withoutCopy
			}
			l.remote = append(l.remote, remoteKey{owners[n], i, wants})
			l.flights = l.flights[:len(l.remote)] // release has cleared it
			l.flights[len(l.flights)-1].SetKey(hashes[n], l.keys[i], mode)
		}
	}
}

// maxUnsharedBytes is the length up to which sharing a fetch costs more than it saves.
const maxUnsharedBytes = 4 << 10

// modeWithoutCopy returns the Mode of the flights for which no copy is wanted.
func (l *multiGet) modeWithoutCopy() keystate.Mode {
	g := l.group
	bytes, known := g.sizes.Bytes()
	switch {
	case !known || bytes > maxUnsharedBytes:
	case g.cfg.OriginLag > 0: // the flight limits the TTL
	case g.options.SelfValidating: // an invalidation makes all callers miss at once
	default:
		return l.mode | keystate.Unshared
	}
	return l.mode
}

// countMisses counts the keys that the store has not answered. It leaves out those that were
// omitted, because the client asks for them again.
func (l *multiGet) countMisses() {
	if l.uncounted || len(l.missing) == 0 {
		return
	}
	if l.room != nil {
		l.missing = slices.DeleteFunc(l.missing, func(i int) bool { return errors.Is(l.results[i].Err, errOmitted) })
	}
	answered := l.missing[:0]
	for _, i := range l.missing {
		if err := l.results[i].Err; isFailure(err) {
			l.group.countFailure(l.keys[i], err)
		} else {
			answered = append(answered, i)
		}
	}
	l.group.meter.CountMisses(l.keys, l.results, answered, time.Since(l.now))
}

// pick returns the keys that have some indices.
func pick(keys []string, indices []int) []string {
	picked := make([]string, len(indices))
	for n, i := range indices {
		picked[n] = keys[i]
	}
	return picked
}

// release keeps the memory for another multiGet. If other callers have joined flights, it leaves
// the flights to them, because they may still read them.
func (l *multiGet) release() {
	g := l.group
	for i := range l.flights {
		if l.flights[i].IsShared() {
			l.flights = nil
			break
		}
	}
	clear(l.results)
	clear(l.flights)
	clear(l.remote)
	clear(l.joined)
	for i := range l.batches {
		l.batches[i].reset()
	}
	*l = multiGet{
		group: g, results: l.results[:0], missing: l.missing[:0], local: l.local[:0], remote: l.remote[:0],
		flights: l.flights[:0], joined: l.joined[:0], batches: l.batches[:0], running: l.running,
	}
	g.multiGets.Put(l)
}

// runDuringRestore is run while a snapshot is awaited.
func (l *multiGet) runDuringRestore(ctx context.Context) {
	var failed []int
	again := l.group.snapshot.TryEarly(ctx, func(ctx context.Context) bool {
		l.run(ctx)
		for i := range l.results {
			if restoreMayHelp(l.results[i].Err) {
				failed = append(failed, i)
			}
		}
		return len(failed) == 0
	})
	if again {
		l.getAgain(ctx, failed)
	}
}
