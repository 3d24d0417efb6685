package tenure_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/hashring"
	"github.com/p2pcache/p2pcache/node/internal/tenure"
)

const (
	term  = time.Second
	lease = term / 2
	step  = 50 * time.Millisecond // a question takes one step, and its answer another one
)

// cluster runs state machines in steps. It has no network, no clock and no goroutine.
type cluster struct {
	hasRings bool // views have a Ring, so members tell their former ones

	t        *testing.T
	now      time.Time
	members  []*member // the index is the ID less 1
	under    []*exchange
	messages int
	lends    bool // for the views from now on
}

// member is a state machine, and what the test has made of its process.
type member struct {
	*tenure.State
	tenure.Member
	zone string

	view     []*member
	stopped  bool                    // it runs nothing, and questions wait for it
	stood    time.Duration           // for how long its clock has stood still
	dead     bool                    // it refuses connections
	deafTo   map[tenure.ID]bool      // their questions fail
	journals map[tenure.ID]time.Time // from when on it has got the journal of each member
}

// exchange is a question that is under way, or its answer.
type exchange struct {
	from     *member
	question tenure.Question
	answered bool
	answer   tenure.Answer
	err      error
}

// newCluster returns members that have confirmed each other.
func newCluster(t *testing.T, size int) (*cluster, []*member) {
	t.Helper()
	return (&cluster{t: t}).begin(size)
}

// newLendingCluster is newCluster for members that lend copies.
func newLendingCluster(t *testing.T, size int) (*cluster, []*member) {
	t.Helper()
	return (&cluster{t: t, lends: true}).begin(size)
}

func (c *cluster) begin(size int) (*cluster, []*member) {
	c.now = time.Unix(1e9, 0)
	for range size {
		c.start()
	}
	all := slices.Clone(c.members)
	c.show(all, all...)
	for _, m := range all { // if all asked all, a large cluster would take minutes
		m.SkipRound(c.now)
	}
	c.run(4 * step)
	return c, all
}

// start starts a member that knows no other one.
func (c *cluster) start() *member {
	id := len(c.members) + 1
	m := &member{
		State: tenure.NewState(tenure.Timing{Pause: 3 * term / 4, Term: term}, c.now),
		Member: tenure.Member{
			ID: tenure.ID(id), Name: fmt.Sprint("m", id), Addr: fmt.Sprint("host", id), Weight: 1, OnRing: true,
			Ask: func(context.Context, []byte) ([]byte, error) { return nil, errors.ErrUnsupported },
		},
		deafTo: make(map[tenure.ID]bool), journals: make(map[tenure.ID]time.Time),
	}
	c.members = append(c.members, m)
	c.show(nil, m)
	return m
}

// show gives members a view of some members, and of themselves.
func (c *cluster) show(view []*member, to ...*member) {
	for _, m := range to {
		m.view = without(view, m)
		v := tenure.View{Self: m.Member, Lends: c.lends}
		for _, other := range m.view {
			v.Others = append(v.Others, other.Member)
		}
		if c.hasRings {
			v.Ring = ringOf(slices.DeleteFunc(append(without(view, m), m), func(m *member) bool { return !m.OnRing }))
		}
		m.SetView(v, c.clockOf(m))
	}
}

func without(all []*member, some ...*member) []*member {
	return slices.DeleteFunc(slices.Clone(all), func(m *member) bool { return slices.Contains(some, m) })
}

func (c *cluster) clockOf(m *member) time.Time { return c.now.Add(-m.stood) }

func (c *cluster) step() {
	c.now = c.now.Add(step)
	c.under = slices.DeleteFunc(c.under, c.deliver)
	for _, m := range c.members {
		if m.stopped || m.dead {
			continue
		}
		for _, q := range m.Step(c.clockOf(m)) {
			c.messages++
			c.under = append(c.under, &exchange{from: m, question: q})
		}
	}
}

// deliver takes an exchange one step further, and reports whether it is over.
func (c *cluster) deliver(e *exchange) bool {
	to := c.members[e.question.To()-1]
	switch {
	case e.answered && e.from.stopped:
	case e.answered && e.err != nil:
		e.from.Failed(e.question, e.err, c.clockOf(e.from))
		return true
	case e.answered:
		e.from.gotJournal(to, e.answer.From)
		e.from.Answered(e.question, e.answer, c.clockOf(e.from))
		return true
	case to.dead:
		e.answered, e.err = true, tenure.ErrGone
	case to.deafTo[e.from.ID]:
		e.answered, e.err = true, context.DeadlineExceeded
	case !to.stopped:
		c.messages++
		to.gotJournal(e.from, e.question.Pushed())
		e.answered, e.answer = true, to.Answer(e.question, c.clockOf(to))
	}
	return false
}

// gotJournal notes that a message had the journal of another member from a time on, unless that is
// zero.
func (m *member) gotJournal(of *member, from time.Time) {
	if had := m.journals[of.ID]; !from.IsZero() && (had.IsZero() || from.Before(had)) {
		m.journals[of.ID] = from
	}
}

func (c *cluster) run(d time.Duration) {
	for range d / step {
		c.step()
	}
}

// until runs the cluster until done returns true, and returns how long that took.
func (c *cluster) until(what string, limit time.Duration, done func() bool) time.Duration {
	c.t.Helper()
	began := c.now
	for !done() {
		if c.step(); c.now.Sub(began) > limit {
			c.t.Fatalf("waited %v in vain until %s", limit, what)
		}
	}
	return c.now.Sub(began)
}

// never runs the cluster for a while, and fails if happens returns true meanwhile.
func (c *cluster) never(what string, d time.Duration, happens func() bool) {
	c.t.Helper()
	for began := c.now; c.now.Sub(began) <= d; c.step() {
		if happens() {
			c.t.Fatalf("after %v, %s", c.now.Sub(began), what)
		}
	}
}

// replace stops a member, and has the others go on without it. It returns when the pause began.
func (c *cluster) replace(m *member, others ...*member) (began time.Time) {
	began, m.stopped = c.now, true
	c.run(term)
	c.show(others, others...)
	c.run(3 * term)
	return began
}

// join starts a member, and has it join some others.
func (c *cluster) join(others ...*member) *member {
	c.t.Helper()
	joiner := c.start()
	all := append(slices.Clone(others), joiner)
	c.show(all, all...)
	c.until("it has joined", term, orders(joiner, 0))
	return joiner
}

// crash ends the process of a member, and has the others go on without it.
func (c *cluster) crash(m *member, others ...*member) {
	m.dead = true
	c.show(others, others...)
	c.run(term)
}

// leave has a member leave some others in order.
func (c *cluster) leave(m *member, others ...*member) {
	c.t.Helper()
	m.OnRing = false
	all := append(slices.Clone(others), m)
	c.show(all, all...)
	c.run(4 * step)
	c.until("it has passed its journal on", term, func() bool { return m.HasPassedOn(c.now) })
	m.dead = true
	c.show(others, others...)
}

// wake has a member go on that sees that it was paused.
func (c *cluster) wake(m *member, began time.Time) {
	m.stopped = false
	m.Paused(began, c.now)
}

// hashOf returns a hash whose first owners on the ring of all members are these, in this order.
func (c *cluster) hashOf(owners ...*member) uint64 {
	ring := ringOf(c.members)
	for i := 0; ; i++ {
		hash := hashring.Hash("group", fmt.Sprint(i))
		if slices.EqualFunc(ring.Owners(nil, hash, len(owners)), owners, func(at int, m *member) bool { return at == ring.Index(m.Name) }) {
			return hash
		}
	}
}

func ringOf(members []*member) *hashring.Ring {
	var on []hashring.Member
	for _, m := range members {
		on = append(on, hashring.Member{Name: m.Name, Zone: m.zone})
	}
	return hashring.New(on...)
}

// orders returns a function that reports whether a member may order the writes of a hash.
func orders(m *member, hash uint64) func() bool { return func() bool { return m.MayOrder(0, hash) } }

func isCurrent(m *member) func() bool { return func() bool { return !m.IsBehind() } }
