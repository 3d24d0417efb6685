package simulation_test

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/anishathalye/porcupine"

	"github.com/p2pcache/p2pcache/node"
)

// This file is the model of one key without an origin that many callers use at once. The calls must
// be linearizable: some order of them explains every answer, and has each call take effect between
// its beginning and its end.

// mostSteps limits the time and the memory of the check of one key. A timeout could not do that,
// because simulated time stands still during the check.
const mostSteps = 1_000_000

// lifeOfCopy stands for any TTL that is much shorter than an hour.
const lifeOfCopy = time.Second

// content is what a key holds. The zero value is a missing key.
type content struct {
	found bool
	data  string // see shorten
	flags uint32
	ttl   time.Duration // in whole hours, so that no value expires during a history
	cas   uint64        // 0: no call has told it yet
}

func (c content) String() string {
	if !c.found {
		return "nothing"
	}
	text := strconv.Quote(c.data)
	if c.cas != 0 {
		text += fmt.Sprintf(" flags %d cas %d", c.flags, c.cas)
	}
	if c.ttl != 0 {
		text += fmt.Sprintf(" TTL %v", c.ttl)
	}
	return text
}

// effect is what a call does to a key.
type effect int

const (
	reads   effect = iota // Get, GetItem, GetMany and GetItems
	sets                  // Set
	removes               // Remove, RemovePrefix and Purge
	updates               // Update
)

// operation is a call as it concerns one key.
type operation struct {
	what   string // the call, as it is printed
	at     string // the member's name
	effect effect
	update node.Update // of a Set, only the Data; see shorten
	got    content     // a Get and a GetMany tell only the data
	err    error

	// Calls may take no simulated time. So a counter tells the order of their beginnings and ends.
	// A write that failed has its last number when it cannot take effect any more.
	first, last  int64
	began, ended time.Duration
	round        int // all calls of a round end before the next round begins
}

// refusals are the errors of an Update that had no effect.
var refusals = []error{node.ErrExists, node.ErrConflict, node.ErrNotFound, node.ErrNotNumber}

func isRefusal(err error) bool {
	return slices.ContainsFunc(refusals, func(target error) bool { return errors.Is(err, target) })
}

// failed reports whether the caller does not know the outcome.
func (o *operation) failed() bool { return o.err != nil && (o.effect != updates || !isRefusal(o.err)) }

// writes reports whether the call may have changed the key.
func (o *operation) writes() bool { return o.effect != reads && (o.err == nil || o.failed()) }

func (o *operation) String() string {
	result := "ok"
	switch {
	case o.err != nil && o.got.found:
		result = fmt.Sprintf("%v, %v", o.got, o.err)
	case o.err != nil:
		result = o.err.Error()
	case o.effect == reads || o.got.found:
		result = o.got.String()
	}
	return fmt.Sprintf("%.4f to %.4f at %s: %s = %s", o.began.Seconds(), o.ended.Seconds(), o.at, o.what, result)
}

// keyModel says which steps the calls of one key may take.
type keyModel struct {
	dataOf  map[uint64]string // the data that each CAS number was seen with
	written map[uint64]bool   // the CAS numbers that an Update has returned as new
}

// newKeyModel notes the CAS numbers of a history. It fails if two writes had the same one.
func newKeyModel(history []*operation) (keyModel, error) {
	m := keyModel{dataOf: make(map[uint64]string), written: make(map[uint64]bool)}
	for _, o := range history {
		cas := o.got.cas
		if cas == 0 {
			continue
		}
		isNew := o.effect == updates && o.update.Op != node.Touch
		if data, seen := m.dataOf[cas]; seen && data != o.got.data || isNew && m.written[cas] {
			return m, fmt.Errorf("two writes have the CAS number %d\n%s", cas,
				lines(history, func(o *operation) bool { return o.got.cas == cas }))
		}
		m.dataOf[cas], m.written[cas] = o.got.data, m.written[cas] || isNew
	}
	return m, nil
}

// mayHave reports whether a key may have a CAS number. A Set does not tell the one that it gives.
func (m keyModel) mayHave(c content, cas uint64) bool {
	return c.cas == cas || c.cas == 0 && !m.written[cas] && m.dataOf[cas] == c.data
}

// step returns all that a key may hold after a call. It returns nothing if the answer is wrong.
func (m keyModel) step(c content, o *operation) []content {
	var next []content
	switch o.effect {
	case reads:
		return m.read(c, o.got)
	case sets:
		next = []content{{found: true, data: string(o.update.Data)}}
	case removes:
		next = []content{{}}
	case updates:
		next = m.updated(c, o)
	}
	if o.failed() && !o.got.found { // an Update that returns an item was made
		next = append(next, c)
	}
	return next
}

// stepEvicted is step for a call at a member that has evicted the key. Others may still hold it,
// until it is written. An update may find a copy there, and its result then expires with that.
func (m keyModel) stepEvicted(c content, o *operation) []content {
	next := m.step(content{}, o)
	switch {
	case o.writes():
		c.ttl = lifeOfCopy
		return append(next, m.step(c, o)...)
	case len(next) > 0:
		return []content{c}
	}
	return nil
}

// read is the step of a Get. The TTL is not compared, because a copy has a shorter one.
func (m keyModel) read(c, got content) []content {
	switch {
	case c.found != got.found, c.data != got.data:
		return nil
	case got.cas == 0:
		return []content{c}
	case c.flags != got.flags, !m.mayHave(c, got.cas):
		return nil
	}
	c.cas = got.cas
	return []content{c}
}

// updated is the step of an Update that was refused or made.
func (m keyModel) updated(c content, o *operation) []content {
	u := &o.update
	// An unknown CAS number may differ from the one that the update needs, or be the same.
	if c.found && u.CAS != 0 && m.mayHave(c, u.CAS) && !errors.Is(o.err, node.ErrConflict) {
		c.cas = u.CAS
	}
	switch want := refusal(c, u); {
	case want != nil && errors.Is(o.err, want):
		return []content{c}
	case want != nil, !o.writes():
		return nil
	}
	next := apply(c, u)
	if o.failed() && !o.got.found {
		return []content{next}
	}
	if u.Op != node.Touch || m.mayHave(c, o.got.cas) {
		next.cas = o.got.cas
	}
	if next != o.got || next.found && next.cas == 0 {
		return nil
	}
	return []content{next}
}

// refusal returns the error with which an update must be refused, or nil.
func refusal(c content, u *node.Update) error {
	counts := u.Op == node.Increment || u.Op == node.Decrement
	if !c.found {
		if u.CAS == 0 && (u.Op == node.Put || u.Op == node.Add || counts && u.Create) {
			return nil
		}
		return node.ErrNotFound
	}
	_, noNumber := strconv.ParseUint(c.data, 10, 64)
	switch {
	case u.Op == node.Add:
		return node.ErrExists
	case u.CAS != 0 && u.CAS != c.cas:
		return node.ErrConflict
	case counts && noNumber != nil:
		return node.ErrNotNumber
	}
	return nil
}

// apply returns what a key holds after an update that is not refused.
func apply(c content, u *node.Update) content {
	n, _ := strconv.ParseUint(c.data, 10, 64)
	switch u.Op {
	case node.Put, node.Add, node.Replace:
		return content{found: true, data: string(u.Data), flags: u.Flags, ttl: u.TTL}
	case node.Delete:
		return content{}
	case node.Touch:
		c.ttl = u.TTL
		return c
	case node.Append:
		c.data += string(u.Data)
	case node.Prepend:
		c.data = string(u.Data) + c.data
	case node.Increment:
		c.data = strconv.FormatUint(n+u.Delta, 10)
	case node.Decrement:
		c.data = strconv.FormatUint(n-min(n, u.Delta), 10)
	}
	if !c.found {
		return content{found: true, data: strconv.FormatUint(u.Initial, 10), ttl: u.TTL}
	}
	c.cas = 0
	return c
}

// leeway is what a group may do beyond a single copy of each key.
type leeway struct {
	evicts bool // members may evict the key

	// replicated exempts a Get that overlaps writes from the order. It may return what the key held
	// at any moment of these writes.
	replicated bool
}

// span returns between which numbers a call must take effect.
func (l leeway) span(o *operation, history []*operation) (first, last int64) {
	first, last = o.first, o.last
	if o.effect != reads || !l.replicated {
		return first, last
	}
	for _, w := range history {
		if w.writes() && w.first < o.last && w.last > o.first {
			first, last = min(first, w.first), max(last, w.last)
		}
	}
	return first, last
}

// checkOrder returns an error if the calls of a key are not linearizable, or if the check takes
// more steps than it has. The key is missing at first.
func checkOrder(history []*operation, may leeway, steps int) error {
	m, err := newKeyModel(history)
	if err != nil {
		return err
	}
	var calls []porcupine.Operation
	for _, o := range history {
		if o.effect != reads || o.err == nil {
			first, last := may.span(o, history)
			calls = append(calls, porcupine.Operation{Input: o, Call: first, Return: last})
		}
	}
	reached := 0 // the search gets to a round only if it can explain all rounds before it
	model := porcupine.NondeterministicModel{
		Init:  func() []any { return []any{content{}} },
		Equal: func(a, b any) bool { return a == b },
		Step: func(state, input, _ any) (next []any) {
			if steps--; steps < 0 {
				return nil
			}
			o := input.(*operation)
			reached = max(reached, o.round)
			held := state.(content)
			for _, c := range m.step(held, o) {
				next = append(next, c)
			}
			if may.evicts && held.found {
				for _, c := range m.stepEvicted(held, o) {
					next = append(next, c)
				}
			}
			return next
		},
	}
	switch {
	case porcupine.CheckOperations(model.ToModel(), calls):
		return nil
	case steps < 0:
		return fmt.Errorf("the check of the order has too few steps for these calls\n%s", excerpt(history, reached))
	}
	return fmt.Errorf("no order of the calls explains their answers\n%s", excerpt(history, reached))
}

// excerpt lists the calls of a round. Before them, it lists the last write and the last Get.
func excerpt(history []*operation, round int) string {
	var write, get *operation
	for _, o := range history {
		switch {
		case o.round >= round:
		case o.effect == reads:
			get = o
		case o.writes():
			write = o
		}
	}
	return "earlier:\n" + lines(history, func(o *operation) bool { return o == write || o == get }) +
		"then:\n" + lines(history, func(o *operation) bool { return o.round == round })
}

// lines lists some calls in the order in which they began.
func lines(history []*operation, wanted func(*operation) bool) string {
	var b strings.Builder
	for _, o := range slices.SortedFunc(slices.Values(history), func(a, b *operation) int { return int(a.first - b.first) }) {
		if wanted(o) {
			fmt.Fprintf(&b, "  %v\n", o)
		}
	}
	return b.String()
}
