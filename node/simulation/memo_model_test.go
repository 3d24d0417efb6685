package simulation_test

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/p2pcache/p2pcache/node"
)

// This part of the model judges the answers of nested caches. Each row that a value was made of is
// judged as if the Get had returned that row, with the exceptions for the write of a key.
//
// There is one more. The member that computes a value may have such an excuse for an old row,
// though the caller's member has none. That excuses only the Gets that began before the load
// ended. The value has the old stamp, so later Gets can tell.

// computed is a value of any cache.
type computed struct {
	Level   int
	Key     string
	Version string
	Wider   bool          // it was loaded by a member whose values have the wider type
	By      string        // the member that has loaded it
	At      time.Duration // when that load ended
	Sources []source
}

// source is a row that a value was made of.
type source struct {
	Row     string
	State   int  // 0: the row was not found
	Excused bool // the Get of the value's Load was allowed to return it, though it was removed
}

// judge checks the answer to a Get, and returns what it was made of. A key that is not found is no
// error.
func (c *caches) judge(get call, level int, v computed, err error) ([]source, error) {
	c.s.allowUncached(get)
	if errors.Is(err, node.ErrNotFound) && level != pageLevel {
		v, err = c.valueOf(level, get.key.name, []source{{Row: get.key.name}}), nil
	}
	const format = "Get(%s %q) at %s since %.4f, nested %v: %+v, %v"
	args := []any{levelNames[level], get.key.name, c.at.name, get.began.Seconds(), get.nested, v, err}
	what := event{get.ended, format, args}
	isJudged := !c.at.ending.Load() && (err == nil || !c.at.hasLeft(c.g, c.group))
	c.s.counts.gets.Add(1)
	if wrong := c.wrong(get, level, v, err); wrong != nil && isJudged {
		c.s.broken("%s: %v", what, wrong)
	}
	sources := slices.Clone(v.Sources) // the value is shared
	for i, from := range sources {
		get.key = c.g.key(from.Row)
		get.key.note(format, args...)
		inherits := from.Excused && get.began <= v.At
		if wrong := c.s.wrongSource(get, from); wrong != nil && isJudged && !inherits {
			c.s.broken("%s: %s: %v\n%s", what, from.Row, wrong, get.key.history())
		}
		sources[i].Excused = c.s.wasRemoved(get, from)
	}
	return sources, err
}

// wrong says what promise an answer breaks, whatever the states of its rows.
func (c *caches) wrong(get call, level int, v computed, err error) error {
	over := get.ended - get.began - get.patience
	switch {
	case err == nil && (v.Level != level || v.Key != get.key.name):
		return errors.New("it is another key's value")
	case err == nil && v.Version != c.version:
		return fmt.Errorf("the member has the version %q", c.version)
	case err == nil && v.Wider != c.isWider:
		return errors.New("the member's values have another type")
	case errors.Is(err, node.ErrNotFound), errors.Is(err, node.ErrCycle):
		return errors.New("each page exists, and no key needs itself")
	case c.s.paused(c.at, get.began, get.ended):
		return nil
	case over > late:
		return fmt.Errorf("it returned %v after its deadline", over)
	case err != nil && !c.mayFail(get):
		return errors.New("nothing kept the member from answering")
	}
	return nil
}

// mayFail reports whether a Get may fail. During troubles it may: each level may wait for members
// that do not answer, within one LoadTimeout.
func (c *caches) mayFail(get call) bool {
	since := get.began - 2*c.g.longestLoad()
	return get.patience < patience && get.gaveUp || !c.s.isCalm(get) || c.g.failed(since, get.ended) || c.g.was(partial, since, get.ended)
}

// statesOf returns the numbers of the states that a source may stand for.
func (k *key) statesOf(from source) (numbers []int) {
	if from.State > 0 {
		return []int{from.State}
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	for _, st := range k.states {
		if st.absent {
			numbers = append(numbers, st.number)
		}
	}
	return numbers
}

// wrongSource says whether a Get may return a value that was made of a state of its key.
func (s *simulation) wrongSource(c call, from source) error {
	wrong := errors.New("the row was never absent")
	for _, number := range slices.Backward(c.key.statesOf(from)) {
		if wrong = s.wrongState(c, number, false); wrong == nil {
			break
		}
	}
	return wrong
}

// wasRemoved reports whether a Get needs an excuse for a state of its key.
func (s *simulation) wasRemoved(c call, from source) bool {
	last := slices.Max(append(c.key.statesOf(from), 0))
	c.key.mu.Lock()
	defer c.key.mu.Unlock()
	return slices.ContainsFunc(c.key.states[last:], func(st *state) bool { return st.acked > 0 && st.acked+s.lag(st, c) < c.began })
}
