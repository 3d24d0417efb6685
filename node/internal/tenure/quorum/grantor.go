package quorum

import (
	"maps"
	"time"

	"github.com/p2pcache/p2pcache/node/internal/tenure/internal/pb"
	"github.com/p2pcache/p2pcache/node/internal/tenure/roster"
)

const (
	// consentFor is how long a consent counts, from when its poll was sent. The process gets no
	// grant for as long. It must be less than the shortest grant, so that no member can both grant
	// and consent within it.
	consentFor = time.Second

	// streakFor is how long a streak is remembered after its last grant.
	streakFor = time.Hour
)

// GrantOf returns how long a grant to a member with a term lasts. That covers its own lease of one
// term, the near-cache leases of half a term that it may give until the end, and late timers.
func GrantOf(term time.Duration) time.Duration { return term + term/2 + term/4 }

// Grantor answers the polls of other members.
type Grantor struct {
	r       *roster.Roster
	started time.Time
	streaks uint64 // the last one that has begun
	grants  map[roster.ID]*grant
}

// grant is what this member has promised to another process, or about it.
type grant struct {
	streak uint64 // 0 after a consent to its exclusion
	until  time.Time
	termMs uint32

	isLapsed     bool      // it had no lease when it last asked
	refusedUntil time.Time // it gets no grant before
}

func newGrantor(r *roster.Roster, now time.Time) Grantor {
	return Grantor{r: r, started: now, grants: make(map[roster.ID]*grant)}
}

// Answer answers a request.
func (g *Grantor) Answer(request *pb.LeaseRequest, now time.Time) *pb.LeaseReply {
	reply := &pb.LeaseReply{Streak: g.grant(request, now)}
	if reply.Streak == 0 {
		return reply
	}
	for _, target := range request.Exclude {
		if g.consent(target, now) {
			reply.Excluded = append(reply.Excluded, target.Id)
		}
	}
	if !request.Lapsed {
		return reply
	}
	for id, other := range g.grants {
		if now.Before(other.until) && uint64(id) != request.From {
			reply.Grantees = append(reply.Grantees, &pb.Member{Id: uint64(id), TermMs: other.termMs})
		}
	}
	return reply
}

// grant returns the streak of a new grant, or 0 if it is refused.
func (g *Grantor) grant(request *pb.LeaseRequest, now time.Time) (streak uint64) {
	id := roster.ID(request.From)
	if !g.isInView(id) {
		return 0
	}
	last := g.grantOf(id)
	last.isLapsed = request.Lapsed
	if now.Before(last.refusedUntil) {
		return 0
	}
	if last.streak == 0 {
		g.streaks++
		last.streak = g.streaks
	}
	last.termMs = request.TermMs
	last.until = now.Add(GrantOf(pb.Duration(uint64(request.TermMs))))
	return last.streak
}

// consent reports whether a process may be excluded, as far as this member is concerned.
//
// This member agrees unless the process is in its view, and keeps a lease with its help. So two
// members that cannot reach each other do not exclude each other in turn. Once it agrees, it grants
// no more, and consents when its earlier grants have ended. A new process waits as long for the
// grants of the one that it may have replaced.
func (g *Grantor) consent(target *pb.Member, now time.Time) bool {
	id := roster.ID(target.Id)
	if id == g.r.View.Self.ID {
		return false
	}
	last := g.grantOf(id)
	isGranted := now.Before(last.until)
	if isGranted && g.isInView(id) && !last.isLapsed {
		return false
	}
	last.refusedUntil = now.Add(consentFor)
	isNew := now.Sub(g.started) < GrantOf(pb.Duration(uint64(target.TermMs)))+consentFor
	if isGranted || isNew {
		return false
	}
	last.streak = 0
	return true
}

func (g *Grantor) isInView(id roster.ID) bool {
	p := g.r.Peers[id]
	return p != nil && p.InView()
}

func (g *Grantor) grantOf(id roster.ID) *grant {
	if g.grants[id] == nil {
		g.grants[id] = new(grant)
	}
	return g.grants[id]
}

// Expire forgets the processes to which this member has no obligation any more. To forget a streak
// is safe: its process may then have to begin a new lease.
func (g *Grantor) Expire(now time.Time) {
	maps.DeleteFunc(g.grants, func(id roster.ID, last *grant) bool {
		isBinding := now.Before(last.until) || now.Before(last.refusedUntil)
		mayContinue := last.streak != 0 && g.r.Peers[id] != nil && now.Sub(last.until) < streakFor
		return !isBinding && !mayContinue
	})
}
