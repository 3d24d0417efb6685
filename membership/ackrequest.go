package membership

import (
	"sync"
	"time"

	"github.com/hashicorp/memberlist"

	"github.com/p2pcache/p2pcache/membership/internal/pb"
)

// maxAckRequests limits the requests that wait. Members whose request was dropped ask again.
const maxAckRequests = 256

// ackLoop acknowledges members that have asked for it, until Close.
func (c *Cluster) ackLoop() {
	for c.await(c.ackRequests.wake) {
		self := c.Self()
		for _, m := range c.ackRequests.takeAnswerable() {
			answer := &pb.Answer{
				Name: []byte(self.Name), Boot: self.Boot, Knows: m.Boot, ForMs: uint64(time.Since(m.since).Milliseconds()),
				Number: m.request.round,
			}
			c.sendNews(m.Member, &pb.News{Answers: []*pb.Answer{answer}})
			c.answerIndirectly(m.Member, answer, m.request.via)
		}
	}
}

// requestAck asks m to acknowledge this member in the given round.
func (c *Cluster) requestAck(m Member, round uint64) {
	c.sendNews(m, &pb.News{Greetings: []*pb.Greeting{c.greeting(round)}})
}

func (c *Cluster) greeting(round uint64) *pb.Greeting {
	self := c.Self()
	return &pb.Greeting{Name: []byte(self.Name), Boot: self.Boot, Number: round}
}

// sendNews sends a packet to one member. It may get lost.
func (c *Cluster) sendNews(to Member, news *pb.News) {
	_ = c.list.SendToAddress(memberlist.Address{Addr: to.GossipAddr, Name: to.Name}, encodeNews(news))
}

// ackRequests holds requests of other members to acknowledge them. Each waits until OnSnapshot has
// returned for a snapshot that contains the member.
type ackRequests struct {
	// wake has an element if there may be a request to answer.
	wake chan struct{}

	mu         sync.Mutex            // guards the fields below
	pending    map[string]ackRequest // by name of the member that asks
	seen       map[string]seenMember // members that OnSnapshot has seen, by name
	seenOthers bool                  // OnSnapshot has seen other members
}

// ackRequest is the request of another member.
type ackRequest struct {
	boot  uint64 // of the member that asks
	round uint64
	via   string // the member that has forwarded the request; empty if none has
}

// seenMember is a member that OnSnapshot has seen, and since when. For the first others that it
// saw, since is zero: this member has not told anybody anything before, so they have missed
// nothing.
type seenMember struct {
	Member
	since   time.Time
	request ackRequest // the one to answer
}

func newAckRequests() *ackRequests {
	return &ackRequests{wake: make(chan struct{}, 1), pending: make(map[string]ackRequest)}
}

// add adds the request of a member.
func (r *ackRequests) add(name string, request ackRequest) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if max(len(name), len(request.via)) <= maxNameBytes && len(r.pending) < maxAckRequests {
		r.pending[name] = request
		signal(r.wake)
	}
}

// setSeen is called with the members of a snapshot when OnSnapshot has returned.
func (r *ackRequests) setSeen(members []Member) {
	r.mu.Lock()
	defer r.mu.Unlock()
	seen := make(map[string]seenMember, len(members))
	for _, m := range members {
		s := seenMember{Member: m}
		if was, ok := r.seen[m.Name]; ok && was.Boot == m.Boot {
			s.since = was.since
		} else if r.seenOthers {
			s.since = time.Now()
		}
		seen[m.Name] = s
	}
	r.seen, r.seenOthers = seen, r.seenOthers || len(seen) > 1
	if len(r.pending) > 0 {
		signal(r.wake)
	}
}

// takeAnswerable removes and returns the requests of members that OnSnapshot has seen.
func (r *ackRequests) takeAnswerable() []seenMember {
	r.mu.Lock()
	defer r.mu.Unlock()
	var answerable []seenMember
	for name, request := range r.pending {
		if a, ok := r.seen[name]; ok && a.Boot == request.boot {
			a.request = request
			answerable = append(answerable, a)
			delete(r.pending, name)
		}
	}
	// Requests that cannot be answered must not keep out others. Members that still need an answer
	// ask again.
	if len(r.pending) == maxAckRequests {
		clear(r.pending)
	}
	return answerable
}
