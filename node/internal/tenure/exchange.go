package tenure

import (
	"context"
	"errors"
	"fmt"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/p2pcache/p2pcache/node/internal/tenure/internal/pb"
	"github.com/p2pcache/p2pcache/node/internal/tenure/journal"
)

const (
	// MaxQuestionBytes bounds a question. That is enough for 100,000 groups.
	MaxQuestionBytes = 1 << 20

	// These bound the writes and the filters in one answer.
	maxJournalBytes = 32 << 20
	maxFilterBytes  = 16 << 20

	// maxPushedBytes bounds each of the two in a question.
	maxPushedBytes = MaxQuestionBytes / 4

	// Answers above smallAnswerBytes are decoded one at a time. A decoded journal takes five times
	// its size, and all members send theirs at once.
	smallAnswerBytes = 64 << 10

	// askTerms bounds the time for one answer. It is long, because a large journal needs time, and
	// a question that is repeated costs a slow member more than one that is waited for.
	askTerms = 10
)

// ask sends a question, and applies the journals in its answer.
func (n *Node) ask(q question) {
	n.awaitYield(n.cfg.Context)
	q.TakesFilters = true
	n.tellGroups(q.Message)
	q.Logs, _ = n.readJournals(q.Pushed, nil, &journal.Room{Records: maxPushedBytes, Filters: maxPushedBytes})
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
	n.keepFilters(a.EarlierLogs)
	complete := true
	if parts := append(a.Logs, a.EarlierLogs...); len(parts) > 0 {
		n.change(func(s *state, _ time.Time) { s.reading(q) })
		complete = n.learn(q.to.Name, parts, q.WasAlone && !q.Inherited)
		n.keepWrites(a.EarlierLogs)
	}
	n.update(func(s *state, now time.Time) {
		s.answered(q, a, now)
		if !complete {
			s.missed.GotIncomplete(q.to.ID, now)
		}
	})
}

// awaitYield comes before each message, because earlier releases may send entries after any one.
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

// learn applies the journals that a member has sent, and reports whether they are complete. If this
// member was alone, only what it got alone can be stale, and not what others hand off to it.
func (n *Node) learn(from string, parts []*pb.Log, wasAlone bool) (complete bool) {
	complete = true
	var kept uint64 // entries with a lower version survive an incomplete journal
	if wasAlone {
		kept = n.started.Load()
	}
	for _, part := range parts {
		g, ok := n.group(part.Group)
		if !ok {
			continue
		}
		if part.Lost != 0 {
			complete = false
			g.dropLost(part, kept)
		}
		writes := make([]Write, 0, len(part.Writes))
		for _, w := range part.Writes {
			if n.cfg.Clock.Observe(w.Version) {
				writes = append(writes, Write{Key: string(w.Key), Version: w.Version, Prefix: w.Prefix})
			}
		}
		g.cfg.Store.Learn(n.cfg.Context, writes)
		n.reporter.reportJournal(from, g.cfg.Name, len(writes))
	}
	return complete
}

// dropLost drops the values that the missing writes of a journal may have replaced.
func (g *Group) dropLost(part *pb.Log, kept uint64) {
	warning := g.node.cfg.Logger.Warn().Str("group", g.cfg.Name)
	if keys := journal.DecodeFilter(part.Filter); keys != nil {
		warning.Msg("this member missed more writes than another member's write journal retains; dropping keys that may be stale")
		g.cfg.Store.Drop(kept, part.Lost, keys.Has)
		return
	}
	warning.Msg("cannot sync missed writes: another member's write journal overflowed, or the group was closed there; dropping values that may be stale")
	g.cfg.Store.Drop(kept, part.Lost, anyKey)
}

func anyKey(string) bool { return true }

// keepFilters moves the filters of journals that are passed on into this member's journals. This
// member has not missed their writes, so it drops nothing for them.
func (n *Node) keepFilters(earlier []*pb.Log) {
	for _, part := range earlier {
		g, ok := n.group(part.Group)
		keys := journal.DecodeFilter(part.Filter)
		if !ok || keys == nil {
			continue
		}
		now := n.now()
		grown, isOpen := g.journal.AddKeys(keys, part.Lost, now)
		g.reserve(grown)
		if !isOpen {
			g.lose(part.Lost, now)
		}
		part.Lost = 0
	}
}

// keepWrites adds the writes of journals that are passed on to this member's journals. Store.Learn
// leaves out those that it knows, but it may know them only from the values that were handed off.
func (n *Node) keepWrites(earlier []*pb.Log) {
	for _, part := range earlier {
		g, ok := n.group(part.Group)
		if !ok {
			continue
		}
		for _, w := range part.Writes {
			if n.cfg.Clock.Observe(w.Version) {
				g.Record(Write{Key: string(w.Key), Version: w.Version, Prefix: w.Prefix})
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
	// These come first: writes that begin in the new cohort must know them.
	n.noteReplicas(q, q.Groups)
	if q.Round != 0 {
		n.noteGroups(q)
	}
	if q.PushesLog {
		n.learn("(unreached)", q.Logs, false)
	}
	var a draft
	n.update(func(s *state, now time.Time) { a = s.answer(q, now) })
	if a.Verdict == pb.Verdict_BUSY {
		ctx, cancel := context.WithTimeout(ctx, n.cfg.Timing.Term/4)
		defer cancel()
		if n.awaitCohort(ctx, a.cohort) {
			a.Verdict = pb.Verdict_CONFIRMS
		}
	}
	n.tellReplicas(a.Message, q.Groups)
	n.addJournals(&a, q)
	return proto.Marshal(a.Message)
}

// addJournals adds the journals to the answer to a question.
//
// The writes from just before an absence matter if their owner's journal is missing. So a member
// does not vouch if it has skipped any of them.
func (n *Node) addJournals(a *draft, q *pb.Message) {
	room := journal.Room{Records: maxJournalBytes, Filters: maxFilterBytes}
	var skipped bool
	a.Logs, skipped = n.readJournals(a.Requested, q.Groups, &room)
	if skipped {
		a.Vouches, a.Witness, a.HasPassedLogs = false, false, false
		a.KeptPassedLogs = false
	}
	a.EarlierLogs, skipped = n.readJournals(a.PassedOn, q.Groups, &room)
	for _, part := range a.EarlierLogs {
		if part.Lost != 0 && (part.Filter == nil || !q.TakesFilters) {
			part.Lost, part.Filter = 0, nil // the asker would drop its own values
			skipped = true
		}
	}
	if skipped { // the rest still saves absent members from stale values
		a.CompleteMs = 0
		a.PassesLog = false
	}
}

// readJournals returns the journals for a member with some groups. skipped says that a filter lacks
// writes from before w.Needed.
func (n *Node) readJournals(w journal.Window, groups []uint64, room *journal.Room) (parts []*pb.Log, skipped bool) {
	if w.From.IsZero() {
		return nil, false
	}
	for g := range n.allGroups {
		part, lacksEarlier := g.journal.Read(w, room)
		if part == nil {
			continue
		}
		part.Group = g.hash
		parts = append(parts, part)
		skipped = skipped || (lacksEarlier && part.Filter != nil)
	}
	wasOpen := func(hash uint64) bool {
		g, ok := n.group(hash)
		return ok && g.Opened().Before(w.Needed)
	}
	return append(parts, n.closed.Read(w.Needed, groups, wasOpen)...), skipped
}
