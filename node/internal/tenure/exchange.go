package tenure

import (
	"context"
	"errors"
	"fmt"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/p2pcache/p2pcache/node/internal/tenure/internal/pb"
)

const (
	// MaxQuestionBytes bounds a question. That is enough for 100,000 groups.
	MaxQuestionBytes = 1 << 20

	// These bound the writes and the filters in one answer.
	maxLogBytes    = 32 << 20
	maxFilterBytes = 16 << 20

	// maxPushedBytes bounds each of the two in a question.
	maxPushedBytes = MaxQuestionBytes / 4

	// Answers above smallAnswerBytes are decoded one at a time. A decoded log takes five times its
	// size, and all members send theirs at once.
	smallAnswerBytes = 64 << 10

	// askTerms bounds the time for one answer. It is long, because a large log needs time, and a
	// question that is repeated costs a slow member more than one that is waited for.
	askTerms = 10
)

// ask sends a question, and applies the logs in its answer.
func (n *Node) ask(q question) {
	n.awaitYield(n.cfg.Context)
	q.message.TakesFilters = true
	n.tellGroups(q.message)
	q.message.Logs, _ = n.readLogs(q.pushed, nil, &room{maxPushedBytes, maxPushedBytes})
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
	n.noteReplicas(a, q.message.Groups)
	n.keepFilters(a.EarlierLogs)
	complete := true
	if logs := append(a.Logs, a.EarlierLogs...); len(logs) > 0 {
		n.change(func(s *state, _ time.Time) { s.reading(q) })
		complete = n.learn(logs, q.message.WasAlone && !q.message.Inherited)
		n.keepWrites(a.EarlierLogs)
	}
	n.update(func(s *state, now time.Time) {
		s.answered(q, a, now)
		if !complete {
			s.doubt.completeSince = now
		}
	})
}

func (n *Node) exchange(q question) (answer []byte, err error) {
	ctx, cancel := context.WithTimeout(n.cfg.Context, askTerms*n.Term())
	defer cancel()
	question, _ := proto.Marshal(q.message) // cannot fail: a Message has no strings
	return q.to.Ask(ctx, question)
}

func parse(b []byte) (*pb.Message, error) {
	m := new(pb.Message)
	if err := proto.Unmarshal(b, m); err != nil {
		return nil, fmt.Errorf("malformed message: %w", err)
	}
	return m, nil
}

// learn applies logs, and reports whether they are complete. If the member was alone, only what it
// got alone can be old, and not what others hand over to it.
func (n *Node) learn(logs []*pb.Log, wasAlone bool) (complete bool) {
	complete, kept := true, uint64(0)
	if wasAlone {
		kept = n.started.Load()
	}
	for _, part := range logs {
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
				writes = append(writes, Write{string(w.Key), w.Version, w.Prefix})
			}
		}
		g.cfg.Store.Learn(n.cfg.Context, writes)
	}
	return complete
}

// dropLost drops the values that the missing writes of a log may have replaced.
func (g *Group) dropLost(part *pb.Log, kept uint64) {
	warning := g.node.cfg.Logger.Warn().Str("group", g.cfg.Name)
	if keys := decodeFilter(part.Filter); keys != nil {
		warning.Msg("more writes were missed than the journal has room for: dropping the keys that may be among them")
		g.cfg.Store.Drop(kept, part.Lost, keys.has)
		return
	}
	warning.Msg("more writes were missed than the journal has room for, or its group was closed: dropping older values")
	g.cfg.Store.Drop(kept, part.Lost, anyKey)
}

func anyKey(string) bool { return true }

// keepFilters moves the filters of logs that are passed on into this member's logs. This member has
// not missed their writes, so it drops nothing for them.
func (n *Node) keepFilters(earlier []*pb.Log) {
	for _, part := range earlier {
		g, ok := n.group(part.Group)
		if keys := decodeFilter(part.Filter); ok && keys != nil {
			now := n.now()
			grown, ok := g.log.addKeys(keys, part.Lost, now)
			g.reserve(grown)
			if !ok {
				g.lose(part.Lost, now)
			}
			part.Lost = 0
		}
	}
}

// keepWrites adds the writes of logs that are passed on to this member's logs. Store.Learn leaves
// out those that it knows, but it may know them only from the values that were handed over.
func (n *Node) keepWrites(earlier []*pb.Log) {
	for _, part := range earlier {
		g, ok := n.group(part.Group)
		if !ok {
			continue
		}
		for _, w := range part.Writes {
			if n.cfg.Clock.Observe(w.Version) {
				g.Log(Write{string(w.Key), w.Version, w.Prefix})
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
		return nil, errors.New("the question has no sender")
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
		n.learn(q.Logs, false)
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
	n.addLogs(&a, q)
	return proto.Marshal(a.Message)
}

// addLogs adds the logs to the answer to a question.
//
// The writes from just before an absence matter if their owner's log is missing: see earlierTerms.
// So a member does not vouch if its filter lacks them.
func (n *Node) addLogs(a *draft, q *pb.Message) {
	left := room{maxLogBytes, maxFilterBytes}
	var gap bool
	if a.Logs, gap = n.readLogs(a.logs, q.Groups, &left); gap {
		a.Vouches, a.Witness, a.HasPassedLogs = false, false, false
	}
	a.EarlierLogs, gap = n.readLogs(a.earlierLogs, q.Groups, &left)
	for _, part := range a.EarlierLogs {
		if part.Lost != 0 && (part.Filter == nil || !q.TakesFilters) {
			part.Lost, part.Filter = 0, nil // the asker would drop its own values
			gap = true
		}
	}
	if gap { // the rest still saves those that are away from stale values
		a.CompleteMs, a.PassesLog = 0, false
	}
}

// readLogs returns the logs for a member with some groups. gap says that a filter lacks writes from
// before w.needed.
func (n *Node) readLogs(w window, groups []uint64, left *room) (logs []*pb.Log, gap bool) {
	if w.from.IsZero() {
		return nil, false
	}
	for g := range n.allGroups {
		if part, skipped := g.log.read(w, left); part != nil {
			part.Group = g.hash
			logs, gap = append(logs, part), gap || skipped && part.Filter != nil
		}
	}
	return append(logs, n.readClosed(w.needed, groups)...), gap
}
