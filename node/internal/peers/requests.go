package peers

import (
	"context"
	"errors"
	"sync/atomic"

	"github.com/p2pcache/p2pcache/transport"
)

// Requests is the number of requests to one peer with the same outcome.
type Requests struct {
	Peer  string // the member's name
	Code  string // such as "ok" or "not-found"; "no-reply" if there was no reply
	Count uint64
}

// outcomes counts requests by the code of their reply. The last element counts those without a
// reply.
type outcomes []atomic.Uint64

// groupOutcomes are the outcomes of the requests for one group.
type groupOutcomes struct {
	group    string
	outcomes outcomes
}

// counts returns the outcomes of the requests for a group. They are kept only while it is open.
func (p *state) counts(group string) outcomes {
	if c := p.recent.Load(); c != nil && c.group == group {
		return c.outcomes
	}
	c, ok := p.requests.Load(group)
	if !ok {
		c, _ = p.requests.LoadOrStore(group, &groupOutcomes{group, make(outcomes, len(transport.Codes())+1)})
	}
	p.recent.Store(c.(*groupOutcomes))
	if _, open := p.set.groups.Load(group); !open { // last: Close may run at any moment
		p.forgetCounts(group)
	}
	return c.(*groupOutcomes).outcomes
}

func (p *state) forgetCounts(group string) {
	p.requests.Delete(group)
	p.recent.Store(nil)
}

// forgetCounts forgets the outcomes of the requests for a group that is closed.
func (s *Set) forgetCounts(group string) {
	v := s.View()
	for _, p := range v.Others {
		p.forgetCounts(group)
	}
	for _, p := range v.RecentlyFailed() {
		p.forgetCounts(group)
	}
}

// Count counts a request for a group, unless that is empty or the caller has cancelled it. Send
// leaves that to its caller.
func (p *state) Count(group string, resp *transport.Response, err error) {
	if group == "" || errors.Is(err, context.Canceled) {
		return
	}
	counts := p.counts(group)
	if err != nil {
		counts[len(counts)-1].Add(1)
	} else {
		counts[resp.Code].Add(1)
	}
}

// Requests returns the outcomes of this node's requests for a group to the current members.
func (v *View) Requests(group string) []Requests {
	var list []Requests
	codes := transport.Codes()
	for _, p := range v.Others {
		counts, ok := p.requests.Load(group)
		if !ok {
			continue
		}
		for i := range counts.(*groupOutcomes).outcomes {
			code := "no-reply"
			if i < len(codes) {
				code = codes[i].String()
			}
			if n := counts.(*groupOutcomes).outcomes[i].Load(); n > 0 {
				list = append(list, Requests{Peer: p.name, Code: code, Count: n})
			}
		}
	}
	return list
}
