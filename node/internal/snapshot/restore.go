package snapshot

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"math"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/cespare/xxhash/v2"
	"google.golang.org/protobuf/proto"

	"github.com/p2pcache/p2pcache/lru"
	"github.com/p2pcache/p2pcache/node/internal/expiry"
	"github.com/p2pcache/p2pcache/node/internal/flight"
	"github.com/p2pcache/p2pcache/node/internal/handoff"
	"github.com/p2pcache/p2pcache/node/internal/hlc"
	"github.com/p2pcache/p2pcache/node/internal/peers"
	"github.com/p2pcache/p2pcache/node/internal/snapshot/internal/pb"
	"github.com/p2pcache/p2pcache/node/internal/store"
	"github.com/p2pcache/p2pcache/node/internal/task"
	"github.com/p2pcache/p2pcache/node/internal/tenure"
)

const (
	// patience is for how long after a group was made Gets wait for the other members to come back.
	// It is less than the default of LoadTimeout.
	patience = 8 * time.Second

	// meetWithin is how long a member waits to meet those that had left before it. It does not need
	// their logs, unless they are back already and have taken writes.
	meetWithin = time.Second

	// The pause before the members are asked again doubles from firstPause to longestPause.
	firstPause   = 10 * time.Millisecond
	longestPause = 500 * time.Millisecond

	// askWithin bounds the time for an answer, which may have a long log.
	askWithin = 10 * time.Second

	// relearnEvery is how often a member looks at its own log while it stores entries. It forgets
	// tombstones sooner than that log.
	relearnEvery = time.Second

	// checkBytes is after how many bytes of entries a member reads the clock again.
	checkBytes = 32 << 10

	// One part in spareShare of a group that has become smaller stays free, because the store takes
	// memory in steps.
	spareShare = 16
)

// Group is what snapshots need of a cache group. Set the exported fields before the first use.
type Group struct {
	Name    string
	Context context.Context // ends when the group is closed
	Store   *store.Store
	Tenure  *tenure.Group

	MaxKeyBytes, MaxValueBytes int // they may be lower than when the snapshot was saved

	restore atomic.Pointer[restore] // nil unless it is under way
}

// restore is the way of one group's entries from a file into the cluster.
type restore struct {
	node    *Node
	file    io.ReaderAt
	index   *pb.Index
	section *pb.Section
	keys    []byte // a bit for the hash of each key

	begun     atomic.Bool
	waitUntil atomic.Int64 // of Gets; 0 after the end
	allAreIn  atomic.Bool  // the members have their logs, so any key may be about to arrive
	inPlace   atomic.Bool  // this member's entries are where they belong, or dropped
	ended     chan struct{}
}

// newRestore reads a section, to check it and to note its keys.
func newRestore(n *Node, file io.ReaderAt, index *pb.Index, section *pb.Section) (*restore, error) {
	r := &restore{node: n, file: file, index: index, section: section, keys: make([]byte, section.Entries+1), ended: make(chan struct{})}
	err := readEntries(file, section, func(key []byte, _ *lru.Entry) bool {
		at, bit := r.bitOf(xxhash.Sum64(key))
		*at |= bit
		return true
	})
	r.waitUntil.Store(now() + int64(patience))
	return r, err
}

func (r *restore) bitOf(hash uint64) (at *byte, bit byte) {
	return &r.keys[hash>>3%uint64(len(r.keys))], 1 << (hash & 7)
}

// isUnderWay reports whether other members should wait for this one's entries. r may be nil.
func (r *restore) isUnderWay() bool {
	return r != nil && r.section.Entries > 0 && !r.inPlace.Load() && now() < r.waitUntil.Load()
}

func (r *restore) end() {
	r.waitUntil.Store(0)
	close(r.ended)
}

// Await waits while a key that the member lacks may be about to be restored, here or elsewhere.
// With an origin, it keeps half of the time of ctx for the load.
func (g *Group) Await(ctx context.Context, key string) {
	r := g.restore.Load()
	if r == nil {
		return
	}
	if at, bit := r.bitOf(xxhash.Sum64String(key)); g.Store.Handoff.HasOrigin {
		end, limited := ctx.Deadline()
		if *at&bit == 0 && !r.allAreIn.Load() || !limited {
			return
		}
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, time.Until(end)/2)
		defer cancel()
	}
	for ctx.Err() == nil && now() < r.waitUntil.Load() && !g.Store.Has(key) {
		select {
		case <-r.ended:
		case <-ctx.Done():
		case <-time.After(firstPause):
		}
	}
}

// Restore restores a group that is open, if the snapshot has it. If the member has been alone, that
// is done when Restore returns.
func (g *Group) Restore() {
	r := g.restore.Load()
	if r == nil {
		return
	}
	n := r.node
	run := func() {
		defer g.restore.Store(nil)
		defer r.end()
		defer g.spreadUnshared(r.index.Processes)
		r.run(g)
	}
	wasAlone := !slices.ContainsFunc(r.index.Processes[0].Met, func(m *pb.Member) bool { return since(m.Until) < n.cfg.MaxAge })
	if wasAlone && n.cfg.Peers.View().IsAlone() || !n.cfg.Go(run) {
		run()
	}
}

func (r *restore) run(g *Group) {
	n := r.node
	ctx, cancel := context.WithDeadline(g.Context, time.Unix(0, r.index.Saved).Add(n.cfg.MaxAge))
	defer cancel()
	err := r.restore(ctx, g)
	n.doneReading()
	if r.inPlace.Store(true); err != nil && r.section.Entries > 0 {
		n.cfg.Logger.Warn().Err(err).Str("group", g.Name).Int64("entries", r.section.Entries).Msg("the snapshot is not used: its values may be old")
	}
	for pause := firstPause; now() < r.waitUntil.Load() && ctx.Err() == nil; pause = r.pause(ctx, pause) {
		if answers, _ := r.askAll(ctx, false); !slices.ContainsFunc(answers, (*pb.Answer).GetRestoring) {
			return
		}
	}
}

func (r *restore) restore(ctx context.Context, g *Group) error {
	n, began := r.node, time.Now()
	if err := r.awaitMembers(ctx, g); err != nil || r.section.Entries == 0 {
		return err
	}
	// From here on, others tell this member of the writes of all keys, not only of those that it
	// holds.
	defer g.Store.Handoff.HoldStrays()()
	n.cfg.Tenure.HoldsSince(since(r.index.Stopped - n.slack()))
	written, err := r.collectWrites(ctx, g)
	if err != nil {
		return err
	}
	waited := time.Since(began)
	entries, err := r.store(g, written)
	if err != nil {
		return err
	}
	n.cfg.Logger.Info().Str("group", g.Name).Int64("entries", entries).Int64("dropped", r.section.Entries-entries).
		Dur("waited_ms", waited).Dur("took_ms", time.Since(began)-waited).Msg("restored the snapshot")
	if v := g.Store.Handoff.Members.View(); len(v.Others) > 0 {
		hasMoreReplicas := g.Store.Handoff.Replicas > int(r.section.Replicas)
		n.cfg.Handoff.Redistribute(g.Context, g.Store.Handoff, hasMoreReplicas || !r.hasSameMembers(v))
	}
	return nil
}

// hasSameMembers reports whether the members are those that have stopped together. Then each has
// saved the keys that it holds now.
func (r *restore) hasSameMembers(v *peers.View) bool {
	same := 0
	for _, m := range r.index.Processes[0].Met {
		if m.Until >= r.index.Stopped && v.Find(string(m.Name)) != nil {
			same++
		}
	}
	return same == len(v.Others) && string(r.index.Processes[0].Self.GetName()) == v.Me.Name
}

// pause waits for a time or a change of the cluster, and returns the next time.
func (r *restore) pause(ctx context.Context, d time.Duration) time.Duration {
	select {
	case <-r.node.cfg.Peers.Changes():
		return firstPause
	case <-time.After(d):
	case <-ctx.Done():
	}
	return min(2*d, longestPause)
}

// awaitMembers returns nil once a member answers for each process whose log is needed. From then
// on, Gets wait for as long as restoring may take.
func (r *restore) awaitMembers(ctx context.Context, g *Group) (err error) {
	n, began, told := r.node, time.Now(), false
	expects := slices.ContainsFunc(r.index.Processes[0].Met, func(m *pb.Member) bool {
		return m.Until < r.index.Stopped && since(m.Until) < n.cfg.MaxAge
	})
	for pause := firstPause; ; pause = r.pause(ctx, pause) {
		v := n.cfg.Peers.View()
		if expects && v.IsAlone() && time.Since(began) < meetWithin && ctx.Err() == nil {
			continue
		}
		var answers []*pb.Answer
		switch answers, err = r.askAll(ctx, false); {
		case r.section.Entries == 0 && (slices.ContainsFunc(answers, (*pb.Answer).GetWentOn) || time.Since(began) > patience):
			return nil
		case err == nil:
			r.allAreIn.Store(true)
			r.waitUntil.Store(now() + int64(patience+handoff.TimeFor(g.Store.MaxBytes())))
			return nil
		case errors.Is(err, errUnknown) || ctx.Err() != nil:
			return err
		case !told && time.Since(began) > patience:
			told = true
			n.cfg.Logger.Warn().Err(err).Str("group", g.Name).Msg("the snapshot waits for other members: serving without it until then")
		}
	}
}

// collectWrites returns the writes since the stop.
func (r *restore) collectWrites(ctx context.Context, g *Group) (*writes, error) {
	for pause := firstPause; ; pause = r.pause(ctx, pause) {
		answers, err := r.askAll(ctx, true)
		if err == nil {
			w := newWrites(r.section.Applied, g.Store.Handoff.Space.Hash)
			for _, a := range answers {
				w.add(a.Writes)
			}
			w.addLater(answers)
			return w, nil
		}
		if errors.Is(err, errUnknown) || ctx.Err() != nil {
			return nil, err
		}
	}
}

// errUnknown means that it can never be known which keys were written.
var errUnknown = errors.New("not all writes since the stop are known")

// askAll returns the answers of all members, with this one's. It returns an error too, unless they
// cover all processes that have run since the stop.
func (r *restore) askAll(ctx context.Context, wantsWrites bool) ([]*pb.Answer, error) {
	n, old := r.node, r.index.Processes[0]
	ctx, cancel := context.WithTimeout(ctx, askWithin)
	defer cancel()
	// Each member that answers must know this one already, and send it all later writes.
	// Right after a join, the view has no Others yet, although the member is not alone.
	hasLogs, v := n.cfg.Tenure.AwaitLogs(ctx), n.cfg.Peers.View()
	if !hasLogs || v.OffRing || len(v.Others) == 0 && !v.IsAlone() {
		return nil, errors.New("this member has not joined the others")
	}
	q := &pb.Question{
		Group: r.section.Group, StoppedId: old.Self.GetId(), StoppedNsAgo: int64(since(r.index.Stopped)), Static: v.Static, WantsWrites: wantsWrites,
	}
	question, _ := proto.Marshal(q) // cannot fail: it has no strings
	answers, errs := make([]*pb.Answer, len(v.Others)), make([]error, len(v.Others))
	own := n.answer(q)
	task.Each(len(v.Others), func(i int) { answers[i], errs[i] = n.ask(ctx, v.Others[i], question) })
	answers = append(answers, own)
	if err := errors.Join(errs...); err != nil {
		return answers, err
	}
	return answers, r.checkCover(v, answers)
}

func (n *Node) ask(ctx context.Context, p *peers.Peer, question []byte) (*pb.Answer, error) {
	a := new(pb.Answer)
	answer, err := n.cfg.Ask(ctx, p, question)
	switch {
	case errors.Is(err, errors.ErrUnsupported):
		return a, fmt.Errorf("%w: %s is of an earlier release", errUnknown, p.Name)
	case err == nil:
		err = proto.Unmarshal(answer, a)
	}
	if err != nil {
		return a, fmt.Errorf("%s: %w", p.Name, err)
	}
	return a, nil
}

// checkCover returns nil if the answers cover each process that one of them names. Those that had
// ended before the stop do not matter.
func (r *restore) checkCover(v *peers.View, answers []*pb.Answer) error {
	missing := make(map[uint64]string)
	for _, a := range answers {
		if a.Incomplete {
			return fmt.Errorf("%w: a log has overflowed, or its group was closed", errUnknown)
		}
		for _, m := range a.Met {
			missing[m.Id] = string(m.Name)
		}
	}
	for _, m := range r.index.Processes[0].Met {
		if m.Until < r.index.Stopped {
			delete(missing, m.Id)
		}
	}
	for _, a := range answers {
		for _, id := range a.Covered {
			delete(missing, id)
		}
	}
	for id, name := range missing {
		if p := v.Find(name); p != nil && (v.Static || p.ID != id) && !r.node.isPresent(id, v) {
			return fmt.Errorf("%w: %s has started without its snapshot", errUnknown, name)
		}
	}
	if len(missing) > 0 {
		return fmt.Errorf("these members are not back: %s", strings.Join(slices.Compact(slices.Sorted(maps.Values(missing))), ", "))
	}
	return nil
}

// isPresent reports whether a process has come into the view since v.
func (n *Node) isPresent(id uint64, v *peers.View) bool {
	return !v.Static && slices.ContainsFunc(n.cfg.Peers.View().Others, func(p *peers.Peer) bool { return p.ID == id })
}

// store stores the entries whose keys were not written. If the group has become smaller, it leaves
// out those that would cause an eviction: that would take the hottest ones, which come first.
func (r *restore) store(g *Group, written *writes) (stored int64, err error) {
	room, learned := min(g.Store.MaxBytes(), r.section.End-r.section.Begin), now()
	isSmaller := g.Store.MaxBytes() < cmp.Or(r.section.MaxBytes, r.section.End-r.section.Begin)
	limit := g.Store.MaxBytes() - g.Store.MaxBytes()/spareShare
	var used, checkAt int64
	var age time.Duration
	err = readEntries(r.file, r.section, func(key []byte, e *lru.Entry) bool {
		if used += int64(len(key) + len(e.Value) + 1); used >= checkAt {
			if checkAt, age = used+checkBytes, max(since(r.index.Saved), 0); since(learned) > relearnEvery {
				from := learned - int64(relearnEvery)
				learned = now()
				written.add(g.logSince(from).Writes)
			}
		}
		if isSmaller && g.Store.Bytes()+int64(len(key)+len(e.Value)) > limit {
			return g.Context.Err() == nil
		}
		return g.Context.Err() == nil && r.node.cfg.Handoff.Accept(func() {
			if key := string(key); g.put(key, e, age, written) {
				stored++
				g.markHot(key, float64(used)/float64(room))
			}
		})
	})
	return stored, err
}

// put stores an entry that was saved some time ago, unless it has expired or may have been
// replaced.
func (g *Group) put(key string, e *lru.Entry, age time.Duration, written *writes) bool {
	hash := g.Store.Handoff.Space.Hash(key)
	if e.TTL > 0 && e.TTL <= age || len(key) > g.MaxKeyBytes || len(e.Value) > g.MaxValueBytes || written.replace(hash, key, e.Version) {
		return false
	}
	if e.TTL > 0 {
		left := g.Store.Expiry.Outcome(flight.Answer{TTL: e.TTL - age, Mark: uint64(expiry.MarkOf(e))}, lru.Owned).Keep
		e.TTL, e.Tag = left.TTL, left.Tag
	}
	return g.Store.Flights.PutIfNewer(hash, key, *e)
}

// markHot counts uses of an entry whose place in the file is from 0 to 1. The hottest entries are
// stored first, so without uses they would also be evicted first.
func (g *Group) markHot(key string, place float64) {
	for _, hotBefore := range [...]float64{0.5, 0.25, 0.125} {
		if place < hotBefore {
			g.Store.Get(key)
		}
	}
}

// writes are the writes that a snapshot's entries do not reflect.
type writes struct {
	hash     func(key string) uint64
	applied  map[write]uint64  // the highest versions that the entries reflect
	keys     map[uint64]uint64 // the highest versions, by the hashes of the keys
	prefixes map[string]uint64
	lengths  []int // of the prefixes
}

type write struct {
	key    string
	prefix bool
}

func newWrites(applied []*pb.Write, hash func(string) uint64) *writes {
	w := &writes{hash: hash, applied: make(map[write]uint64), keys: make(map[uint64]uint64), prefixes: make(map[string]uint64)}
	for _, one := range applied {
		id := write{string(one.Key), one.Prefix}
		w.applied[id] = max(w.applied[id], one.Version)
	}
	return w
}

func (w *writes) add(some []*pb.Write) {
	for _, one := range some {
		switch key := string(one.Key); {
		case one.Version <= w.applied[write{key, one.Prefix}]:
		case !one.Prefix:
			w.keys[w.hash(key)] = max(w.keys[w.hash(key)], one.Version)
		default:
			if w.prefixes[key] = max(w.prefixes[key], one.Version); !slices.Contains(w.lengths, len(key)) {
				w.lengths = append(w.lengths, len(key))
			}
		}
	}
}

// addLater has the writes that only processes after the stop know replace entries of any version.
// The clock of such a process may be behind the versions in the snapshot. It may also have learned
// an earlier write, but then a process that was there at the stop knows that write too.
func (w *writes) addLater(answers []*pb.Answer) {
	type versioned struct {
		write
		version uint64
	}
	onlyLater := make(map[versioned]bool)
	for _, a := range answers {
		for _, one := range a.Writes {
			id := versioned{write{string(one.Key), one.Prefix}, one.Version}
			only, seen := onlyLater[id]
			onlyLater[id] = one.At != 0 && (only || !seen)
		}
	}
	for id, only := range onlyLater {
		if only {
			w.add([]*pb.Write{{Key: []byte(id.key), Prefix: id.prefix, Version: math.MaxUint64}})
		}
	}
}

// replace reports whether a write may have replaced an entry. If a clock was ahead, a value that
// was loaded before a write has a higher version than the write.
func (w *writes) replace(hash uint64, key string, version uint64) bool {
	last := w.keys[hash]
	for _, length := range w.lengths {
		if length <= len(key) {
			last = max(last, w.prefixes[key[:length]])
		}
	}
	return last > version || last > 0 && !hlc.IsWrite(version)
}

// RestoreWithout implements node.Node.RestoreWithout.
func (*Node) RestoreWithout(string) bool { return false }

// SetOriginID implements node.Group.SetOriginID.
func (*Group) SetOriginID(string) {}
