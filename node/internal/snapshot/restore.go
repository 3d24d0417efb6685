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
	"github.com/p2pcache/p2pcache/node/internal/snapshot/internal/pb"
)

const (
	// meetWithin is how long a member waits to meet those that had left before it. It does not need
	// their journals, unless they are back already and have taken writes.
	meetWithin = time.Second

	// The pause before the members are asked again doubles from firstPause to longestPause.
	firstPause   = 10 * time.Millisecond
	longestPause = 500 * time.Millisecond
)

// restore is the way of one group's entries from one source into the cluster.
type restore struct {
	*source
	section *pb.Section
	keys    atomic.Pointer[keySet] // nil until the section is checked
	missing []string               // the members that it waits for; guarded by Node.mu

	begun     atomic.Bool
	waitUntil atomic.Int64 // of Gets; 0 after the end
	allAreIn  atomic.Bool  // the members have their journals, so any key may be about to arrive
	finished  atomic.Bool  // the entries are stored or dropped, so no snapshot needs the section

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

// mayHave reports whether the section may have a key that is not restored yet.
func (r *restore) mayHave(key string) bool { return !r.finished.Load() && r.mayList(key) }

// mayList reports whether the section may have a key.
func (r *restore) mayList(key string) bool {
	keys := r.keys.Load()
	if keys == nil {
		return r.section.Entries > 0
	}
	at, bit := keys.bitOf(xxhash.Sum64String(key))
	return *at&bit != 0
}

// isUnderWay reports whether other members should wait for this one's entries.
func (r *restore) isUnderWay() bool {
	return r.section.Entries > 0 && !r.finished.Load() && r.isAwaited()
}

// isMoving reports whether the entries may fill stores that they will not stay in.
func (r *restore) isMoving() bool { return !r.index.Spilled && r.begun.Load() && r.isUnderWay() }

func (r *restore) isAwaited() bool { return now() < r.waitUntil.Load() }

// wasAlone reports whether the process that has saved the file had no other member lately. Any
// counts if the file is old, because that member has had much time to return and take writes.
func (r *restore) wasAlone() bool {
	maxAge := r.node.cfg.MaxAge
	return !slices.ContainsFunc(r.writer.Met, func(m *pb.Member) bool {
		return m.Id != r.writer.Self.GetId() && (since(m.Until) < maxAge || since(r.index.Saved) > maxAge)
	})
}

// finish notes that the entries are stored or dropped.
func (r *restore) finish() {
	r.finished.Store(true)
	r.doneReading()
}

// expect has Gets wait for some restores, unless an earlier group of the name has begun them.
func (k *Keeper) expect(all []*restore) {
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
		k.addRestore(r)
	}
}

// Restore restores a group that is open, if the snapshot has it. If the member has been alone, and
// serves alone, that is done when Restore returns. That needs a single file: the restores wait for
// each other.
//
// Each restore needs two views. If mayWait is false, Restore never waits, so that groups share
// them.
func (k *Keeper) Restore(mayWait bool) {
	rs := k.restores.Load()
	for _, r := range rs.list() {
		if !r.isParked() && !k.Node.cfg.Tasks.Go(func() { r.run(k) }) {
			r.run(k)
		}
	}
	if !mayWait || len(rs.list()) != 1 || !rs.all[0].wasAlone() {
		return
	}
	for rs.ended.Err() == nil && rs.all[0].needsNobody() {
		select {
		case <-rs.ended.Done():
		case <-time.After(firstPause):
		}
	}
}

// needsNobody reports whether a restore can end without another member.
func (r *restore) needsNobody() bool {
	cfg := &r.node.cfg
	return len(cfg.Peers.View().Others) == 0 && cfg.Authority.Serves() && len(r.status.Load().WaitingFor) == 0
}

// errStopped means that the member or the group has stopped before a restore was finished.
var errStopped = errors.New("stopped")

func (r *restore) run(k *Keeper) {
	defer k.removeRestore(r)
	defer r.waitUntil.Store(0)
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
		r.logFailure(err)
	}
	if !r.isParked() {
		r.awaitOthers(ctx, (*pb.Answer).GetRestoring)
	}
}

func (r *restore) logFailure(err error) {
	says := "discarded the snapshot because its values may be stale"
	if r.isParked() {
		says = "dropped the entries from before this member's exclusion because they may be stale"
	}
	if r.section.Entries > 0 {
		r.node.cfg.Logger.Warn().Err(err).Bytes("group", r.section.Group).Int64("entries", r.section.Entries).Msg(says)
	}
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
	began := time.Now()
	if err := r.check(ctx); err != nil {
		return err
	}
	if r.isParked() {
		if err := r.awaitView(ctx); err != nil {
			return err
		}
	}
	for pause := firstPause; ; pause = r.node.backOff(ctx, pause) {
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
		p := &putter{restore: r, keeper: k, waited: time.Since(began)}
		if err := p.run(ctx); err == nil || r.isFinal(ctx, err) {
			return err
		}
	}
}

// isFinal reports whether an error ends a restore. Only files can wait for RestoreWithout.
func (r *restore) isFinal(ctx context.Context, err error) bool {
	if errors.Is(err, errLost) && r.isParked() {
		return true
	}
	return ctx.Err() != nil || errors.Is(err, errUnknown) || errors.Is(err, errStopped) || errors.Is(err, errUnreadable)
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
func (r *restore) awaitMembers(ctx context.Context, k *Keeper) error {
	n, began, warned := r.node, time.Now(), make(map[string]bool)
	warn := func(err error, says string) {
		if !warned[says] && r.section.Entries > 0 && !r.isParked() {
			warned[says] = true
			n.cfg.Logger.Warn().Err(err).Str("group", k.Name).Int64("entries", r.section.Entries).Msg(says)
		}
	}
	emptyFor := patience // a section without entries still tells that others may have some
	if k.IsIrreplaceable {
		emptyFor = withheldFor
	}
	for pause := firstPause; ; pause = n.backOff(ctx, pause) {
		answers, err := r.askAll(ctx, false)
		mayMeetOthers := !r.isParked() && !r.wasAlone() && time.Since(began) < meetWithin
		if err == nil && len(answers) == 1 && mayMeetOthers && ctx.Err() == nil {
			continue
		}
		r.showAnswers(ctx, err)
		r.allAreIn.Store(err == nil) // a member may have gone since the last attempt
		switch {
		case r.section.Entries == 0 && (slices.ContainsFunc(answers, (*pb.Answer).GetWentOn) || time.Since(began) > emptyFor):
			return nil
		case err == nil:
			r.waitUntil.Store(now() + int64(patience+handoff.TimeFor(k.Store.Raw.MaxBytes())))
			return nil
		case r.isFinal(ctx, err):
			return err
		case errors.Is(err, errLost):
			r.waitUntil.Store(0)
			warn(err, `cannot restore the snapshot because its values may be stale; to restore it anyway, run "p2pcache members forget --restore NAME"`)
		case time.Since(began) > patience:
			warn(err, "cannot restore the snapshot until other members rejoin; serving without it for now")
		}
	}
}
