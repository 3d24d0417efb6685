package snapshot

import (
	"cmp"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/p2pcache/p2pcache/node/internal/peers"
	"github.com/p2pcache/p2pcache/node/internal/snapshot/internal/pb"
	"github.com/p2pcache/p2pcache/node/internal/tenure"
)

const (
	// MaxQuestionBytes bounds a question.
	MaxQuestionBytes = 1 << 10

	// maxMet is how many processes are remembered that have gone.
	maxMet = 4096

	// maxBefore is for how many earlier processes a member answers.
	maxBefore = 4

	// present is the Member.Until of a member in the view.
	present = math.MaxInt64
)

// history is what a process knows besides its logs.
type history struct {
	self          *pb.Member
	born          int64
	met           map[uint64]*pb.Member // by ID; a Member is replaced, never changed
	completeAfter int64                 // of met
	before        []*pb.Process         // from the snapshot, the latest first
}

// slack is how long before a member began to leave it may have missed a write, in ns. That is as in
// package tenure.
func (n *Node) slack() int64 { return int64(3 * n.cfg.Tenure.Term()) }

// SetView must be called after each change of the cluster. self is the ID of this process, or 0
// if it has none.
func (n *Node) SetView(self uint64, v *peers.View) {
	n.mu.Lock()
	defer n.mu.Unlock()
	h, inView := &n.history, make(map[uint64]bool, len(v.Others))
	h.self = &pb.Member{Id: cmp.Or(self, h.self.Id), Name: []byte(v.Me.Name), Until: present}
	for _, p := range v.Others {
		if inView[p.ID] = true; h.met[p.ID].GetUntil() != present {
			h.met[p.ID] = &pb.Member{Id: p.ID, Name: []byte(p.Name), Until: present}
		}
	}
	var oldest *pb.Member
	for id, m := range h.met {
		if m.Until == present && !inView[id] {
			h.met[id] = &pb.Member{Id: id, Name: m.Name, Until: now()}
		} else if oldest == nil || m.Until < oldest.Until {
			oldest = m
		}
	}
	if oldest != nil && len(h.met) > len(v.Others)+maxMet {
		h.completeAfter = oldest.Until
		delete(h.met, oldest.Id)
	}
}

// Add must be called before a group takes writes.
func (n *Node) Add(g *Group) {
	n.mu.Lock()
	n.groups[g.Name] = g
	n.mu.Unlock()
	if r := n.restores[g.Name]; r != nil && r.begun.CompareAndSwap(false, true) {
		r.waitUntil.Store(now() + int64(patience))
		g.restore.Store(r)
	}
}

// Remove must be called when a group is closed, after tenure.Group.Close.
func (n *Node) Remove(g *Group) {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.groups[g.Name] == g { // there may be a new one of its name
		delete(n.groups, g.Name)
	}
}

func (n *Node) allGroups() []*Group {
	n.mu.Lock()
	defer n.mu.Unlock()
	return slices.SortedFunc(maps.Values(n.groups), func(a, b *Group) int { return strings.Compare(a.Name, b.Name) })
}

// logSince returns a group's log from a time on.
func (g *Group) logSince(from int64) *pb.Log {
	at := now()
	log := &pb.Log{Group: []byte(g.Name)}
	lostAgo, lost := g.Tenure.Recent(time.Duration(at-from), func(key []byte, version uint64, prefix bool, ago time.Duration) {
		log.Writes = append(log.Writes, &pb.Write{Key: key, Version: version, Prefix: prefix, At: at - int64(ago)})
	})
	if lost {
		log.CompleteAfter = at - int64(lostAgo)
	}
	return log
}

// spreadUnshared spreads the writes of the last process, if that has met nobody, unlike one before
// it. A member that has stopped later may have restored its snapshot without them.
func (g *Group) spreadUnshared(before []*pb.Process) {
	hasMet := func(p *pb.Process) bool { return len(p.Met) > 0 }
	if hasMet(before[0]) || !slices.ContainsFunc(before, hasMet) {
		return
	}
	var writes []tenure.Write
	for _, log := range before[0].Logs {
		for _, w := range log.Writes {
			if string(log.Group) == g.Name {
				writes = append(writes, tenure.Write{Key: string(w.Key), Version: w.Version, Prefix: w.Prefix})
			}
		}
	}
	if len(writes) > 0 {
		g.Tenure.Spread(g.Context, writes)
	}
}

// current returns this process with the logs of its closed groups, and the earlier ones. Get the
// open groups first, or a group that closes meanwhile is missed.
func (n *Node) current() (own *pb.Process, before []*pb.Process) {
	n.mu.Lock()
	defer n.mu.Unlock()
	h := &n.history
	own = &pb.Process{Self: h.self, Born: h.born, Met: slices.Collect(maps.Values(h.met)), CompleteAfter: h.completeAfter}
	at := now()
	for name, ago := range n.cfg.Tenure.ClosedLogs() {
		if name == "" {
			own.CompleteAfter = max(own.CompleteAfter, at-int64(ago))
		} else {
			own.Logs = append(own.Logs, &pb.Log{Group: []byte(name), CompleteAfter: at - int64(ago)})
		}
	}
	return own, h.before
}

// processes returns what a snapshot has of this process and the earlier ones. A member that has
// disappeared counts as present, unless it is known to have ended: it may have gone on elsewhere.
func (n *Node) processes(stopped int64) []*pb.Process {
	groups := n.allGroups()
	own, before := n.current()
	end, from, unsure := now(), stopped, n.cfg.Tenure.MayBeRunning()
	own.Self = &pb.Member{Id: own.Self.GetId(), Name: own.Self.GetName(), Until: end}
	for i, m := range own.Met {
		if since(m.Until) < n.cfg.MaxAge { // it may come back with a snapshot
			from = min(from, m.Until)
		}
		if m.Until == present || unsure[m.Id] {
			own.Met[i] = &pb.Member{Id: m.Id, Name: m.Name, Until: present}
		}
	}
	from -= int64(n.cfg.DrainTimeout) + n.slack()
	if len(before) > 0 { // members that have stopped with the last process may still come back
		from = own.Born
	} else if from > own.Born {
		own.CompleteAfter = max(own.CompleteAfter, from)
	}
	for _, g := range groups {
		own.Logs = append(own.Logs, g.logSince(from))
	}
	return append([]*pb.Process{own}, before[:min(len(before), maxBefore-1)]...)
}

// Answer answers the question of another member.
func (n *Node) Answer(question []byte) ([]byte, error) {
	q := new(pb.Question)
	if err := proto.Unmarshal(question, q); err != nil {
		return nil, fmt.Errorf("malformed question: %w", err)
	}
	return proto.Marshal(n.answer(q))
}

func (n *Node) answer(q *pb.Question) *pb.Answer {
	n.mu.Lock()
	g := n.groups[string(q.Group)]
	n.mu.Unlock()
	own, before := n.current()
	stopped := now() - q.StoppedNsAgo
	a := &pb.Answer{Restoring: n.restores[string(q.Group)].isUnderWay(), WentOn: own.Born < stopped}
	if from, _ := relevantFrom(own, q, stopped); g != nil && q.WantsWrites {
		own.Logs = append(own.Logs, g.logSince(from-n.slack()))
	}
	var covered []uint64
	for _, p := range append([]*pb.Process{own}, before...) {
		if p.Self.GetUntil() < stopped-n.slack() {
			break
		}
		from, wasThere := relevantFrom(p, q, stopped)
		n.report(a, p, q, from, wasThere)
		if covered = append(covered, p.Self.GetId()); wasThere || !q.Static {
			a.Covered = covered
		}
		if wasThere {
			break
		}
	}
	return a
}

// relevantFrom returns from when on the past of a process matters for a question, and whether the
// process was there when the asker stopped. The time of day may have jumped during a restart. So
// this relies on it only if it must, and errs towards an earlier time.
func relevantFrom(p *pb.Process, q *pb.Question, stopped int64) (from int64, wasThere bool) {
	i := slices.IndexFunc(p.Met, func(m *pb.Member) bool { return m.Id == q.StoppedId })
	switch {
	case q.Static:
		return max(stopped, p.Born), p.Born < stopped
	case p.Self.GetId() == q.StoppedId:
		return stopped, true
	case i >= 0:
		return min(stopped, p.Met[i].Until), true
	}
	return p.Born, false
}

// report adds to an answer what a process has seen from a time on.
func (n *Node) report(a *pb.Answer, p *pb.Process, q *pb.Question, from int64, wasThere bool) {
	a.Incomplete = a.Incomplete || p.CompleteAfter >= from
	for _, m := range p.Met {
		if m.Until >= from {
			a.Met = append(a.Met, m)
		}
	}
	for _, log := range p.Logs {
		if !q.WantsWrites || string(log.Group) != string(q.Group) {
			continue
		}
		a.Incomplete = a.Incomplete || log.CompleteAfter >= from
		for _, w := range log.Writes {
			if w.At < from-n.slack() {
				continue
			}
			told := &pb.Write{Key: w.Key, Version: w.Version, Prefix: w.Prefix}
			if a.Writes = append(a.Writes, told); !wasThere {
				told.At = w.At
			}
		}
	}
}
