package tenure

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/p2pcache/p2pcache/node/internal/tenure/internal/pb"
	"github.com/p2pcache/p2pcache/node/internal/tenure/journal"
)

const (
	// MaxQuestionBytes bounds a question. That is enough for 60,000 groups.
	MaxQuestionBytes = 1 << 20

	// These bound the writes and the filters in one answer.
	maxJournalBytes = 32 << 20
	maxFilterBytes  = 16 << 20

	// maxPushedBytes bounds the writes in a question, and separately its filters.
	maxPushedBytes = MaxQuestionBytes / 4

	// Answers above smallAnswerBytes are decoded one at a time. A decoded journal takes five times
	// its size, and all members send theirs at once.
	smallAnswerBytes = 64 << 10

	// askTerms is the timeout of a question, in terms. It is long because a large journal takes
	// time, and a retry puts more load on a slow member than waiting does.
	askTerms = 10
)

// ask sends a question, and applies the journals in its answer.
func (n *Node) ask(q question) {
	n.awaitYield(n.cfg.Context)
	q.TakesFilters = true
	n.tellGroups(q.Message)
	q.Logs = n.readJournals(q.Pushed, nil, &journal.Room{Records: maxPushedBytes, Filters: maxPushedBytes}).parts
	if len(q.Logs) > 0 {
		q.SlowestClock = n.slowestClock()
	}
	asked := time.Now()
	answer, err := n.exchange(q)
	if len(answer) > smallAnswerBytes {
		n.change(func(s *state, _ time.Time) { s.reading(q) })
		n.decoding <- struct{}{}
		defer func() { <-n.decoding }()
	}
	var a *pb.Message
	if err == nil {
		a, err = parse(answer)
	}
	if err != nil {
		n.update(func(s *state, now time.Time) { s.failed(q, err, now) })
		return
	}
	n.noteReplicas(a, q.Groups)
	n.noteAnswerGroups(q, a, asked)
	n.keepFilters(a.EarlierLogs)
	n.dropLoadedInPlace(q, a)
	complete := true
	if parts := append(a.Logs, a.EarlierLogs...); len(parts) > 0 {
		n.change(func(s *state, _ time.Time) { s.reading(q) })
		n.notePassedLag(a)
		if q.WantsContacts || a.Replaced {
			n.dropUnordered(a)
		}
		complete = n.learn(q.to.Name, parts, q.WasAlone && !q.Inherited)
		n.keepWrites(a.EarlierLogs)
	}
	n.update(func(s *state, now time.Time) {
		n.noteLackingLocked(a, now)
		s.answered(q, a, now)
		n.noteVouchingLocked(a, q.Groups, now)
		if !complete {
			s.missed.GotIncomplete(q.to.ID, now)
		}
	})
}

// awaitYield blocks while a yield (see sides.go) is dropping entries. It precedes each question and
// answer, because a peer may start a handoff after any message.
func (n *Node) awaitYield(ctx context.Context) {
	n.await(ctx, func(s *state) bool { return s.sides.yielding == 0 })
}

func (n *Node) exchange(q question) (answer []byte, err error) {
	ctx, cancel := context.WithTimeout(n.cfg.Context, askTerms*n.Term())
	defer cancel()
	question, _ := proto.Marshal(q.Message) // cannot fail: a Message has no strings
	return q.to.Ask(ctx, question)
}

func parse(b []byte) (*pb.Message, error) {
	m := new(pb.Message)
	if err := proto.Unmarshal(b, m); err != nil {
		return nil, fmt.Errorf("malformed membership confirmation: %w", err)
	}
	return m, nil
}

// learn applies the journals sent by the member named from, and reports whether they are complete.
// If wasAlone is set, only values from this process's time alone can be stale, so an incomplete
// journal spares older versions, which peers have handed off.
func (n *Node) learn(from string, parts []*pb.Log, wasAlone bool) (complete bool) {
	complete = true
	var kept uint64 // entries with a lower version survive an incomplete journal
	if wasAlone {
		kept = n.started.Load()
	}
	for _, part := range parts {
		c, ok := n.group(part.Group)
		if !ok {
			continue
		}
		if part.Lost != 0 {
			complete = false
			hadEntries := !c.cfg.Store.IsEmpty()
			c.dropLost(part, kept)
			if hadEntries {
				n.update(func(_ *state, now time.Time) { n.requestRefillLocked(c, now) })
			}
		}
		writes := make([]Write, 0, len(part.Writes))
		for _, w := range part.Writes {
			if n.cfg.Clock.Observe(w.Version) {
				writes = append(writes, Write{Key: string(w.Key), Version: w.Version, Prefix: w.Prefix})
			}
		}
		c.cfg.Store.Learn(n.cfg.Context, writes)
		n.reporter.reportJournal(from, c.cfg.Name, len(writes))
	}
	return complete
}

// dropLost drops the values that writes missing from the journal part may have replaced.
func (c *Claim) dropLost(part *pb.Log, kept uint64) {
	warning := c.node.cfg.Logger.Warn().Str("group", c.cfg.Name)
	if keys := journal.DecodeFilter(part.Filter); keys != nil {
		warning.Msg("this member missed more writes than another member's write journal retains; dropping keys that may be stale")
		c.cfg.Store.Drop(kept, part.Lost, keys.Has)
		return
	}
	warning.Msg("cannot sync missed writes: another member's write journal overflowed, or the group was closed there; dropping values that may be stale")
	c.cfg.Store.Drop(kept, part.Lost, anyKey)
}

func anyKey(string) bool { return true }

// keepFilters moves the key filters of the journals that a leaving member passes on into this
// member's journals. This member has not missed those writes, so it drops no entries for them.
func (n *Node) keepFilters(earlier []*pb.Log) {
	for _, part := range earlier {
		c, ok := n.group(part.Group)
		keys := journal.DecodeFilter(part.Filter)
		if !ok || keys == nil {
			continue
		}
		now := n.now()
		grown, isOpen := c.journal.AddKeys(keys, part.Lost, now)
		c.reserve(grown)
		if !isOpen {
			c.lose(part.Lost, now)
		}
		part.Lost = 0
	}
}

// keepWrites records the writes in the journals that a leaving member passes on. Store.Learn is not
// enough: it skips writes that it knows from handed-off values, which may be in no journal here.
func (n *Node) keepWrites(earlier []*pb.Log) {
	for _, part := range earlier {
		c, ok := n.group(part.Group)
		if !ok {
			continue
		}
		for _, w := range part.Writes {
			if n.cfg.Clock.Observe(w.Version) {
				c.Record(Write{Key: string(w.Key), Version: w.Version, Prefix: w.Prefix})
			}
		}
	}
}

// Answer answers the question of another member.
func (n *Node) Answer(ctx context.Context, question []byte) ([]byte, error) {
	q, err := parse(question)
	if err != nil {
		return nil, err
	}
	if q.From == 0 {
		return nil, errors.New("invalid membership confirmation request: missing sender")
	}
	if q.Round != 0 && q.IsNew {
		n.awaitArrival(ctx, ID(q.From))
	}
	n.awaitYield(ctx)
	// Record the sender's replicas and groups first: writes begun after s.answer must reach it.
	n.noteReplicas(q, q.Groups)
	if q.Round != 0 {
		n.noteGroups(q)
	}
	if q.PushesLog {
		if len(q.Logs) > 0 { // nobody can fetch the sender's journal
			n.hasUnshared.Store(true)
		}
		n.dropUnordered(q)
		n.learn("(unreached)", q.Logs, false)
	}
	var a draft
	n.update(func(s *state, now time.Time) {
		a = s.answer(q, now)
		n.markLackingLocked(a.Message, q.Groups, now)
	})
	if a.Verdict == pb.Verdict_BUSY {
		ctx, cancel := context.WithTimeout(ctx, n.cfg.Timing.Term/4)
		defer cancel()
		if n.awaitCohort(ctx, a.cohort) {
			a.Verdict = pb.Verdict_CONFIRMS
		}
	}
	n.tellReplicas(a.Message, q.Groups)
	n.addJournals(&a, q)
	a.SlowestClock = n.slowestClock()
	return proto.Marshal(a.Message)
}

// addJournals adds the journals to the answer to a question.
//
// An absent member also needs the writes from just before its absence if their owner's journal is
// missing. So the answer does not vouch if any of those writes were skipped.
func (n *Node) addJournals(a *draft, q *pb.Message) {
	room := journal.Room{Records: maxJournalBytes, Filters: maxFilterBytes}
	requested := n.readJournals(a.Requested, q.Groups, &room)
	a.Logs = requested.parts
	if len(requested.partial) > 0 {
		a.PartialGroups = requested.partial
		a.PartialMs = pb.Millis(max(n.now().Sub(a.Requested.Needed), 0))
	}
	if requested.skipped {
		a.Vouches, a.Witness, a.HasPassedLogs = false, false, false
		a.KeptPassedLogs = false
	}
	passed := n.readJournals(a.PassedOn, q.Groups, &room)
	a.EarlierLogs = passed.parts
	skipped := passed.skipped
	for _, part := range a.EarlierLogs {
		if part.Lost != 0 && (part.Filter == nil || !q.TakesFilters) {
			part.Lost, part.Filter = 0, nil // the asker would drop its own values
			skipped = true
		}
		if q.CompleteMs == 0 && !slices.Contains(q.Groups, part.Group) { // a joiner may yet create it
			skipped = true
		}
	}
	if skipped { // the partial journals are still sent, to spare absent members stale reads
		a.CompleteMs = 0
		a.PassesLog = false
	}
}

// excerpt is what the journals have of a window.
type excerpt struct {
	parts   []*pb.Log
	partial []uint64 // the groups that lack writes from before Window.Needed
	skipped bool     // one of them has a filter
}

// readJournals returns the journaled writes in window w. groups has the hashes of the asker's
// groups.
func (n *Node) readJournals(w journal.Window, groups []uint64, room *journal.Room) (e excerpt) {
	if w.From.IsZero() {
		return e
	}
	for c := range n.allClaims {
		part, lacksEarlier := c.journal.Read(w, room)
		if lacksEarlier {
			e.partial = append(e.partial, c.hash)
		}
		if part == nil {
			continue
		}
		part.Group = c.hash
		e.parts = append(e.parts, part)
		e.skipped = e.skipped || (lacksEarlier && part.Filter != nil)
	}
	wasOpen := func(hash uint64) bool {
		c, ok := n.group(hash)
		return ok && c.Opened().Before(w.Needed)
	}
	e.parts = append(e.parts, n.closed.Read(w.Needed, groups, wasOpen)...)
	for _, part := range n.closed.Read(w.From, groups, wasOpen) {
		e.partial = append(e.partial, part.Group)
	}
	return e
}
