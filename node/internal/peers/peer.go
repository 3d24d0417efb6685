package peers

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/cespare/xxhash/v2"

	"github.com/p2pcache/p2pcache/internal/tlsfault"
	"github.com/p2pcache/p2pcache/membership"
	"github.com/p2pcache/p2pcache/node/internal/relay"
	"github.com/p2pcache/p2pcache/node/internal/task"
	"github.com/p2pcache/p2pcache/transport"
)

// Peer is a member as a View knows it: another one, or Self. A nil *Peer is no member.
type Peer struct {
	Member
	*state
}

// Self stands for this member among the holders of a key. It has no name and no connection, so
// only IsSelf may be called on it.
var Self = new(Peer)

// IsSelf reports whether a holder is this member.
func (p *Peer) IsSelf() bool { return p == Self }

// String returns the peer's name.
func (p *Peer) String() string { return p.Name }

// state is the connection to one process of a member, and what was learned about it. Views come and
// go; the state stays until the process is no longer a member.
type state struct {
	set  *Set
	name string
	Process
	joinedAt time.Time // when the peer came into the view

	link    *relay.Link
	breaker breaker
	latency latency

	checking [numReasons]atomic.Bool // the checks that are running
	draining atomic.Bool             // the peer has announced that it leaves
	left     atomic.Bool             // see HasLeft

	refusing atomic.Pointer[time.Time] // since when: see Refusing

	lackedGroup atomic.Bool // the peer has said of some group that it does not have it

	// hadGroups is when the peer last said which groups it has. A reply to an earlier request may
	// say that it lacks one of them.
	hadGroups task.Moment

	answered     atomic.Int32 // a Protocol: see Speaks
	refusedStale task.Moment  // see Offer
	refusedBatch task.Moment  // see OfferBatch

	requests sync.Map                      // group name to *groupOutcomes
	recent   atomic.Pointer[groupOutcomes] // the entry of requests that was used last
}

// Process is what a member gossips about its process.
type Process struct {
	ID       uint64        // membership.Member.Process, or a hash of the name if there is none
	Gossiped uint64        // membership.Member.Process
	Protocol Protocol      // of no meaning on a static list: see Speaks
	Term     time.Duration // membership.Member.Term
	Encrypts bool          // it gossips AuthVersionEncrypts
	boot     uint64        // differs at every start, and each time that the member enters the ring
}

// Entered returns when the process last entered the ring, by its own clock, or else when it
// started. It is of no meaning on a static list.
func (p Process) Entered() time.Time {
	ms, us := p.boot>>20, p.boot>>10&(1<<10-1) // the layout of membership.Member.Boot
	return time.UnixMicro(int64(ms*1000 + us))
}

func processOf(m membership.Member) Process {
	return Process{
		ID: cmp.Or(m.Process, xxhash.Sum64String(m.Name)+m.Boot), Gossiped: m.Process, Protocol: protocolOf(m),
		Term: m.Term, Encrypts: m.AuthVersion >= AuthVersionEncrypts, boot: m.Boot,
	}
}

// Boot returns what tells the peer's process from others with its name. It is 0 in a static list.
func (p *state) Boot() uint64 { return p.boot }

// HasLeft reports whether the peer has announced that it has finished leaving.
func (p *state) HasLeft() bool { return p.left.Load() }

// errNotAsked means that a peer was not asked, because it did not answer lately.
var errNotAsked = errors.New("request not sent: the member has not been responding (circuit breaker open)")

// Ask sends a request, unless the peer did not answer lately. If it fails, another member should be
// asked.
func (p *state) Ask(ctx context.Context, r *transport.Request) (resp transport.Response, err error) {
	err = p.AskInto(ctx, r, &resp)
	return resp, err
}

// AskInto is Ask for callers with memory for the reply: see transport.Client.Exchange.
func (p *state) AskInto(ctx context.Context, r *transport.Request, resp *transport.Response) error {
	if r.CachedOnly && p.checking[isSlow].Load() && !p.breaker.open.Load() {
		return errNotAsked
	}
	return p.askAnyway(ctx, r, resp)
}

// AskAnyway is Ask for a request that only this peer can answer: it also asks a peer that may be
// slow.
func (p *state) AskAnyway(ctx context.Context, r *transport.Request) (resp transport.Response, err error) {
	err = p.askAnyway(ctx, r, &resp)
	return resp, err
}

func (p *state) askAnyway(ctx context.Context, r *transport.Request, resp *transport.Response) error {
	ok, probe := p.breaker.admits()
	if ok {
		return p.DoInto(ctx, r, resp)
	}
	key := r.Key
	if len(r.Keys) > 0 {
		key = r.Keys[0]
	}
	if probe {
		p.startCheck(isDown, r.Group, key)
	}
	return errNotAsked
}

// Do sends a request, and notes its outcome. It fails at once if the peer is no longer a member.
func (p *state) Do(ctx context.Context, r *transport.Request) (resp transport.Response, err error) {
	err = p.DoInto(ctx, r, &resp)
	return resp, err
}

// DoInto is Do for callers with memory for the reply.
func (p *state) DoInto(ctx context.Context, r *transport.Request, resp *transport.Response) error {
	at := r.At
	if at.IsZero() {
		at = time.Now()
	}
	replies := p.breaker.replies.Load()
	return p.note(r, resp, withoutCause(ctx, p.link.Exchange(ctx, r, resp)), at, replies)
}

// DoAll is Do for requests that are sent together: see transport.Client.ExchangeAll.
func (p *state) DoAll(ctx context.Context, calls []transport.Call) {
	at, replies := time.Now(), p.breaker.replies.Load()
	p.link.ExchangeAll(ctx, calls)
	for i := range calls {
		if c := &calls[i]; c.Sent {
			c.Err = p.note(&c.Request, &c.Response, withoutCause(ctx, c.Err), at, replies)
		}
	}
}

// withoutCause returns the error of a request, or that of ctx if the caller has ended ctx with a
// cause of its own. A request fails with that cause, which may be any error, even that of a refused
// connection to the origin. It says nothing about the peer.
func withoutCause(ctx context.Context, err error) error {
	switch {
	case err == nil || ctx.Err() == nil || context.Cause(ctx) == ctx.Err(): //nolint:errorlint // a cause may wrap it
		return err
	case errors.Is(err, transport.ErrNotSent):
		return fmt.Errorf("%w: %w", transport.ErrNotSent, ctx.Err())
	}
	return ctx.Err()
}

// note notes the outcome of a request, and returns err. The request was sent at a time, after so
// many replies.
func (p *state) note(r *transport.Request, resp *transport.Response, err error, at time.Time, replies uint64) error {
	p.Count(r.Group, resp, err)
	p.noteRefusal(err)
	if err == nil {
		if p.breaker.succeeded() {
			p.set.onUp(p.name)
		}
		p.Observe(resp)
		if resp.Code == transport.UnknownGroup || p.lackedGroup.Load() {
			p.set.noteGroup(p, r.Group, resp, at)
		}
		return nil
	}
	took := time.Since(at)
	switch {
	case errors.Is(err, context.Canceled), errors.Is(err, transport.ErrClosed):
	case !errors.Is(err, context.DeadlineExceeded):
		p.fails(took, err)
	// The peer may be paused. But if the request was not for its store alone, its origin may be
	// slow. And if it has answered others meanwhile, it is busy.
	case r.CachedOnly && took >= slowFailure && replies == p.breaker.replies.Load():
		p.startCheck(isSlow, r.Group, r.Key)
	}
	return err
}

// Send sends a request whose outcome does not count for the peer. Unlike Do, it also reaches a peer
// that is no longer a member.
func (p *Peer) Send(ctx context.Context, r transport.Request) (transport.Response, error) {
	var resp transport.Response
	var err error
	if p.set.View().has(p) {
		err = p.link.Exchange(ctx, &r, &resp)
	} else {
		client := p.set.connect(p.Member, p.Process)
		defer client.Close()
		err = client.Exchange(ctx, &r, &resp)
	}
	err = withoutCause(ctx, err)
	p.noteRefusal(err)
	p.Observe(&resp)
	return resp, err
}

// Post is Send without a goroutine: see transport.Client.Post. It counts the request for a group.
func (p *Peer) Post(group string, r *transport.Request, done func(answered bool)) bool {
	return p.link.Post(r, func(resp transport.Response, err error) {
		if err != nil {
			p.link.Suspect()
		}
		p.noteRefusal(err)
		p.Count(group, &resp, err)
		done(err == nil && resp.Code == transport.OK)
	})
}

// Refusing returns how long ago the peer's address first refused a connection after its last reply,
// or 0. If its process has ended, it did so before that.
func (p *state) Refusing() time.Duration {
	if since := p.refusing.Load(); since != nil {
		return time.Since(*since)
	}
	return 0
}

func (p *state) noteRefusal(err error) {
	switch refusing := p.refusing.Load() != nil; {
	case err == nil && refusing:
		p.refusing.Store(nil)
	case err != nil && !refusing && errors.Is(err, syscall.ECONNREFUSED):
		p.refusing.Store(new(time.Now()))
	}
}

// Observe advances the clock past the version in a reply. It drops a version that is too far ahead.
// The sender of a GetMany must call it for each item.
func (p *state) Observe(resp *transport.Response) {
	if !p.set.cfg.Clock.Observe(resp.Version) {
		resp.Version = 0
	}
}

// fails notes a request that failed because of the peer.
func (p *state) fails(took time.Duration, err error) {
	s := p.set
	if !p.breaker.failed(took) {
		return
	}
	if advice := tlsfault.OfMember(err); advice != "" {
		s.cfg.Logger.Warn().Str("member", p.name).Err(err).Msg("handshake with a member failed: " + advice)
		return
	}
	s.cfg.Logger.Warn().Str("member", p.name).Err(err).Msg("member is not responding; failing over its keys to other members")
	if s.IsIsolated() && s.isolationLogged.CompareAndSwap(false, true) {
		s.cfg.Logger.Warn().Msg("most members are not responding; this member may be partitioned from the cluster")
	}
}

// reason is why a peer is checked in the background. Nobody waits for a check.
type reason int

const (
	// isDown: the breaker is open. A reply closes it.
	isDown reason = iota

	// isSlow: a request that the peer answers from its store alone got no reply for a while. The
	// peer may be paused. A peer that is only slow must not count as failed: while it is not asked,
	// others load its keys again.
	isSlow

	// isStalled: another replica has answered in the peer's place. It does so until the check ends.
	isStalled
	numReasons
)

// checkTimeouts bound the checks. A stalled peer has the shortest, because another replica has its
// keys too.
var checkTimeouts = [numReasons]time.Duration{isDown: time.Second, isSlow: 500 * time.Millisecond, isStalled: 200 * time.Millisecond}

// startCheck starts to check whether the peer answers. For a peer that is still asked, it does
// nothing if the breaker has opened meanwhile, or if such a check is running. The breaker itself
// admits one check at a time.
func (p *state) startCheck(why reason, group, key string) {
	if why != isDown && (p.breaker.open.Load() || !p.checking[why].CompareAndSwap(false, true)) {
		return
	}
	started := p.set.cfg.Tasks.Go(func() {
		defer p.checking[why].Store(false)
		ctx, cancel := context.WithTimeout(p.set.cfg.Context, checkTimeouts[why])
		defer cancel()
		_, err := p.Do(ctx, PeekRequest(group, key, 0))
		switch {
		case why == isDown && err != nil:
			p.breaker.probed(!p.set.IsIsolated())
		case why != isDown && errors.Is(err, context.DeadlineExceeded):
			p.fails(checkTimeouts[why], err)
		case why == isSlow && err == nil:
			p.set.cfg.OnUp()
		}
	})
	if !started {
		p.checking[why].Store(false)
	}
}

// PeekRequest returns the request for what a peer holds of a key, which the peer answers from its
// store alone. maxReply is transport.Request.MaxReply.
func PeekRequest(group, key string, maxReply int) *transport.Request {
	return &transport.Request{Op: transport.Get, Group: group, Key: key, Peer: true, CachedOnly: true, MaxReply: maxReply}
}

// IsIsolated reports whether most peers do not answer. Then it is most likely this node that is cut
// off. It does not keep what it loads in place of the owners as its own, and it goes on probing
// them often. With a single peer, there is no telling, and IsIsolated returns false.
func (s *Set) IsIsolated() bool {
	others := s.View().Others
	failing := 0
	for _, p := range others {
		if p.breaker.open.Load() {
			failing++
		}
	}
	return len(others) > 1 && 2*failing > len(others)
}

// onUp logs that a peer is asked again.
func (s *Set) onUp(name string) {
	s.cfg.OnUp()
	s.cfg.Logger.Info().Str("member", name).Msg("member is responding again")
	if !s.IsIsolated() && s.isolationLogged.CompareAndSwap(true, false) {
		s.cfg.Logger.Info().Msg("most members are responding again")
	}
}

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
