package membership

import (
	"golang.org/x/time/rate"

	"github.com/p2pcache/p2pcache/membership/internal/filter"
	"github.com/p2pcache/p2pcache/membership/internal/pb"
)

// If the link between two members is cut, memberlist still probes each through the others, and
// gossip takes other paths too. But a request for an acknowledgement and its answer are for one
// member. So a request that gets no answer is also sent through a third member, and answered
// through that one. Otherwise each round would take maxUnackedTime.

// maxForwards limits the messages that wait to be forwarded. Their senders repeat them.
const maxForwards = 64

// forwards holds the messages that other members have asked this one to pass on.
type forwards struct {
	queue chan *pb.Forward
	limit *rate.Limiter // without a key, anybody may ask
}

func newForwards() *forwards {
	return &forwards{queue: make(chan *pb.Forward, maxForwards), limit: filter.NewLimiter()}
}

// add queues a message, or drops it if there are too many.
func (f *forwards) add(message *pb.Forward) {
	if !f.limit.Allow() {
		return
	}
	select {
	case f.queue <- message:
	default:
	}
}

// forwardLoop passes messages on to members, until Close. What it sends has no Forward, so nothing
// is forwarded twice.
func (c *Cluster) forwardLoop() {
	for {
		select {
		case <-c.ctx.Done():
			return
		case message := <-c.forwards.queue:
			c.forward(message)
		}
	}
}

func (c *Cluster) forward(message *pb.Forward) {
	to, known := c.table.member(string(message.GetTo()))
	switch {
	case !known:
	case message.GetGreeting() != nil:
		message.Greeting.Via = []byte(c.cfg.Name)
		c.sendNews(to, &pb.News{Greetings: []*pb.Greeting{message.Greeting}})
	case message.GetAnswer() != nil:
		c.sendNews(to, &pb.News{Answers: []*pb.Answer{message.Answer}})
	}
}

// requestAckIndirectly is requestAck through a member that has answered in this round, if there is
// one.
func (c *Cluster) requestAckIndirectly(m Member, round uint64) {
	via, ok := c.table.anyAcker()
	if ok {
		c.sendNews(via, &pb.News{Forwards: []*pb.Forward{{To: []byte(m.Name), Greeting: c.greeting(round)}}})
	}
}

// answerIndirectly sends an answer through the member that has forwarded the request.
func (c *Cluster) answerIndirectly(to Member, answer *pb.Answer, via string) {
	if m, known := c.table.member(via); known {
		c.sendNews(m, &pb.News{Forwards: []*pb.Forward{{To: []byte(to.Name), Answer: answer}}})
	}
}

// anyAcker returns a random member that has acknowledged this one in the current round.
func (t *table) anyAcker() (Member, bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	var acked []Member
	for name, boot := range t.acks.ackers {
		if m, there := t.others[name]; there && m.Boot == boot {
			acked = append(acked, m)
		}
	}
	if len(acked) == 0 {
		return Member{}, false
	}
	shuffle(acked)
	return acked[0], true
}
