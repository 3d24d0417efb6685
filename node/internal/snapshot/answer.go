package snapshot

import (
	"fmt"
	"math"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/p2pcache/p2pcache/node/internal/snapshot/internal/pb"
)

const (
	// MaxQuestionBytes bounds a question.
	MaxQuestionBytes = 1 << 20

	// anyVersion is the version of a write that replaces each entry of its key. The clock of a
	// member that was excluded has not reached the others, so their later writes may have lower
	// versions.
	anyVersion = math.MaxUint64

	// An answer begins sentTerms early, for the writes that failed while they waited for the
	// asker's exclusion. Those that succeeded were recorded again afterwards.
	sentTerms = 10
)

// span says which part of the history of one process matters for a question.
type span struct {
	from     int64 // members must be known from then on, and writes after then
	sentFrom int64 // writes are reported from then on
	apart    int64 // the asker's entries cannot reflect the writes after then

	// isStranger says that the process may have served in another cluster before from. If it has
	// forgotten writes of that time, they may have replaced any entry that is older.
	isStranger bool
}

// Answer answers the question of another member.
func (n *Node) Answer(question []byte) ([]byte, error) {
	q := new(pb.Question)
	if err := proto.Unmarshal(question, q); err != nil {
		return nil, fmt.Errorf("malformed snapshot request: %w", err)
	}
	return proto.Marshal(n.answer(q))
}

func (n *Node) answer(q *pb.Question) *pb.Answer {
	k, e := n.group(q.Group), n.epoch()
	own, before := n.current(e)
	all, stopped, restores := append([]*pb.Process{own}, before...), now()-q.StoppedNsAgo, n.restores[string(q.Group)]
	a := &pb.Answer{
		Restoring:  slices.ContainsFunc(restores, (*restore).isUnderWay),
		Moving:     n.mayMove(k, restores),
		WentOn:     own.Born < stopped,
		Incomplete: own.ForgottenUntil > stopped, // the asker may not know that it needs that process
	}
	spans := n.spans(all, q)
	if k != nil && q.WantsWrites {
		own.Logs = append(own.Logs, k.journalSince(spans[0].sentFrom, e))
		sortJournals(own)
	}
	for i, p := range all {
		a.Covered = append(a.Covered, p.Self.GetId())
		reportMembers(a, p, spans[i])
		if q.WantsWrites {
			reportWrites(a, journalsOf(p, q.Group), spans[i])
		}
	}
	return a
}

// mayMove reports whether entries of a group may be about to move between members. k is nil if this
// member lacks the group. It will get its share of them if its snapshot has the group, unless it
// has run for so long that its program no longer seems to make that.
func (n *Node) mayMove(k *Keeper, restores []*restore) bool {
	if k == nil {
		return len(restores) > 0 && time.Since(n.born) < patience
	}
	v := k.Store.Members.View()
	return !v.IsListed() || v.HasEarlierPlacements() || slices.ContainsFunc(restores, (*restore).isMoving)
}

// spans returns a span for each process of this member, the latest first. The wall clock may have
// jumped during a restart, so it relies on the order of the processes where it can.
func (n *Node) spans(all []*pb.Process, q *pb.Question) []span {
	term := int64(n.cfg.Authority.Term())
	stopped := now() - q.StoppedNsAgo - term // the question has taken some time
	born := now() - q.BornNsAgo
	lastMet := slices.IndexFunc(all, func(p *pb.Process) bool { return lastSeen(p, q.Identity) != 0 })
	spans := make([]span, len(all))
	for i, p := range all {
		s := &spans[i]
		switch {
		case lastMet < 0:
			*s = span{from: born, apart: born, isStranger: p.Self.GetUntil() > born}
		case i == lastMet:
			s.apart = lastSeen(p, q.Identity)
			s.from = min(s.apart, stopped)
			s.sentFrom = s.from - sentTerms*term
		case i > lastMet:
			from := max(stopped, born)
			*s = span{from: from, sentFrom: from, apart: present}
		}
		// Without views, a member could miss writes at any time, and learn them at any later one.
		if p.Self.GetIdentity() == 0 {
			s.sentFrom, s.apart = 0, present
		}
	}
	return spans
}

func reportMembers(a *pb.Answer, p *pb.Process, s span) {
	if p.Self.GetUntil() < s.from {
		return
	}
	a.Incomplete = a.Incomplete || p.CompleteAfter > s.from
	for _, m := range p.Met {
		if m.Until >= s.from {
			a.Met = append(a.Met, m)
		}
	}
}

func reportWrites(a *pb.Answer, journals []*pb.Log, s span) {
	for _, log := range journals {
		a.Incomplete = a.Incomplete || log.CompleteAfter > s.from
		if s.isStranger && log.CompleteAfter != 0 { // a version is a time
			a.Writes = append(a.Writes, &pb.Write{Prefix: true, Version: uint64(log.CompleteAfter)})
		}
		for _, w := range unpack(log) {
			switch {
			case w.At > s.apart:
				a.Writes = append(a.Writes, &pb.Write{Key: w.Key, Version: anyVersion, Prefix: w.Prefix})
			case w.At >= s.sentFrom:
				a.Writes = append(a.Writes, &pb.Write{Key: w.Key, Version: w.Version, Prefix: w.Prefix})
			}
		}
	}
}
