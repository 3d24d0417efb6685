package membership

import (
	"sync"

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
			answer := &pb.Answer{Name: []byte(self.Name), Boot: self.Boot, Knows: m.Boot, Number: m.request.round}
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

	mu      sync.Mutex            // guards the fields below
	pending map[string]ackRequest // by name of the member that asks
	seen    map[string]Member     // members that OnSnapshot has seen, by name
}

// ackRequest is the request of another member.
type ackRequest struct {
	boot  uint64 // of the member that asks
	round uint64
	via   string // the member that has forwarded the request; empty if none has
}

// answerable is the request of a member that OnSnapshot has seen.
type answerable struct {
	Member
	request ackRequest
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
	r.seen = make(map[string]Member, len(members))
	for _, m := range members {
		r.seen[m.Name] = m
	}
	if len(r.pending) > 0 {
		signal(r.wake)
	}
}

// takeAnswerable removes and returns the requests of members that OnSnapshot has seen.
func (r *ackRequests) takeAnswerable() []answerable {
	r.mu.Lock()
	defer r.mu.Unlock()
	var taken []answerable
	for name, request := range r.pending {
		if m, ok := r.seen[name]; ok && m.Boot == request.boot {
			taken = append(taken, answerable{m, request})
			delete(r.pending, name)
		}
	}
	// Requests that cannot be answered must not keep out others. Members that still need an answer
	// ask again.
	if len(r.pending) == maxAckRequests {
		clear(r.pending)
	}
	return taken
}
