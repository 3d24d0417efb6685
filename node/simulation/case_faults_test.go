package simulation_test

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"

	"github.com/p2pcache/p2pcache/membership/simnet"
	"github.com/p2pcache/p2pcache/node"
)

// This file has the faults that only the sampled cases have. cases_test.go lists their steps.

// beginSlow silences the HTTP port of a member. It still gossips, and its own callers still write.
func (r *caseRun) beginSlow(i int) (end func()) {
	m := r.members[i]
	t := &trouble{what: m.name + " reads no HTTP", members: []netip.Addr{m.process.ip}, apart: true}
	t.link = func(p simnet.Path) simnet.Link {
		return simnet.Link{Cut: p.To == m.process.ip && p.Port == httpPort}
	}
	return r.begin(t)
}

// beginDelay delays what one member sends to another.
func (r *caseRun) beginDelay(from, to int) (end func()) {
	delay := oneOf(r.choices, 300*time.Millisecond, time.Second, 2*time.Second, 6*time.Second)
	onlyHTTP := r.choices.IntN(2) == 0
	var isOver atomic.Bool
	endTrouble := r.begin(&trouble{
		what:    fmt.Sprintf("%v more from %s to %s (only HTTP: %v)", delay, letter(from), letter(to), onlyHTTP),
		members: []netip.Addr{ipOf(from), ipOf(to)}, apart: true,
		link: func(p simnet.Path) simnet.Link {
			if isOver.Load() || p.From != ipOf(from) || p.To != ipOf(to) || (onlyHTTP && p.Port != httpPort) {
				return simnet.Link{}
			}
			return simnet.Link{Delay: delay}
		},
	})
	return func() {
		isOver.Store(true)
		time.AfterFunc(delay, endTrouble) // data is still on its way
	}
}

// closeProbeGroups closes the groups on a member that only some members have.
func (r *caseRun) closeProbeGroups(m *member) {
	for _, g := range r.probes.groups {
		if made, ok := m.Group(g.name); ok && g.partial {
			r.noteLoss(m, g.name)
			if err := made.Close(); err != nil {
				r.broken("%s closes a group: %v", m.name, err)
			}
		}
	}
}

// openProbeGroups gives all members that are not paused the groups that they lack.
func (r *caseRun) openProbeGroups() {
	for _, m := range r.running() {
		if !m.pausing.Load() {
			r.makeProbeGroups(m, true)
		}
	}
}

// holdBack makes a message of a member late, on one connection to each other member. It applies to
// messages that are sent until end is called.
func (r *caseRun) holdBack(i int) (end func()) {
	// Most messages above the larger size are handoffs.
	minBytes := oneOf(r.choices, 1, 250, 250, 250)
	delay := oneOf(r.choices, 75*time.Second, 85*time.Second, 85*time.Second, 130*time.Second)
	m := r.members[i]
	var isHeld sync.Map // by the receiver's address
	hold := func(c *lateConn, size int) bool {
		if size < minBytes {
			return false
		}
		if _, was := isHeld.LoadOrStore(c.to, true); was {
			return false
		}
		what := fmt.Sprintf("%d bytes from %s to %v are held back for %v", size, m.name, c.to, delay)
		c.endTrouble = r.begin(&trouble{what: what, members: []netip.Addr{m.process.ip, c.to}, apart: true})
		r.late.Go(func() {
			time.Sleep(delay)
			c.deliver()
		})
		r.late.Go(func() {
			time.Sleep(delay - 2*time.Second)
			r.forgetting.Do(r.writeOtherKeys)
		})
		return true
	}
	m.process.hold.Store(&hold)
	return func() { m.process.hold.CompareAndSwap(&hold, nil) }
}

// writeOtherKeys removes so many other keys that the members forget their old tombstones.
func (r *caseRun) writeOtherKeys() {
	keys := make([]string, 600)
	for i := range keys {
		keys[i] = fmt.Sprint("other/", i)
	}
	for _, g := range r.probes.groups {
		if !g.origin {
			continue
		}
		r.probes.callAfter(0, g, 0, func(at *member) {
			_ = g.call(r.simulation, at, func(ctx context.Context, made *node.Group) error { return made.Remove(ctx, keys...) })
		})
	}
}

// lateConn is an HTTP connection whose data a proxy may hold back. That data arrives even if the
// sender has closed the connection meanwhile.
type lateConn struct {
	net.Conn
	process *process
	to      netip.Addr

	mu         sync.Mutex // guards following
	isHeld     bool
	isClosed   bool
	data       []byte
	endTrouble func() // is set once data is held back
}

func (c *lateConn) Write(b []byte) (int, error) {
	c.mu.Lock()
	if c.isClosed {
		c.mu.Unlock()
		return 0, net.ErrClosed
	}
	if hold := c.process.hold.Load(); hold != nil && !c.isHeld {
		c.isHeld = (*hold)(c, len(b))
	}
	if !c.isHeld {
		c.mu.Unlock()
		return c.Conn.Write(b)
	}
	defer c.mu.Unlock()
	c.data = append(c.data, b...)
	return len(b), nil
}

func (c *lateConn) Close() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.isClosed = true
	if !c.isHeld {
		return c.Conn.Close()
	}
	c.endTrouble() // the sender uses another connection from now on
	return c.Conn.SetReadDeadline(time.Now())
}

// SetReadDeadline does nothing after Close, which ends all reads with a deadline.
func (c *lateConn) SetReadDeadline(t time.Time) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.isClosed {
		return net.ErrClosed
	}
	return c.Conn.SetReadDeadline(t)
}

func (c *lateConn) SetDeadline(t time.Time) error {
	return cmp.Or(c.SetReadDeadline(t), c.SetWriteDeadline(t))
}

// CloseWrite does nothing while data is held back.
func (c *lateConn) CloseWrite() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.isHeld {
		return nil
	}
	return c.Conn.(interface{ CloseWrite() error }).CloseWrite()
}

// deliver passes on the data that was held back, and a second later the end of the connection.
func (c *lateConn) deliver() {
	_ = c.SetWriteDeadline(time.Now().Add(time.Second))
	c.mu.Lock()
	for len(c.data) > 0 {
		data := c.data
		c.data = nil
		c.mu.Unlock()
		_, _ = c.Conn.Write(data)
		c.mu.Lock()
	}
	c.isHeld = false
	c.endTrouble()
	isClosed := c.isClosed
	c.mu.Unlock()
	if isClosed {
		time.Sleep(time.Second)
		_ = c.Conn.Close()
	}
}
