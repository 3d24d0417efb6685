package snapshot

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"time"

	"github.com/cespare/xxhash/v2"

	"github.com/p2pcache/p2pcache/node/internal/handoff"
	"github.com/p2pcache/p2pcache/node/internal/peers"
	"github.com/p2pcache/p2pcache/node/internal/snapshot/internal/pb"
	"github.com/p2pcache/p2pcache/node/internal/task"
)

const (
	// patience is for how long after a group was made Gets wait for the other members to come back.
	// It is less than the default of LoadTimeout.
	patience = 8 * time.Second

	// meetWithin is how long a member waits to meet those that had left before it. It does not need
	// their journals, unless they are back already and have taken writes.
	meetWithin = time.Second

	// The pause before the members are asked again doubles from firstPause to longestPause.
	firstPause   = 10 * time.Millisecond
	longestPause = 500 * time.Millisecond
)

// restore is the way of one group's entries from one file into the cluster.
type restore struct {
	*source
	section *pb.Section
	keys    atomic.Pointer[keySet] // nil until the section is checked
	missing []string               // the members that it waits for; guarded by Node.mu

	begun     atomic.Bool
	waitUntil atomic.Int64 // of Gets; 0 after the end
	allAreIn  atomic.Bool  // the members have their journals, so any key may be about to arrive
	finished  atomic.Bool  // the entries are stored or dropped, so no snapshot needs the section
	inPlace   atomic.Bool  // they are at their holders, too

	isReplaceable atomic.Bool // its group was made, without Keeper.IsIrreplaceable

	status atomic.Pointer[Status] // without the numbers
	stored atomic.Int64           // entries
}

func newRestore(s *source, section *pb.Section) *restore {
	r := &restore{source: s, section: section}
	r.show(Waiting, "")
	r.waitUntil.Store(now() + int64(patience))
	return r
}

// keySet has a bit for the hash of each key.
type keySet []byte

func (s keySet) bitOf(hash uint64) (at *byte, bit byte) {
	return &s[hash>>3%uint64(len(s))], 1 << (hash & 7)
}

// mayHave reports whether the section may have a key.
func (r *restore) mayHave(key string) bool {
	keys := r.keys.Load()
	if keys == nil {
		return r.section.Entries > 0
	}
	at, bit := keys.bitOf(xxhash.Sum64String(key))
	return *at&bit != 0
}

// isUnderWay reports whether other members should wait for this one's entries.
func (r *restore) isUnderWay() bool {
	return r.section.Entries > 0 && !r.inPlace.Load() && r.isAwaited()
}

// isMoving reports whether the entries may fill stores that they will not stay in.
func (r *restore) isMoving() bool {
	return !r.index.Spilled && r.section.Entries > 0 && r.begun.Load() && !r.inPlace.Load() && (r.allAreIn.Load() || r.isAwaited())
}

func (r *restore) isAwaited() bool { return now() < r.waitUntil.Load() }

// wasAlone reports whether the process that has saved the file had no other member lately.
func (r *restore) wasAlone() bool { return !slices.ContainsFunc(r.writer.Met, r.mayBeBack) }

// mayBeBack reports whether the member of a process that the file's writer has met is worth a short
// wait. Any is if the file is old, because it has had much time to return and take writes.
func (r *restore) mayBeBack(m *pb.Member) bool {
	return since(m.Until) < r.node.cfg.MaxAge || since(r.index.Saved) > r.node.cfg.MaxAge
}

// finish notes that the entries are stored or dropped.
func (r *restore) finish() {
	r.finished.Store(true)
	r.doneReading()
}

// restores are those of one group.
type restores struct {
	all     []*restore
	running atomic.Int64
	storing chan struct{}   // full while one of them stores entries
	ended   context.Context // ends with the last one
	end     context.CancelFunc
}

// expect has Gets wait for some restores, unless an earlier group of the name has begun them.
func (k *Keeper) expect(all []*restore) {
	rs := &restores{storing: make(chan struct{}, 1)}
	for _, r := range all {
		if !r.begun.CompareAndSwap(false, true) {
			continue
		}
		r.isReplaceable.Store(!k.IsIrreplaceable)
		if r.dropIfTooOld(k) {
			r.waitUntil.Store(0)
			continue
		}
		r.waitUntil.Store(now() + int64(patience))
		rs.all = append(rs.all, r)
		if !r.wasAlone() {
			k.saved.Store(max(k.saved.Load(), r.index.Saved))
		}
	}
	if len(rs.all) > 0 {
		rs.running.Store(int64(len(rs.all)))
		rs.ended, rs.end = context.WithCancel(context.Background())
		k.restores.Store(rs)
	}
}

// Await waits while a key that the member lacks may be about to be restored, here or elsewhere.
// With an origin, it keeps half of the time of ctx for the load.
func (k *Keeper) Await(ctx context.Context, key string) {
	rs := k.restores.Load()
	if rs == nil {
		return
	}
	hasOrigin := k.Store.HasOrigin
	end, limited := ctx.Deadline()
	if hasOrigin {
		if !limited {
			return
		}
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, time.Until(end)/2)
		defer cancel()
	}
	rs.await(ctx, func(r *restore) bool { return (!hasOrigin || r.allAreIn.Load() || r.mayHave(key)) && !k.Store.Has(key) })
}

// await waits while one of the restores that Gets wait for is needed.
func (rs *restores) await(ctx context.Context, isNeeded func(*restore) bool) {
	for ctx.Err() == nil && slices.ContainsFunc(rs.all, func(r *restore) bool { return r.isAwaited() && isNeeded(r) }) {
		select {
		case <-rs.ended.Done():
		case <-ctx.Done():
		case <-time.After(firstPause):
		}
	}
}

// SavedByCluster returns the version of the moment when the group's snapshot was saved. It is 0 if
// there is none, or if its member ran alone.
func (k *Keeper) SavedByCluster() uint64 { return uint64(k.saved.Load()) }

// IsRestoring reports whether Await may wait.
func (k *Keeper) IsRestoring() bool { return k.restores.Load() != nil }

// IsAwaited reports whether Gets that fail should be repeated after a restore: see TryEarly.
func (k *Keeper) IsAwaited() bool {
	rs := k.restores.Load()
	return rs != nil && k.Store.HasOrigin && slices.ContainsFunc(rs.all, (*restore).isAwaited)
}

// TryEarly calls get, which gets keys that may be in the snapshots of members that are not back
// yet. The origin usually has them sooner. But if get fails, or still waits when all is restored,
// TryEarly returns true once the keys should be got again.
func (k *Keeper) TryEarly(ctx context.Context, get func(context.Context) (ok bool)) (again bool) {
	rs := k.restores.Load()
	if rs == nil {
		get(ctx)
		return false
	}
	early, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(rs.ended, cancel)()
	if get(early) {
		return false
	}
	rs.await(ctx, func(*restore) bool { return true })
	mayHaveCome := early.Err() != nil || slices.ContainsFunc(rs.all, func(r *restore) bool { return r.allAreIn.Load() })
	return mayHaveCome && ctx.Err() == nil
}

// MayHave reports whether a key may be in a file of this member that is not restored yet.
func (k *Keeper) MayHave(key string) bool {
	rs := k.restores.Load()
	return rs != nil && slices.ContainsFunc(rs.all, func(r *restore) bool { return !r.finished.Load() && r.mayHave(key) })
}

// Restore restores a group that is open, if the snapshot has it. If the member has been alone, that
// is done when Restore returns. That needs a single file: the restores wait for each other.
func (k *Keeper) Restore() {
	rs := k.restores.Load()
	if rs == nil {
		return
	}
	for _, r := range rs.all {
		run := func() {
			r.run(k)
			r.waitUntil.Store(0)
			if rs.running.Add(-1) == 0 {
				k.restores.Store(nil)
				rs.end()
			}
		}
		n := r.node
		if len(rs.all) == 1 && r.wasAlone() && n.cfg.Peers.View().IsAlone() || !n.cfg.Tasks.Go(run) {
			run()
		}
	}
}

// errStopped means that the member or the group has stopped before a restore was finished.
var errStopped = errors.New("stopped")

func (r *restore) run(k *Keeper) {
	n := r.node
	ctx, cancel := context.WithDeadline(k.Context, r.deadline(k.IsIrreplaceable))
	defer cancel()
	switch err := r.restore(ctx, k); {
	case err == nil:
	case errors.Is(err, errStopped) || k.Context.Err() != nil:
		r.showStop()
		return // an orderly stop keeps the section
	default:
		r.showFailure(ctx, k, err)
		r.keepFile()
		r.finish()
		if r.section.Entries > 0 {
			n.cfg.Logger.Warn().Err(err).Str("group", k.Name).Int64("entries", r.section.Entries).Msg("discarded the snapshot because its values may be stale")
		}
	}
	r.inPlace.Store(true)
	r.awaitOthers(ctx, (*pb.Answer).GetRestoring)
}

// awaitOthers waits while a member is busy, for as long as Gets wait.
func (r *restore) awaitOthers(ctx context.Context, isBusy func(*pb.Answer) bool) {
	for pause := firstPause; r.isAwaited() && ctx.Err() == nil; pause = r.node.backOff(ctx, pause) {
		if answers, _ := r.askAll(ctx, false); !slices.ContainsFunc(answers, isBusy) {
			return
		}
	}
}

// restore sets finished unless it fails.
func (r *restore) restore(ctx context.Context, k *Keeper) error {
	n, began := r.node, time.Now()
	if err := r.check(ctx); err != nil {
		return err
	}
	if err := r.awaitMembers(ctx, k); err != nil {
		return err
	}
	if r.section.Entries == 0 {
		r.finish()
		return nil
	}
	if r.index.Spilled { // it needs the room that the other entries take on their way
		r.awaitOthers(ctx, (*pb.Answer).GetMoving)
	}
	storing := k.restores.Load().storing
	select {
	case storing <- struct{}{}:
		defer func() { <-storing }()
	case <-ctx.Done():
		return ctx.Err()
	}
	// From here on, others tell this member of the writes of all keys, not only of those that it
	// holds.
	releaseStrays := k.Handoff.HoldStrays()
	n.cfg.Tenure.HoldsSince(since(r.index.Stopped - n.slack()))
	p := &putter{restore: r, keeper: k, began: time.Now(), learned: now()}
	if err := p.collectWrites(ctx); err != nil {
		releaseStrays()
		return err
	}
	stopAnnouncing := p.announce()
	end := func() {
		stopAnnouncing()
		releaseStrays()
	}
	isSent, err := p.place(time.Since(began))
	if err != nil {
		end()
		return err
	}
	p.showResult()
	if p.leftOut.unfit > 0 {
		r.keepFile()
	}
	r.finished.Store(true)
	sendRest := func() {
		// The other holders usually restore the same entries, so no Get waits for this. But their
		// files may be lost, or lack entries that they had evicted.
		if !isSent && task.Sleep(k.Context, replicatePause) {
			_ = p.sendHeld() // after a failure, some entries only lack replicas
		}
		r.doneReading()
		end()
	}
	if isSent || !n.cfg.Tasks.Go(sendRest) {
		sendRest()
	}
	return nil
}

// place stores the entries, and sends those that Gets may wait for. It reports whether no others
// are left to send.
func (p *putter) place(waited time.Duration) (isSent bool, err error) {
	began := time.Now()
	before := p.keeper.Store.Members.View()
	if err := p.putAll(); err != nil {
		return false, err
	}
	p.logResult(waited, time.Since(began))
	if p.othersLackHeld(before) {
		return true, p.sendHeld()
	}
	return !p.hasReplicas(), nil
}

func (p *putter) logResult(waited, took time.Duration) {
	log, stored := p.node.cfg.Logger, p.stored.Load()
	log.Info().Str("group", p.keeper.Name).Int64("entries", stored).Int64("dropped", p.section.Entries-stored).
		Dur("waited_ms", waited).Dur("took_ms", took).Msg("restored the snapshot")
	if p.leftOut.ofOtherOrigin > 0 {
		log.Warn().Str("group", p.keeper.Name).Int64("entries", p.leftOut.ofOtherOrigin).
			Msg("the group's origin has changed; not restoring values that were loaded from the previous origin")
	}
}

// check reads the section, so that nothing is restored from a corrupt one, and notes its keys.
func (r *restore) check(ctx context.Context) error {
	keys := make(keySet, r.section.Entries+1)
	err := r.entries(r.section, func(key []byte, _ *entry) bool {
		at, bit := keys.bitOf(xxhash.Sum64(key))
		*at |= bit
		return ctx.Err() == nil
	})
	r.keys.Store(&keys)
	return cmp.Or(err, ctx.Err())
}

// hasSameMembers reports whether the members are those that have stopped together, with the same
// weights and zones. Then each has saved the keys that it holds now.
func (r *restore) hasSameMembers(v *peers.View) bool {
	same := 0
	for _, m := range r.writer.Met {
		if p := v.Find(string(m.Name)); p != nil && m.Until >= r.index.Stopped && isSameMember(m, &p.Member) {
			same++
		}
	}
	return same == len(v.Others) && isSameMember(r.writer.Self, &v.Me)
}

func isSameMember(saved *pb.Member, m *peers.Member) bool {
	hasMoved := saved.GetPlacement() != 0 && saved.GetPlacement() != placementOf(m)
	return string(saved.GetName()) == m.Name && !hasMoved
}

// backOff waits for a time or a change of the cluster, and returns the next time.
func (n *Node) backOff(ctx context.Context, d time.Duration) time.Duration {
	select {
	case <-n.cfg.Peers.Changes():
		return firstPause
	case <-time.After(d):
	case <-ctx.Done():
	}
	return min(2*d, longestPause)
}

// awaitMembers returns nil once a member answers for each process whose journal is needed. From
// then on, Gets wait for as long as restoring may take.
func (r *restore) awaitMembers(ctx context.Context, k *Keeper) (err error) {
	n, began, told, toldLost := r.node, time.Now(), false, false
	expects := slices.ContainsFunc(r.writer.Met, func(m *pb.Member) bool {
		return m.Until < r.index.Stopped && r.mayBeBack(m)
	})
	for pause := firstPause; ; pause = n.backOff(ctx, pause) {
		v := n.cfg.Peers.View()
		if expects && v.IsAlone() && time.Since(began) < meetWithin && ctx.Err() == nil {
			continue
		}
		var answers []*pb.Answer
		answers, err = r.askAll(ctx, false)
		r.showAnswers(ctx, err)
		switch {
		case r.section.Entries == 0 && (slices.ContainsFunc(answers, (*pb.Answer).GetWentOn) || time.Since(began) > patience):
			return nil
		case err == nil:
			r.allAreIn.Store(true)
			r.waitUntil.Store(now() + int64(patience+handoff.TimeFor(k.Store.Raw.MaxBytes())))
			return nil
		case errors.Is(err, errUnknown) || ctx.Err() != nil:
			return err
		case errors.Is(err, errLost):
			r.waitUntil.Store(0)
			if !toldLost && r.section.Entries > 0 {
				told, toldLost = true, true
				n.cfg.Logger.Warn().Err(err).Str("group", k.Name).Int64("entries", r.section.Entries).
					Msg("cannot restore the snapshot because its values may be stale; to restore it anyway, run \"p2pcache members forget --restore NAME\"")
			}
		case !told && time.Since(began) > patience:
			told = true
			n.cfg.Logger.Warn().Err(err).Str("group", k.Name).Msg("cannot restore the snapshot until other members rejoin; serving without it for now")
		}
	}
}

// collectWrites gets the writes that the entries do not reflect.
func (p *putter) collectWrites(ctx context.Context) error {
	for pause := firstPause; ; pause = p.node.backOff(ctx, pause) {
		err := p.askForWrites(ctx)
		p.showAnswers(ctx, err)
		if err == nil || errors.Is(err, errUnknown) || ctx.Err() != nil {
			return err
		}
	}
}

// withheldFor is for how long after a group was made its keys are not taken for absent while the
// restore waits for other members. These may never return, and mayHave is also true for one in
// eight keys that were never saved, so it is much shorter than the default of MaxAge.
const withheldFor = time.Minute

// Withholds reports whether a key may be in a file of this member that is likely to be restored
// soon. A restore that is stuck does not count, because only an operator can complete it.
func (k *Keeper) Withholds(key string) bool {
	rs := k.restores.Load()
	return rs != nil && slices.ContainsFunc(rs.all, func(r *restore) bool {
		isExpected := r.allAreIn.Load() || time.Since(k.Tenure.Opened()) < withheldFor
		return isExpected && !r.status.Load().IsStuck && !r.finished.Load() && r.mayHave(key)
	})
}
