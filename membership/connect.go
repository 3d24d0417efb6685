package membership

import (
	"context"
	"errors"
	"fmt"
	"net"
	"sync"
	"time"

	"github.com/rs/zerolog"
	"golang.org/x/time/rate"

	"github.com/p2pcache/p2pcache/internal/clip"
	"github.com/p2pcache/p2pcache/internal/tlsfault"
	"github.com/p2pcache/p2pcache/membership/internal/filter"
	"github.com/p2pcache/p2pcache/membership/internal/pb"
)

const (
	// maxConnects limits the members to which this one connects at a time on request, and the
	// requests that wait.
	maxConnects = 64

	// logFaultAfter is how long attempts must have failed before that is logged.
	logFaultAfter = 1500 * time.Millisecond

	// A failure that comes more than faultExpiry after the last one begins a new fault.
	faultExpiry = 10 * time.Second

	// maxFaults limits the addresses with faults that are remembered.
	maxFaults = 1024
)

var errNotReceived = errors.New("gossip packets to this address get no response")

// connectTimeout limits an attempt to connect to a member. With encryption, that takes four round
// trips, and a profile's ProbeTimeout allows for about two. The member waits for twice as long for
// the report.
func (c *Cluster) connectTimeout() time.Duration {
	return max(minConnectTimeout, 3*c.cfg.Profile.ProbeTimeout)
}

// connectLoop connects to members that ask for it, until Close.
func (c *Cluster) connectLoop() {
	for c.await(c.connectQueue.wake) {
		for name, r, ok := c.connectQueue.next(); ok; name, r, ok = c.connectQueue.next() {
			if c.spawn(func() { c.connectTo(name, r) }) != nil {
				return
			}
		}
	}
}

// connectTo connects to a member and reports the result to it.
func (c *Cluster) connectTo(name string, r connectRequest) {
	defer c.connectQueue.done(name)
	m, known := c.table.member(name)
	if !known || m.Boot != r.boot {
		return // it may be known when it asks again
	}
	if r.number != 0 && !c.keys.isEnabled() && !c.connectQueue.limit.Allow() {
		return // anybody may have sent the request
	}
	var err error
	if !c.connectQueue.wasReached(name, r) {
		due := time.Now().Add(c.lag.Stretch(c.connectTimeout()))
		ctx, cancel := context.WithDeadline(c.ctx, due)
		err = c.cfg.Connect(ctx, m)
		cancel()
		if c.ctx.Err() != nil {
			return
		}
		c.lag.Woke(due)
		if err != nil && (time.Since(due) > stallLimit || c.lag.IsHigh()) {
			return // this process was paused or the cluster is slow, so the member may not be at fault
		}
		c.noteConnect(m, m.HTTPAddr, err)
	}
	if err == nil {
		c.connectQueue.setReached(name, r)
		c.table.setOwnAddrHolder(m)
	}
	report := &pb.ReachReport{Name: []byte(c.Self().Name), Boot: r.boot, Number: r.number}
	if err != nil {
		report.Error = []byte(clip.Text(err.Error(), maxCauseBytes))
	}
	c.sendNews(m, &pb.News{ReachReports: []*pb.ReachReport{report}})
	if r.unanswered {
		c.noteConnect(m, m.GossipAddr, errNotReceived)
	}
}

// noteConnect records whether a member was reached at addr. Repeated failures are logged, once for
// each IP of the member, and for each cause of a failed handshake.
func (c *Cluster) noteConnect(m Member, addr string, err error) {
	if !c.connectQueue.noteFault(addr, err != nil) {
		return
	}
	host, _, _ := net.SplitHostPort(addr) // decodeMember has checked it
	text := "cannot reach a member at " + addr + ", its advertised address; check that address and any firewall in between"
	advice := tlsfault.OfMember(err)
	if advice != "" {
		text = "cannot reach a member at " + addr + ": " + advice
	}
	c.log.once(fmt.Sprintf("out of reach %q %s %s", m.Name, host, advice), logEvent{
		level: zerolog.WarnLevel, cause: "cannot reach a member", name: m.Name, addr: m.GossipAddr, err: err, text: text,
	})
}

// connectRequest asks this member to connect to another one. The number is that of the other's
// check. It is 0 if this member connects without being asked.
type connectRequest struct {
	boot, number uint64
	unanswered   bool // packets to the other member have not arrived
}

// connectQueue holds the members to which this one must connect.
type connectQueue struct {
	wake  chan struct{}
	limit *rate.Limiter // for requests, which anybody may have sent if there is no key

	mu      sync.Mutex // guards the fields below
	pending map[string]connectRequest
	running map[string]bool
	reached map[string]connectRequest // last request of each member that was reached
	faults  map[string]fault          // by address
}

// fault is a series of failures at one address: the times of the first and the last.
type fault struct{ first, last time.Time }

func newConnectQueue() *connectQueue {
	return &connectQueue{
		wake: make(chan struct{}, 1), pending: make(map[string]connectRequest),
		running: make(map[string]bool), reached: make(map[string]connectRequest),
		faults: make(map[string]fault), limit: filter.NewLimiter(),
	}
}

func (q *connectQueue) add(name string, r connectRequest) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if len(name) > maxNameBytes || len(q.pending) == maxConnects {
		return
	}
	if r.number == 0 && q.pending[name].number != 0 {
		return // the other member gets a report anyway
	}
	q.pending[name] = r
	signal(q.wake)
}

// next returns a member to connect to, if there is one. The caller must call done afterwards.
func (q *connectQueue) next() (name string, r connectRequest, ok bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for name, r := range q.pending {
		if !q.running[name] && len(q.running) < maxConnects {
			delete(q.pending, name)
			q.running[name] = true
			return name, r, true
		}
	}
	return "", connectRequest{}, false
}

func (q *connectQueue) done(name string) {
	q.mu.Lock()
	defer q.mu.Unlock()
	delete(q.running, name)
	if len(q.pending) > 0 {
		signal(q.wake)
	}
}

// wasReached reports whether the member was reached for an earlier request of the same check. It
// asks again because the report was late or lost.
func (q *connectQueue) wasReached(name string, r connectRequest) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	last, ok := q.reached[name]
	return ok && r.number != 0 && last.boot == r.boot && last.number == r.number
}

func (q *connectQueue) setReached(name string, r connectRequest) {
	q.mu.Lock()
	defer q.mu.Unlock()
	if len(q.reached) == maxFaults {
		clear(q.reached)
	}
	q.reached[name] = r
}

// noteFault records whether an attempt at addr has failed, and reports whether attempts have failed
// for logFaultAfter.
func (q *connectQueue) noteFault(addr string, fails bool) bool {
	q.mu.Lock()
	defer q.mu.Unlock()
	if !fails {
		delete(q.faults, addr)
		return false
	}
	now, f := time.Now(), q.faults[addr]
	if now.Sub(f.last) > faultExpiry {
		f.first = now
	}
	f.last = now
	if len(q.faults) == maxFaults {
		clear(q.faults)
	}
	q.faults[addr] = f
	return now.Sub(f.first) >= logFaultAfter
}
