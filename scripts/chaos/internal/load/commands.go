package load

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"strconv"
	"time"

	"github.com/bradfitz/gomemcache/memcache"
)

// The oracle knows only values that are replaced. Commands such as add, cas and incr depend on the
// old value, so they have keys of their own. One client sends one command at a time, each to any
// node. A model of the key then has exactly one right reply.

const (
	// modelKeys is the number of keys that get commands.
	modelKeys = 16
	// touchSeconds is the life that touch gives. It is longer than any scenario.
	touchSeconds = 7 * 24 * 60 * 60
	// commandStream is the random stream of the commands. The sender and the writers have others.
	commandStream = 2 + writers
)

// errWrongReply means that a reply differs from that of the model.
var errWrongReply = errors.New("wrong reply")

// model is what the cluster must hold for a key. The value is a number, so that incr applies.
type model struct {
	key     string
	present bool
	number  uint64
	flags   uint32
	casID   uint64 // from the last gets; 0 if there was none
	changed bool   // the value was written after the last gets
}

// command sends a command for a key to a node, checks the reply, and updates the model.
type command struct {
	name string
	send func(*model, *Load, Target) error
}

var (
	httpCommands      = []command{{"GET", (*model).getByHTTP}, {"PUT", (*model).putByHTTP}}
	memcachedCommands = []command{
		{"gets", (*model).gets}, {"set", (*model).set}, {"add", (*model).add}, {"cas", (*model).cas},
		{"incr", (*model).incr}, {"touch", (*model).touch}, {"delete", (*model).delete},
	}
)

// Commands returns the number of commands that were answered, and how many replies were wrong.
func (l *Load) Commands() (answered, wrong int64) { return l.answered.Load(), l.wrongReplies.Load() }

// sendCommands sends commands until ctx ends.
func (l *Load) sendCommands(ctx context.Context) {
	next := l.newCommander()
	tick := time.NewTicker(time.Second / time.Duration(l.cfg.Commands))
	defer tick.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-tick.C:
			next()
		}
	}
}

// newCommander returns a function that sends one random command.
func (l *Load) newCommander() func() {
	random := rand.New(rand.NewPCG(l.cfg.Seed, commandStream))
	var models [modelKeys]model
	names := 0
	return func() {
		to, ok := l.pick(random)
		if !ok {
			return
		}
		m := &models[random.IntN(modelKeys)]
		if m.key == "" {
			names++
			m.key = "m" + strconv.Itoa(names)
		}
		commands := httpCommands
		if to.Memcached != nil {
			commands = memcachedCommands
		}
		if !l.sendCommand(commands[random.IntN(len(commands))], m, to) {
			*m = model{} // nobody knows what the key holds, so a new key takes its place
		}
	}
}

// sendCommand sends a command and counts its outcome. It reports whether the reply was right.
func (l *Load) sendCommand(c command, m *model, to Target) bool {
	before := *m
	err := c.send(m, l, to)
	switch {
	case err == nil:
		l.answered.Add(1)
		return true
	case errors.Is(err, errWrongReply):
		l.answered.Add(1)
		l.wrongReplies.Add(1)
	case to.Alive.Err() != nil:
		return false
	default:
		l.refused.Add(1)
	}
	l.cfg.Timeline.Complain("%s: %s of %+v: %v", to.Name, c.name, before, err)
	return false
}

// expect compares the outcome of a command with the right one. nil is success. An error that is no
// regular reply is returned as it is.
func expect(got, want error) error {
	switch {
	case errors.Is(got, want):
		return nil
	case got == nil, errors.Is(got, memcache.ErrCacheMiss), errors.Is(got, memcache.ErrNotStored), errors.Is(got, memcache.ErrCASConflict):
		return fmt.Errorf("%w: %s, want %s", errWrongReply, describe(got), describe(want))
	}
	return got
}

func describe(outcome error) string {
	if outcome == nil {
		return "success"
	}
	return outcome.Error()
}

// found returns the right outcome of a command that needs the key.
func (m *model) found() error {
	if m.present {
		return nil
	}
	return memcache.ErrCacheMiss
}

func (m *model) checkValue(value []byte) error {
	if string(value) != strconv.FormatUint(m.number, 10) {
		return fmt.Errorf("%w: value %.60q", errWrongReply, value)
	}
	return nil
}

// next returns an item whose value and flags the key has never had.
func (m *model) next() *memcache.Item {
	return &memcache.Item{Key: m.key, Value: strconv.AppendUint(nil, m.number+1, 10), Flags: uint32(m.number + 1), CasID: m.casID}
}

// store sends the next item. The model takes it if the right outcome is success.
func (m *model) store(send func(*memcache.Item) error, want error) error {
	item := m.next()
	if want == nil {
		m.present, m.changed, m.number, m.flags = true, true, m.number+1, item.Flags
	}
	return expect(send(item), want)
}

func (m *model) set(_ *Load, to Target) error { return m.store(to.Memcached.Set, nil) }

func (m *model) add(_ *Load, to Target) error {
	if m.present {
		return m.store(to.Memcached.Add, memcache.ErrNotStored)
	}
	return m.store(to.Memcached.Add, nil)
}

// cas uses the number of the last gets, which another node may have given.
func (m *model) cas(l *Load, to Target) error {
	switch {
	case m.casID == 0:
		return m.gets(l, to)
	case m.present && m.changed:
		err := m.store(to.Memcached.CompareAndSwap, memcache.ErrCASConflict)
		m.casID = 0
		return err
	}
	return m.store(to.Memcached.CompareAndSwap, m.found())
}

func (m *model) gets(_ *Load, to Target) error {
	item, err := to.Memcached.Get(m.key)
	if err := expect(err, m.found()); err != nil || !m.present {
		return err
	}
	if item.Flags != m.flags {
		return fmt.Errorf("%w: flags %d", errWrongReply, item.Flags)
	}
	m.casID, m.changed = item.CasID, false
	return m.checkValue(item.Value)
}

func (m *model) incr(_ *Load, to Target) error {
	number, err := to.Memcached.Increment(m.key, 1)
	if err := expect(err, m.found()); err != nil || !m.present {
		return err
	}
	m.number, m.changed = m.number+1, true
	return m.checkValue(strconv.AppendUint(nil, number, 10))
}

func (m *model) touch(_ *Load, to Target) error {
	return expect(to.Memcached.Touch(m.key, touchSeconds), m.found())
}

func (m *model) delete(_ *Load, to Target) error {
	want := m.found()
	m.present = false
	return expect(to.Memcached.Delete(m.key), want)
}

func (m *model) getByHTTP(l *Load, to Target) error {
	ctx, cancel := context.WithTimeout(to.Alive, l.cfg.Deadline)
	defer cancel()
	value, err := l.doHTTP(ctx, http.MethodGet, to.Base+m.key, nil)
	if errors.Is(err, errNotFound) {
		err = memcache.ErrCacheMiss
	}
	if err := expect(err, m.found()); err != nil || !m.present {
		return err
	}
	return m.checkValue(value)
}

func (m *model) putByHTTP(l *Load, to Target) error {
	ctx, cancel := context.WithTimeout(to.Alive, writeTimeout)
	defer cancel()
	err := m.store(func(item *memcache.Item) error {
		_, err := l.doHTTP(ctx, http.MethodPut, to.Base+m.key, item.Value)
		return err
	}, nil)
	m.flags = 0
	return err
}
