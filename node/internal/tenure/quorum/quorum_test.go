package quorum_test

import (
	"maps"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/internal/testenv"
	"github.com/p2pcache/p2pcache/node/internal/tenure/internal/pb"
	"github.com/p2pcache/p2pcache/node/internal/tenure/quorum"
	"github.com/p2pcache/p2pcache/node/internal/tenure/roster"
)

const (
	term = time.Second
	tick = 50 * time.Millisecond
)

// process is a Machine, and what the test knows about it.
type process struct {
	*quorum.Machine
	id     roster.ID
	roster *roster.Roster
	isDead bool

	excludedIn uint64 // the number of its lease when it was last excluded
}

// cluster runs Machines as package tenure does, on a network that loses and delays messages. Views
// change at random, and have nothing to do with the network.
type cluster struct {
	t      *testing.T
	random *rand.Rand
	size   int // of a quorum
	now    time.Time

	all     []*process // that ever were, by their IDs
	running []*process
	cut     map[[2]roster.ID]bool  // from one process to another
	due     map[time.Time][]func() // messages

	exclusions, newLeases int
}

func newCluster(t *testing.T, seed uint64) *cluster {
	c := &cluster{
		t: t, random: rand.New(rand.NewPCG(seed, 0)), size: 2 + int(seed%2), now: time.Unix(1e9, 0),
		cut: make(map[[2]roster.ID]bool), due: make(map[time.Time][]func()),
	}
	for range 2*c.size - 1 {
		c.running = append(c.running, c.start())
	}
	c.meetAll()
	return c
}

func (c *cluster) start() *process {
	r := roster.New(roster.Timing{Pause: term, Term: term}, c.now)
	p := &process{Machine: quorum.New(r, c.size, c.now), id: roster.ID(len(c.all)), roster: r}
	r.View.Self.ID = p.id
	c.all = append(c.all, p)
	return p
}

// see adds a process to the view of another one, or removes it.
func (c *cluster) see(p *process, id roster.ID, inView bool) {
	r := p.roster
	if r.Peers[id] == nil {
		r.Peers[id] = &roster.Peer{Member: roster.Member{ID: id}}
		p.Add(r.Peers[id])
	}
	peer, old := r.Peers[id], r.View
	switch {
	case !inView:
		peer.Depart(true, c.now)
		p.Bypass(id)
	case !peer.InView():
		peer.Arrive(c.now)
		p.Confirmed(id, c.now)
	}
	r.View.Others = nil
	for _, id := range slices.Sorted(maps.Keys(r.Peers)) {
		if r.Peers[id].InView() {
			r.View.Others = append(r.View.Others, r.Peers[id].Member)
		}
	}
	p.ViewChanged(old, c.now)
}

// meetAll repairs the network, and gives each process the right view.
func (c *cluster) meetAll() {
	clear(c.cut)
	for _, p := range c.running {
		for _, other := range c.all {
			if other != p && (!other.isDead || p.roster.Peers[other.id] != nil) {
				c.see(p, other.id, !other.isDead)
			}
		}
	}
}

// disturb may cause a fault, or end all.
func (c *cluster) disturb() {
	i := c.random.IntN(len(c.running))
	p, other := c.running[i], c.running[(i+1+c.random.IntN(len(c.running)-1))%len(c.running)]
	switch c.random.IntN(100) {
	case 0:
		p.isDead = true
		c.running[i] = c.start()
	case 1, 2:
		c.meetAll()
	case 3, 4, 5:
		c.cut[[2]roster.ID{p.id, other.id}] = true
	case 6, 7, 8:
		c.see(p, other.id, false)
	case 9, 10, 11:
		c.see(p, other.id, true)
	case 12:
		p.EndLease(c.now)
	case 13: // either size is a majority
		if p.SetSize(c.size+c.random.IntN(2), c.now) {
			p.Expire(c.now)
			p.Rejoin()
		}
	}
}

// send delivers a message later. One on a cut link is lost, or is very late.
func (c *cluster) send(from, to *process, deliver func()) {
	ticks := 1
	if c.cut[[2]roster.ID{from.id, to.id}] {
		if c.random.IntN(2) == 0 {
			return
		}
		ticks += c.random.IntN(100)
	}
	at := c.now.Add(time.Duration(ticks) * tick)
	c.due[at] = append(c.due[at], func() {
		if !to.isDead {
			deliver()
		}
	})
}

// step lets a tick pass.
func (c *cluster) step() {
	c.now = c.now.Add(tick)
	for _, p := range c.running {
		p.Expire(c.now)
		p.Grantor.Expire(c.now)
		p.IncludeReturned(func(roster.ID) bool { return true })
		p.Advance(true, c.now)
		if poll := p.Undecided(); poll != nil {
			c.decide(p, poll)
		}
		if poll, _ := p.NextPoll(c.now); poll != nil {
			for _, to := range poll.To {
				c.ask(p, c.all[to.ID], poll)
			}
		}
	}
	for _, deliver := range c.due[c.now] {
		deliver()
	}
	delete(c.due, c.now)
}

func (c *cluster) ask(p, grantor *process, poll *quorum.Poll) {
	tally := func(reply *pb.LeaseReply) {
		if p.Tally(poll, grantor.id, reply, c.now) {
			c.decide(p, poll)
		}
	}
	c.send(p, grantor, func() {
		reply := grantor.Grantor.Answer(poll.Request, c.now)
		c.send(grantor, p, func() { tally(reply) })
	})
}

// decide acts on a poll, and checks the promises of the package.
func (c *cluster) decide(p *process, poll *quorum.Poll) {
	_, before := p.Lease()
	d := p.Decide(poll, c.now)
	p.Advance(true, c.now)
	if number, until := p.Lease(); until.After(before) && number <= p.excludedIn {
		c.t.Fatalf("%d extends its lease after its exclusion", p.id)
	}
	if d.IsNewLease {
		c.newLeases++
	}
	for _, peer := range d.Excluded {
		c.exclusions++
		excluded := c.all[peer.ID]
		number, until := excluded.Lease()
		if number > 0 && c.now.Before(until.Add(term/2)) {
			c.t.Fatalf("%d excludes %d, whose lease or whose copies are still valid", p.id, peer.ID)
		}
		excluded.excludedIn = number
	}
}

func (c *cluster) run(d time.Duration, each func()) {
	for range d / tick {
		each()
		c.step()
	}
}

func FuzzNobodyIsExcludedWithALeaseOrExtendsItAfterwards(f *testing.F) {
	for seed := range testenv.Size[uint64](8, 40) {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, seed uint64) {
		c := newCluster(t, seed)
		c.run(time.Minute, c.disturb)
		c.meetAll()
		c.run(8*term, func() {})
		for _, p := range c.running {
			if !p.MayAct() {
				t.Errorf("%d is %v and bypasses %d peers, although all faults have ended", p.id, p.State(), len(p.Bypassed()))
			}
		}
	})
}

func TestTheRandomHistoriesHaveExclusionsAndReturns(t *testing.T) {
	c := newCluster(t, 0)
	c.run(5*time.Minute, c.disturb)
	if c.exclusions < 20 || c.newLeases <= len(c.all) {
		t.Errorf("%d exclusions and %d new leases of %d processes", c.exclusions, c.newLeases, len(c.all))
	}
}

// The request reaches one grantor after that has consented to the exclusion.
func TestALateGrantDoesNotContinueALease(t *testing.T) {
	c := newCluster(t, 0)
	c.run(5*term, func() {})
	p, grantor, other := c.all[0], c.all[1], c.all[2]
	c.now = c.now.Add(term / 4)
	poll, _ := p.NextPoll(c.now)
	p.Tally(poll, other.id, other.Grantor.Answer(poll.Request, c.now), c.now)
	c.decide(p, poll)

	c.running = c.running[1:]
	c.see(other, p.id, false)
	c.run(4*term, func() {})
	if p.excludedIn == 0 {
		t.Fatal("the process was not excluded")
	}
	p.Tally(poll, grantor.id, grantor.Grantor.Answer(poll.Request, c.now), c.now)
	c.running = c.all
	c.run(term, func() {})
}

// In a rolling restart, a member leaves as soon as its successor has joined. A new lease would
// delay writes, and fail those that are running.
func TestALeaseContinuesWithAPeerThatHasJustJoined(t *testing.T) {
	c := newCluster(t, 0)
	c.run(5*term, func() {})
	p, old := c.all[0], c.all[1:]
	for poll, _ := p.NextPoll(c.now); poll == nil; poll, _ = p.NextPoll(c.now) {
		c.now = c.now.Add(tick) // the join comes right after a poll
	}
	before, _ := p.Lease()

	joiner := c.start()
	c.running = append(c.running, joiner)
	c.meetAll()
	c.run(3*tick, func() {})
	for _, leaver := range old {
		leaver.isDead = true
		c.see(p, leaver.id, false)
		p.Left(leaver.id)
	}
	c.running = []*process{p, joiner}
	c.run(3*term, func() {})

	if after, _ := p.Lease(); after != before || !p.MayAct() {
		t.Errorf("the member is %v with lease %d, want it serving with lease %d", p.State(), after, before)
	}
}
