package order

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/p2pcache/p2pcache/internal/deadline"
	"github.com/p2pcache/p2pcache/node/internal/keystate"
	"github.com/p2pcache/p2pcache/node/internal/nearcache"
	"github.com/p2pcache/p2pcache/node/internal/tenure"
	"github.com/p2pcache/p2pcache/transport"
)

// job is a write at the member that orders it.
type job struct {
	nearcache.Write
	change  *transport.Change
	remote  bool // another member has sent it
	running tenure.Running
}

func newJob(hash uint64, key string, c *transport.Change) *job {
	return &job{Write: nearcache.Write{Write: keystate.Write{Hash: hash, Key: key}}, change: c}
}

// set makes j the job of another member's request.
func (j *job) set(hash uint64, r *transport.Request, expires time.Time) {
	j.Hash, j.Key, j.Expires, j.change, j.remote = hash, r.Key, expires, r.Change, true
	j.Writer = nearcache.Request{From: nearcache.ID(r.Sender), Sent: r.Sent}
}

// replaceRemoval turns a Remove into a Set of the next value, if the group has a Generator. It does
// not for a key that the store lacks: that may never be read, and would only take room.
func (g *Group) replaceRemoval(j *job) {
	if g.cfg.Generator == nil || Op(j.change.Op) != Remove {
		return
	}
	if _, held := g.cfg.Store.Cache.Peek(j.Key); held {
		j.change = &transport.Change{ID: j.change.ID, Op: uint8(Set), Data: g.cfg.Generator.Next(), TTL: g.cfg.Store.Expiry.Life(0)}
	}
}

// end ends what Cluster.Begin has begun. A second call does nothing.
func (j *job) end() {
	j.running.End()
	j.running = tenure.Running{}
}

var (
	errExpired   = &Refusal{Expired, "the request has expired"}
	errNoWrite   = &Refusal{transport.Unsupported, "no such operation"}
	errClosed    = &Refusal{NotNow, "the group is closed"}
	errForgotten = errors.New("it is not known any more whether the write was made")
)

// errExpiredAfter has the refusal of a write whose time is up, by what it has waited for.
var errExpiredAfter = [...]*Refusal{
	keystate.ForNothing:   errExpired,
	keystate.ForTurn:      {NotNow, "earlier writes of the key take long"},
	keystate.ForBorrowers: {NotNow, "a member that has a copy of the key does not answer"},
	keystate.ForHold:      {NotNow, "a removal of many keys is under way"},
}

// startedJob is a job of Start.
type startedJob struct {
	job
	group   *Group
	order   *transport.Request
	replier transport.Replier
	item    Item
	answer  *answer // nil once it is complete
	reply   transport.Response
	stop    atomic.Pointer[context.CancelFunc] // nil unless serve has begun
}

// Start is Serve for transport.OrderHandler. It takes the first request for a write, if this member
// may order it at once.
func (g *Group) Start(r *transport.Request, replier transport.Replier) bool {
	c, n, hash := r.Change, g.cfg.Node, g.cfg.Store.Hash(r.Key)
	expires, ok := n.clock.timeOf(c.Expires, r.At)
	if op := Op(c.Op); !ok || c.Repeated || !op.IsPlain() && !op.IsUpdate() {
		return false
	}
	running, ok := g.cfg.Cluster.TryBegin(hash)
	if !ok {
		return false
	}
	n.orders.allow(g.cfg.Store.Cache.MaxBytes() / answerShare)
	first, known := n.orders.begin(requestID{c.ID, hash}, c.Expires, false)
	if first == nil || known { // its repetition has come first
		running.End()
		return false
	}
	s := &startedJob{group: g, order: r, replier: replier, answer: first}
	defer s.endAfterPanic()
	replier.OnCancel(s)
	s.set(hash, r, expires)
	g.replaceRemoval(&s.job)
	s.running, s.Resumer = running, s
	if readsOld(c) {
		s.Action = keystate.Read
	} else {
		s.item, _ = decide(s.change, Item{}, false)
		if err := g.prepare(&s.job, &s.item); err != nil {
			s.finish(Item{}, err)
			return true
		}
	}
	keystate.Resume(s.Resume())
	return true
}

// Resume implements keystate.Resumer. It makes the write, unless that has to wait.
func (s *startedJob) Resume() (next *keystate.Write) {
	defer s.endAfterPanic()
	g := s.group
	progress := g.cfg.Near.Advance(&s.Write)
	switch isRead := progress == keystate.Done && s.Action == keystate.Read; {
	case progress == keystate.Waits:
		return nil
	case isRead && s.decide():
		return s.Resume()
	case isRead, progress == keystate.Changed:
		if !g.cfg.Node.workers.Go(s.serve) {
			s.serve() // the node is closed, so this does not wait
		}
		return nil
	}
	err := g.settle(&s.job, progress, &s.item)
	next = g.cfg.Store.KeyState.Leave(&s.Write.Write)
	switch {
	case err != nil:
		s.finish(Item{}, err)
	case !g.cfg.MustTell(s.Hash):
		s.finish(s.item, nil)
	case !g.cfg.Node.workers.Go(s.spread):
		s.spread() // the node is closed, so this does not wait
	}
	return next
}

// decide prepares an update that has its key's turn. It returns false if the update is refused, or
// if other members may know the key better.
func (s *startedJob) decide() bool {
	g := s.group
	old, found, sure := g.cfg.Held(s.Hash, s.Key)
	if !sure {
		return false
	}
	item, refused := decide(s.change, old, found)
	s.item = item
	if refused != nil || g.prepare(&s.job, &s.item) != nil {
		return false
	}
	if found {
		g.cfg.Store.Cache.Get(s.Key) // see applyInTurn
	}
	return true
}

// serve makes an update on a goroutine, which may wait. The update keeps its turn.
func (s *startedJob) serve() {
	defer s.endAfterPanic()
	ctx, cancel := deadline.With(s.group.cfg.Context, s.Expires)
	defer cancel()
	s.stop.Store(&cancel)
	if s.HasExpired() { // Cancel has come first
		cancel()
	}
	s.Resumer = nil
	s.finish(s.group.applyAndSpread(ctx, &s.job))
}

// Cancel implements transport.Canceler.
func (s *startedJob) Cancel() {
	s.group.cfg.Store.KeyState.Cancel(&s.Write.Write)
	if stop := s.stop.Load(); stop != nil {
		(*stop)()
	}
}

func (s *startedJob) spread() {
	defer s.endAfterPanic()
	s.finish(s.group.spread(s.group.cfg.Context, &s.job, s.item))
}

func (s *startedJob) finish(item Item, err error) {
	s.reply = Reply(s.order.Change, item, err)
	s.endWith(s.reply)
	s.group.complete(s.order, s.Hash, &s.reply)
	s.replier.Reply(s.reply)
}

// endWith ends the job, and keeps its answer for a repetition. A second call does nothing.
func (s *startedJob) endWith(resp transport.Response) {
	s.end()
	if s.answer != nil {
		s.group.cfg.Node.orders.end(requestID{s.change.ID, s.Hash}, s.answer, resp)
		s.answer = nil
	}
}

// endAfterPanic is deferred by each step. The goroutine of a step may be that of a timer or of
// another write, and the writes behind this one must get their turn.
func (s *startedJob) endAfterPanic() {
	if cause := recover(); cause != nil {
		s.endWith(panicked)
		s.replier.Panicked(cause)
		s.group.cfg.Store.KeyState.End(&s.Write.Write)
	}
}

// complete adds to an answer what differs each time that it is sent.
func (g *Group) complete(r *transport.Request, hash uint64, resp *transport.Response) {
	resp.Clock = g.cfg.Node.clock.now()
	g.cfg.Copies.LendValue(r, hash, r.Key, resp)
}

// Serve answers another member's Order for a write.
func (g *Group) Serve(ctx context.Context, r *transport.Request) (resp transport.Response) {
	c, n, hash := r.Change, g.cfg.Node, g.cfg.Store.Hash(r.Key)
	defer g.complete(r, hash, &resp)
	switch expires, ok := n.clock.timeOf(c.Expires, time.Now()); {
	case Op(c.Op) == AskClock:
		return transport.Response{}
	case ok:
		n.orders.allow(g.cfg.Store.Cache.MaxBytes() / answerShare)
		return n.orders.once(ctx, requestID{c.ID, hash}, c.Expires, c.Repeated, func() transport.Response {
			ctx, cancel := deadline.With(ctx, expires)
			defer cancel()
			item, err := g.orderFor(ctx, hash, r)
			return Reply(c, item, err)
		})
	case c.Repeated: // an earlier process at this address may have made the write
		return unknown(errForgotten)
	}
	return Reply(c, Item{}, errExpired)
}

// ServeUpdate answers a request for an update that does not expire: that of a client, or of a
// member of an earlier release. It calls update once for each ID.
func (g *Group) ServeUpdate(ctx context.Context, r *transport.Request, update func() transport.Response) transport.Response {
	return g.cfg.Node.updates.once(ctx, requestID{r.Change.ID, g.cfg.Store.Hash(r.Key)}, r.Sent, true, update)
}

// OrderHere orders a change that a member of an earlier release has sent. It fails like Write.
func (g *Group) OrderHere(ctx context.Context, key string, c *transport.Change) (Item, error) {
	return g.orderFor(ctx, g.cfg.Store.Hash(key), &transport.Request{Key: key, Change: c})
}

// orderFor makes another member's write. ctx ends when the writer may have given up.
func (g *Group) orderFor(ctx context.Context, hash uint64, r *transport.Request) (Item, error) {
	expires, _ := ctx.Deadline()
	j := new(job)
	j.set(hash, r, expires)
	return g.order(ctx, ctx, j)
}

// orderOwn makes a write of this member. Its patience limits only the wait for Cluster.Begin.
func (g *Group) orderOwn(ctx context.Context, w *write) (Item, error) {
	waiting, cancel := deadline.With(ctx, w.until)
	defer cancel()
	return g.order(ctx, waiting, newJob(w.hash, w.key, w.change))
}

// order makes a write as the owner of its key. It waits to become that until waiting ends.
func (g *Group) order(ctx, waiting context.Context, j *job) (item Item, err error) {
	op := Op(j.change.Op)
	switch {
	case !op.IsUpdate() && !op.IsPlain():
		return Item{}, errNoWrite
	case j.remote && isOver(ctx):
		return Item{}, errExpired
	}
	if j.running, err = g.cfg.Cluster.Begin(waiting, j.Hash, op); err != nil {
		return Item{}, err
	}
	g.replaceRemoval(j)
	return g.applyAndSpread(ctx, j)
}

// applyAndSpread applies a write here, and then tells the other members. The key is free meanwhile:
// members tell its writes apart by their versions.
func (g *Group) applyAndSpread(ctx context.Context, j *job) (Item, error) {
	item, refused := g.applyInTurn(ctx, j)
	if item.Version == 0 {
		j.end()
		return Item{}, refused
	}
	item, err := g.spreadWithin(ctx, j, item)
	if refused != nil {
		return Item{}, refused
	}
	return item, err
}

// applyInTurn applies a write after the earlier ones of its key. If the item has no version,
// nothing was applied.
//
// A Delete of a missing key is refused, but applied as well. A load may be under way, or a replica
// may still hold what this member has evicted.
func (g *Group) applyInTurn(ctx context.Context, j *job) (Item, error) {
	defer g.cfg.Store.KeyState.End(&j.Write.Write)
	for {
		old, found, err := g.readOld(ctx, j)
		if err != nil {
			return Item{}, err
		}
		item, refused := decide(j.change, old, found)
		writes := refused == nil || !found && Op(j.change.Op) == Delete && j.change.CAS == 0
		switch err := g.apply(ctx, j, &item, writes); {
		case errors.Is(err, errChanged): // copies, purges and writes of older members do not wait for their turn
		case err != nil:
			return Item{}, err
		case !writes && !g.owns(j.Hash):
			// The next owner serves each write as soon as it is told. It may still lack the write
			// that a refusal would reveal, so it must decide.
			return Item{}, &Refusal{NotOwner, "the key has got another owner"}
		default:
			if found && refused == nil {
				g.cfg.Store.Cache.Get(j.Key) // a change that builds on the value is a use of it
			}
			return item, refused
		}
	}
}

// readOld takes the key's turn and returns its item, if the write depends on that.
func (g *Group) readOld(ctx context.Context, j *job) (old Item, found bool, err error) {
	if !readsOld(j.change) {
		return old, false, nil
	}
	j.Action = keystate.Read
	if g.cfg.Near.Await(ctx, &j.Write) != keystate.Done {
		return old, false, errExpiredAfter[j.WaitedFor]
	}
	old, found = g.cfg.Newest(ctx, j.Hash, j.Key)
	if isOver(ctx) {
		err = errExpired // it may not have asked all who hold the key
	}
	return old, found, err
}

// owns reports whether this member owns the keys with hash by its present ring.
func (g *Group) owns(hash uint64) bool {
	owner, err := g.cfg.Cluster.Owner(hash)
	return err == nil && owner.Do == nil
}

// errChanged means that a key is no longer as a write has read it.
var errChanged = errors.New("the key has changed")

// apply stores an item and sets its version. If writes is false, it only checks that the key is
// still as it was read.
func (g *Group) apply(ctx context.Context, j *job, item *Item, writes bool) error {
	j.Action = keystate.Check
	if writes {
		if err := g.prepare(j, item); err != nil {
			return err
		}
	}
	if j.remote && isOver(ctx) {
		return errExpired
	}
	return g.settle(j, g.cfg.Near.Await(ctx, &j.Write), item)
}

// prepare tells a job what the store keeps of an item.
func (g *Group) prepare(j *job, item *Item) (err error) {
	j.Action, j.Version = keystate.Remove, item.Version
	if !Op(j.change.Op).Removes() {
		j.Action = keystate.Store
		j.Entry, err = g.cfg.Store.entry(j.Hash, new(g.request(j, item)))
	}
	return err
}

// settle logs a write that was made, and gives its item the version. Otherwise it says why not.
func (g *Group) settle(j *job, progress keystate.Progress, item *Item) error {
	switch {
	case progress == keystate.Changed:
		return errChanged
	case progress == keystate.Expired && g.cfg.Context.Err() != nil:
		return errClosed
	case progress == keystate.Expired:
		return errExpiredAfter[j.WaitedFor]
	case j.Action != keystate.Check:
		item.Version = j.Version
		g.cfg.Store.Log(j.Key, j.Version, false)
	}
	return nil
}

// request returns the write that other members get for an item.
func (g *Group) request(j *job, item *Item) transport.Request {
	r := transport.Request{Op: transport.Remove, Group: g.cfg.Name, Key: j.Key, Version: item.Version, Peer: true}
	if !Op(j.change.Op).Removes() {
		r.Op, r.Value, r.TTL, r.Flags, r.Touched = transport.Set, item.Data, item.TTL, item.Flags, item.Touched
	}
	return r
}
