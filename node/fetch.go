package node

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/p2pcache/p2pcache/node/internal/expiry"
	"github.com/p2pcache/p2pcache/node/internal/hlc"
	"github.com/p2pcache/p2pcache/node/internal/keystate"
	"github.com/p2pcache/p2pcache/node/internal/load"
	"github.com/p2pcache/p2pcache/node/internal/message"
	"github.com/p2pcache/p2pcache/node/internal/nearcache"
	"github.com/p2pcache/p2pcache/node/internal/peers"
	"github.com/p2pcache/p2pcache/node/internal/task"
	"github.com/p2pcache/p2pcache/node/internal/visibility"
	"github.com/p2pcache/p2pcache/transport"
)

// fetch is the state of one attempt to get a key from other members, within a fetch flight.
//
// Its methods use little stack, and pass large structs by pointer. Hundreds of callers wait at a
// time, and the CPU's cache must have room for the stacks of all.
type fetch struct {
	*keystate.Fetch
	group *Group

	view     *peers.View // the view from which the holders are chosen
	passed   int         // number of holders already tried without success
	restarts int         // number of times that the fetch has started over with the same holders
	asked    bool        // a request was sent, so Began is no longer the present time
	declined time.Time   // when a member first denied owning the key
	withheld error       // a reply that the key may exist, but cannot be read
}

// fetch asks the key's owner, and then its replicas, which seldom load it. If none
// has a value, it waits for a moment for the next owner. At last it reads through. A peer whose
// circuit breaker is open is skipped without a request: see peers.Peer.Ask.
func (g *Group) fetch(ctx context.Context, of *keystate.Fetch) {
	f := fetch{Fetch: of, group: g}
	if f.findCopy(ctx) {
		return
	}
	if g.options.OnFetch != nil {
		g.options.OnFetch(ctx)
	}
	f.view = g.members.View()
	for {
		holder, replica := f.nextHolder()
		if holder.IsSelf() && !f.startOver(ctx) {
			break
		}
		if holder.IsSelf() {
			continue
		}
		next := f.askHolder(ctx, holder, replica)
		if next == accept {
			return
		}
		if err := expired(ctx, f.Deadline); err != nil {
			f.From, f.Err = keystate.FromPeerLoad, g.loadError(err)
			return
		}
		f.passOver(next)
	}
	g.loadHere(ctx, of)
	if message.IsUnreachable(f.Err) && f.withheld != nil {
		f.Err = f.withheld
	}
}

// findCopy answers the fetch from the local store, and reports whether it could. Another fetch may
// have just stored a copy, or the lease of an existing copy may only need a renewal.
func (f *fetch) findCopy(ctx context.Context) bool {
	g := f.group
	if !g.near.AwaitCopy(ctx, f.Key) {
		return false
	}
	read := time.Now()
	var v visibility.Verdict
	if !g.store.PeekChecked(f.Key, &v) || v.Stage == expiry.Stale || v.Moved {
		return false
	}
	v.Answer(&f.Answer)
	f.Until = read
	return true
}

// nextHolder returns the next holder to ask, or peers.Self if this node is the owner or none is
// left. If the holder after that is on another member, it is returned too, for hedging.
func (f *fetch) nextHolder() (holder, replica *peers.Peer) {
	var few [4]*peers.Peer
	holders := holdersToAsk(f.view, few[:0], f.Hash)
	holders = holders[min(f.passed, len(holders)):]
	switch len(holders) {
	case 0:
		return peers.Self, nil
	case 1:
		return holders[0], nil
	}
	return holders[0], holders[1]
}

// holdersToAsk appends the members that a fetch of a key with this hash asks, in order.
func holdersToAsk(v *peers.View, dst []*peers.Peer, hash uint64) []*peers.Peer {
	holders := v.AppendHolders(dst, hash)
	if len(holders) == 0 || holders[0].IsSelf() {
		return nil
	}
	if i := slices.Index(holders, peers.Self); i > 0 { // peers.WithoutSelf would move dst to the heap
		return append(holders[:i], holders[i+1:]...)
	}
	return holders
}

// passOver advances past a holder that gave no usable reply. If the keys have moved, the fetch
// restarts on the current view. In a group with an origin, it skips the remaining holders once
// isLate is true, so that the local load has enough time.
func (f *fetch) passOver(why step) {
	g := f.group
	f.passed++
	if later := g.members.View(); why == awaitRing || !later.HasSamePlacement(f.view) {
		f.view, f.passed = later, 0
	}
	if (g.cfg.Load != nil && f.isLate()) || !g.node.authority.IsInCluster() {
		f.passed = f.view.Replicas
	}
}

// startOver reports whether the fetch must restart, because the key has another owner now.
func (f *fetch) startOver(ctx context.Context) bool {
	g := f.group
	if f.withheld != nil || !g.awaitNextOwner(ctx, f.Since, f.view, f.Key) {
		return false
	}
	later := g.members.View()
	if later.HasSamePlacement(f.view) {
		f.restarts++
		if f.restarts == g.options.MaxAttempts {
			return false
		}
	}
	f.view, f.passed = later, 0
	return true
}

const (
	// excludedWithin is how many terms after its first failure an owner is excluded, even if
	// gossip does not declare it dead.
	excludedWithin = 7

	// nextOwnerPoll is how often awaitNextOwner looks whether the owner answers again.
	nextOwnerPoll = 50 * time.Millisecond
)

// awaitNextOwner is called after the holders of a key in v have not answered a call,
// which began at the time since. It waits while another owner is about to come, and reports whether
// the call should ask again. Otherwise each member would read the keys through meanwhile.
func (g *Group) awaitNextOwner(ctx context.Context, since time.Time, v *peers.View, key string) bool {
	if g.cfg.Load != nil && g.loads.HasStaleValue(key) { // it may be due before the owner is excluded
		return false
	}
	hash := g.space.Hash(key)
	auth, owner := &g.node.authority, v.Owner(hash)
	if owner.IsSelf() {
		return !g.loads.AwaitActing(ctx, since, hash) && g.isElsewhere(hash)
	}
	ctx, cancel := g.loads.Patience(ctx, since)
	defer cancel()
	for began := time.Now(); ctx.Err() == nil; {
		changed := auth.Changes()
		switch {
		case !auth.AwaitCluster(ctx):
			return false
		case !g.members.View().HasSamePlacement(v):
			return true
		case owner.HasRecoveredSince(since):
			return task.Sleep(ctx, nextOwnerPoll) // in case it keeps declining
		case owner.FailingFor() > excludedWithin*auth.Term():
			return false
		case owner.FailingFor() == 0 && time.Since(began) > auth.Term()/4:
			return false
		}
		select {
		case <-changed:
		case <-time.After(nextOwnerPoll):
		case <-ctx.Done():
		}
	}
	return false
}

// isLate reports whether at most half the load timeout is left, which a local load would need.
func (f *fetch) isLate() bool { return time.Until(f.Deadline) <= f.group.loadTimeout()/2 }

// visit is the state of a fetch's requests to one holder.
type visit struct {
	allowNonOwner bool      // the holder is to answer even if it does not own the key
	deadline      time.Time // of the next request

	// lagged is the version of a value that the owner has loaded from a lagging origin, and is to
	// reload. Otherwise it is 0. A higher version would let the reload replace a concurrent Set.
	lagged uint64

	request message.Get
	reply   message.GetReply
}

// askHolder queries one holder. It returns accept if the fetch has its outcome, and tryNextHolder
// if the holder gave no usable reply. It returns awaitRing if it has waited for the views to agree,
// and the fetch must restart. Each reason to ask again applies only once.
func (f *fetch) askHolder(ctx context.Context, holder, replica *peers.Peer) step {
	g := f.group
	v := visit{allowNonOwner: f.passed > 0, deadline: callerEnd(ctx, f.Deadline)}
	for {
		f.prepare(ctx, &v)
		borrowing := g.near.Borrow(holder, v.allowNonOwner, &v.request)
		if v.lagged > 0 && v.request.IsForOwner() { // so that the reload's version is past the lag
			v.request.Asked = g.node.clock.Now()
		}
		sent := g.instant()
		f.send(ctx, holder, replica, &v)
		if d := v.reply.Declined; d != nil && d.Code == transport.Unreachable {
			f.withheld = errorOf(d.Failure)
		}
		switch nextStep(f.describe(ctx, &v)) {
		case accept:
			g.fillOutcome(f.Hash, &v.reply, &f.Outcome)
			f.Answer.Began = loadBegan(sent, &v.reply)
			g.takeReply(&borrowing, f.Key, &v.reply, &f.Outcome)
			return accept
		case tryNextHolder:
			return tryNextHolder
		case awaitRing:
			if f.awaitSameRing(ctx) {
				return awaitRing
			}
			return tryNextHolder
		case askForReload:
			v.lagged = v.reply.Version
			lagEnd := g.keyState.MinVersion(f.Hash, f.Key) + uint64(g.cfg.OriginLag)
			g.node.clock.Observe(lagEnd) // it may run behind
		case askAgain:
			if ctx.Err() != nil {
				return tryNextHolder
			}
			v.deadline = f.Deadline
		}
	}
}

// prepare builds the next request of a visit.
func (f *fetch) prepare(ctx context.Context, v *visit) {
	g, now := f.group, f.Began
	if f.asked {
		now = time.Now()
	}
	f.asked = true
	v.request = message.Get{
		At: now, Waited: now.Sub(f.Since), NewerThan: max(g.outdatedVersion(ctx, f.Key), v.lagged),
		Nested: keystate.RunOf(ctx) != nil, Hint: keystate.HintOf(ctx),
	}
	g.leases.AddOffer(ctx, &v.request)
	v.request.Wants = g.wantsCopy(ctx, g.members.View(), f.Hash, f.Key)
}

// wantsCopy returns the bit that asks the owner for a copy of a key, or 0.
func (g *Group) wantsCopy(ctx context.Context, v *peers.View, hash uint64, key string) message.KeyBits {
	if g.outdatedVersion(ctx, key) != 0 { // see inner.Backend.WantNewer
		return 0
	}
	return g.near.Wants(v, hash, key)
}

// send sends the request of a visit. If the holder is slow, a replica is asked for its value too.
func (f *fetch) send(ctx context.Context, holder, replica *peers.Peer, v *visit) {
	g, hash, key := f.group, f.Hash, f.Key
	route := g.routeTo(ctx, holder, v.deadline)
	if replica == nil {
		v.request.Send(ctx, &route, key, &v.reply)
		return
	}
	isCurrent := func(version uint64) bool { return g.keyState.Accepts(hash, key, version) }
	v.request.SendHedged(ctx, &route, key, replica, isCurrent, &v.reply)
}

// routeTo returns the route for a Get. Without an origin, even an owner whose circuit breaker is
// open is asked, because its keys would otherwise be reported as absent.
func (g *Group) routeTo(ctx context.Context, p *peers.Peer, deadline time.Time) message.Route {
	route := message.Route{To: p, Group: g.name, Deadline: deadline, Insist: g.cfg.Load == nil}
	if traceParent := g.node.cfg.TraceParent; traceParent != nil {
		route.Trace = traceParent(ctx)
	}
	return route
}

// describe summarizes the visit's last request and reply, as the input of nextStep.
func (f *fetch) describe(ctx context.Context, v *visit) exchange {
	x := f.group.describeReply(f.Hash, f.Key, &v.reply)
	x.toOwner = v.request.IsForOwner()
	x.cutShort = v.reply.Status != message.StatusFound && f.wasCutShort(ctx, v)
	x.mayReload = x.lagged && f.mayAskForReload(v)
	return x
}

// quickShare is the part of the load timeout within which a reply counts as quick.
const quickShare = 10

// mayAskForReload reports whether the owner may be asked to reload a value from within the origin's
// lag. One that was slow to reply may be slow again, and leave no time for a local load.
func (f *fetch) mayAskForReload(v *visit) bool {
	g := f.group
	if v.allowNonOwner || v.lagged > 0 {
		return false
	}
	isQuick := time.Since(f.Began) < g.loadTimeout()/quickShare
	return isQuick && !g.keyState.Lags(f.Hash, f.Key)
}

// step is what a fetch does after a request, as decided by nextStep. Range and batch requests
// handle only accept, and fall back to a single-key fetch for any other step.
type step int

const (
	accept        step = iota // the reply ends the Get, even if it is an error of the origin
	askAgain                  // send another request to the same member
	askForReload              // the same, for a value that is loaded after the origin's lag
	awaitRing                 // the member denies owning the key: wait for the views to agree
	tryNextHolder             // ask the next holder, or load the key here if none is left
)

// exchange summarizes one request and its reply. It is the only input of nextStep.
type exchange struct {
	status message.Status

	toOwner   bool // the request was owner-only: a non-owner must decline it
	cutShort  bool // the request may have failed only because of the caller's shorter deadline
	hasLoader bool // this member has a Loader
	lagged    bool // see Group.hasLagged
	mayReload bool // the reply has lagged, and fetch.mayAskForReload holds
}

// nextStep decides what a fetch does after a reply: accept it, retry, wait, or fail over.
//
// A holder has all acknowledged writes of its keys. So its reply is current even if this member
// knows of a newer write, which is then concurrent with the Get, or has failed.
func nextStep(x exchange) step {
	switch {
	case x.cutShort: // callers that share the fetch must not get the first caller's timeout
		return askAgain
	case x.status == message.StatusNotOwner && x.toOwner:
		return awaitRing
	case !x.status.IsFinal(), x.status == message.StatusNoOrigin && x.hasLoader:
		return tryNextHolder
	case !x.lagged:
		return accept
	case x.mayReload:
		// A load here would leave the members with different values, and for tags that means
		// reloads on every Get.
		return askForReload
	}
	return tryNextHolder
}

// describeReply returns an exchange with the fields that depend only on the reply and the key.
func (g *Group) describeReply(hash uint64, key string, reply *message.GetReply) exchange {
	return exchange{status: reply.Status, hasLoader: g.cfg.Load != nil, lagged: g.hasLagged(hash, key, reply)}
}

// hasLagged reports whether a reply was loaded within this member's OriginLag after a write, and
// that lag is over. An owner with a shorter OriginLag keeps such a value.
func (g *Group) hasLagged(hash uint64, key string, reply *message.GetReply) bool {
	if g.cfg.OriginLag == 0 || g.keyState.Accepts(hash, key, reply.Version) {
		return false
	}
	written := g.keyState.MinVersion(hash, key)
	switch reply.Status {
	case message.StatusFound:
		return reply.Version > written
	case message.StatusAbsent:
		// A load that finds nothing may invalidate the key: see propagation.Fanout.DropOutdated.
		// Its own result cannot lag behind that invalidation.
		return reply.Version > written && hlc.PreviousWrite(reply.Version) != written
	default:
		return false
	}
}

// accepts reports whether a reply ends the key's Get, so that no retry or failover is needed.
func (g *Group) accepts(hash uint64, key string, reply *message.GetReply) bool {
	return nextStep(g.describeReply(hash, key, reply)) == accept
}

// fillOutcome converts a final reply into *out, which must be the zero Outcome on entry.
func (g *Group) fillOutcome(hash uint64, reply *message.GetReply, out *keystate.Outcome) {
	switch reply.Status {
	case message.StatusFound:
		g.sizes.Note(hash, len(reply.Data))
		reply.Answer(&out.Answer)
	case message.StatusAbsent, message.StatusNoOrigin:
		g.sizes.NoteNone()
		out.Answer = keystate.Answer{Absent: true, From: reply.From, Version: reply.Version}
	default:
		g.sizes.NoteNone()
		out.From = keystate.FromPeerLoad
		out.Err = errorOf(reply.Declined.Failure, g.cfg.Errors...)
	}
}

// takeReply decides whether an accepted reply is kept as a copy, and who may share it.
func (g *Group) takeReply(b *nearcache.Borrowing, key string, reply *message.GetReply, out *keystate.Outcome) {
	g.near.TakeReply(b, key, reply, out)
	if g.options.SelfValidating && reply.Status == message.StatusFound { // each caller checks it
		out.Until = time.Time{}
	}
}

// awaitSameRing is called after a member has declined a Get because, in its view, it does not own
// the key. All members soon have the same view, so awaitSameRing waits briefly and returns true,
// and the fetch restarts. It returns false if that has taken too long.
func (f *fetch) awaitSameRing(ctx context.Context) bool {
	g := f.group
	f.declined = cmp.Or(f.declined, time.Now())
	waited := time.Since(f.declined)
	ctx, cancel := g.loads.Patience(ctx, f.Since)
	defer cancel()
	if ctx.Err() != nil || waited > excludedWithin*g.node.authority.Term() {
		return false
	}
	select {
	case <-g.node.peers.Changes():
	case <-time.After(min(time.Millisecond+waited/2, nextOwnerPoll)):
	case <-ctx.Done():
	}
	return true
}

// callerEnd returns the earlier of the parameter until and the deadline of ctx. The owner needs the
// caller's deadline to answer with a stale value in time.
func callerEnd(ctx context.Context, until time.Time) time.Time {
	if end, limited := ctx.Deadline(); limited && end.Before(until) && ctx.Done() != nil {
		return end
	}
	return until
}

// wasCutShort reports whether the visit's last request may have failed only because it used the
// caller's deadline, which is earlier than the fetch's.
func (f *fetch) wasCutShort(ctx context.Context, v *visit) bool {
	left := time.Until(v.deadline)
	switch {
	case !v.deadline.Before(f.Deadline):
		return false
	case left <= 0:
		<-ctx.Done() // the context's timer may fire slightly later than the request's
		return true
	}
	// The owner sheds a request that has spent most of its timeout waiting for memory. A retry with
	// the fetch's later deadline may succeed.
	isOverloaded := v.reply.Declined != nil && v.reply.Declined.Code == transport.Overloaded
	return isOverloaded && left < v.deadline.Sub(f.Began)/2
}

// expired returns an error if ctx has ended or the fetch's deadline, the parameter until, has
// passed. That deadline has no timer: between calls of expired, only package transport enforces it.
func expired(ctx context.Context, until time.Time) error {
	if err := ctx.Err(); err != nil {
		return err
	}
	if !time.Now().Before(until) {
		return errOwnerLate
	}
	return nil
}

var errOwnerLate = fmt.Errorf("%w: the origin is slow, or loaders on several members are waiting for each other in a cycle", context.DeadlineExceeded)

// loadHere completes a fetch that no holder has answered, by joining or starting a local load. That
// reads through, unless this node has become the key's owner.
func (g *Group) loadHere(ctx context.Context, f *keystate.Fetch) {
	ctx, cancel := context.WithDeadline(ctx, f.Deadline)
	defer cancel()
	a, err := g.loads.LoadKey(ctx, f.Since, f.Hash, f.Key, false)
	f.Answer, f.Err = a, g.errorHere(ctx, err)
	if !errors.Is(err, load.ErrNotActing) {
		return
	}
	var names []string
	for _, p := range holdersToAsk(g.members.View(), nil, f.Hash) {
		names = append(names, p.Name)
	}
	if len(names) > 0 {
		f.Err = &message.UnreachableError{Members: slices.Sorted(slices.Values(names)), Err: errNoHolder}
	}
}

var errNoHolder = errors.New("the key's owner did not respond, and no replica has a value")

// errorHere converts the error of a local load within a fetch. It wraps an error of ctx, so that
// the fetch's other waiters do not mistake it for the end of their own context.
func (g *Group) errorHere(ctx context.Context, err error) error {
	if _, ofOrigin := errors.AsType[*OriginError](err); ctx.Err() != nil && errors.Is(err, ctx.Err()) && !ofOrigin {
		return g.loadError(err)
	}
	return err
}
