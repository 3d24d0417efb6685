package view_test

import (
	"fmt"
	"slices"
	"time"

	"github.com/p2pcache/p2pcache/membership/view"
)

// process is a node and its simulated host.
type process struct {
	w        *world
	node     *view.Node
	index    int // in world.all; one less than its ID.Process
	addr     string
	profile  view.Profile
	seeds    []string
	isStatic bool

	offset time.Duration // of its clock
	rate   float64

	isDead, isPaused, isLeaving, isExiting bool
	held                                   []func(view.Time) // the inputs that wait for the end of a pause

	misses       []int      // by index: 0 if gossip has never seen it, 1 if it has just now
	closed       []*process // it has got a FIN from these
	sealing      uint64     // the tag of the last view for which Seal is due
	transferring uint64

	sent, sentBytes int
	observed
}

func (p *process) String() string { return fmt.Sprintf("%s/%d.%d", p.addr, p.index+1, p.self.Run) }

func (p *process) describe() string {
	v := p.view()
	var members []string
	for _, m := range v.Members[:min(len(v.Members), 12)] {
		members = append(members, fmt.Sprintf("%s/%d.%d", m.Addr, m.ID.Process, m.ID.Run))
	}
	return fmt.Sprintf("%v: view %d (%03x of %03x) %v leader %d, cleared %d, settled %d, drop %d, lease %t, leaving %t",
		p, v.Number, v.Tag>>52, v.Cluster>>52, members, v.Leader.Process, p.node.Cleared, p.node.Settled, v.Drop,
		p.hasLease(), p.isLeaving)
}

func (p *process) clock() view.Time { return p.offset + time.Duration(float64(p.w.now)*p.rate) }
func (p *process) view() *view.View { return p.node.History().Last() }
func (p *process) hasLease() bool   { return !p.isDead && p.clock() < p.node.Lease() }
func (p *process) isOpen() bool     { return p.node.Cleared == p.view().Number }

func (w *world) start(addr string) *process {
	p := &process{
		w: w, index: len(w.all), addr: addr, seeds: w.seeds, isStatic: w.isStatic,
		profile: view.Profile{Name: addr, Addr: addr, Term: term},
		offset:  1 + w.upTo(time.Hour), rate: 1 + w.drift*float64(w.rand.IntN(3)-1),
	}
	cfg := w.config
	cfg.Process, cfg.Profile, cfg.Born, cfg.Seeds = uint64(p.index+1), p.profile, int64(w.now), p.seeds
	if p.isStatic {
		cfg.FoundDelay = 0
	}
	p.node = view.New(p.clock(), cfg)
	p.isRestart = w.byAddr[addr] != nil
	w.all, w.byAddr[addr] = append(w.all, p), p
	w.tracef("start %v with seeds %v", p, p.seeds)
	p.input(func(now view.Time) {
		if p.isStatic {
			p.node.SetContacts(now, p.seeds, slices.DeleteFunc(slices.Clone(p.seeds), func(a string) bool { return a == addr }))
		}
	})
	w.after(w.upTo(term/10), p.tick)
	return p
}

// input calls the node, and then does all that a host must.
func (p *process) input(call func(now view.Time)) {
	if p.isDead {
		return
	}
	if p.isPaused {
		p.held = append(p.held, call)
		return
	}
	w := p.w
	p.countLapse()
	call(p.clock())
	w.check(p)
	for _, m := range p.node.Drain() {
		w.transmit(p, m)
	}
	tag := p.view().Tag
	if p.sealing != tag {
		p.sealing = tag
		p.soon(func(now view.Time) { p.node.Seal(now, tag, 0) })
	}
	if p.transferring != tag && p.isOpen() {
		p.transferring = tag
		p.soon(func(now view.Time) { p.node.Transferred(now, tag) })
	}
	if p.node.HasLeft() && !p.isExiting {
		p.isExiting = true
		w.after(ms, p.kill) // it waits for its last messages
	}
}

func (p *process) soon(call func(view.Time)) { p.w.after(p.w.latency(), func() { p.input(call) }) }

func (p *process) tick() {
	if p.isDead {
		return
	}
	p.w.after(term/10, p.tick)
	if p.isPaused {
		return
	}
	if !p.node.IsIdle() {
		p.input(p.node.Tick)
	}
	if len(p.closed) > 0 || len(p.w.all) > len(p.w.byAddr) {
		p.findEvidence()
	}
}

// findEvidence reports the members that have closed their connection or have been replaced.
func (p *process) findEvidence() {
	for _, m := range p.node.Watched() {
		q := p.w.all[m.ID.Process-1]
		isEvident := slices.Contains(p.closed, q) || p.w.byAddr[q.addr] != q
		if isEvident && p.w.connects(p, q) {
			p.w.tracef("%v sees that %v has exited", p, q)
			p.input(func(now view.Time) { p.node.Exited(now, m.ID) })
		}
	}
}

// forgetDead does what DNS or an operator would, without a mistake.
func (p *process) forgetDead() {
	p.input(func(now view.Time) {
		for _, m := range p.node.Missing() {
			if p.w.all[m.ID.Process-1].isDead {
				p.w.tracef("%v forgets %v", p, m.ID)
				p.node.Exited(now, m.ID)
			}
		}
	})
}

// kill ends the process, and its kernel closes its connections.
func (p *process) kill() {
	p.vanish()
	for _, q := range p.w.live() {
		if p.w.connects(q, p) && q.watches(p) {
			q.closed = append(q.closed, p)
			p.w.after(p.w.latency(), q.findEvidence)
		}
	}
}

func (p *process) watches(q *process) bool {
	return slices.ContainsFunc(p.node.Watched(), func(m view.Member) bool { return m.Addr == q.addr })
}

// vanish ends the process without a trace, as the loss of its machine does.
func (p *process) vanish() {
	p.w.tracef("%v ends", p)
	p.isDead = true
}

func (p *process) leave() {
	p.w.tracef("%v leaves", p)
	p.isLeaving = true
	p.input(p.node.Leave)
}

func (p *process) setProfile(change func(*view.Profile)) {
	change(&p.profile)
	profile := p.profile
	p.input(func(now view.Time) { p.node.SetProfile(now, profile) })
}

func (p *process) pause() {
	p.w.tracef("%v pauses", p)
	p.isPaused = true
}

func (p *process) resume() {
	p.w.tracef("%v resumes", p)
	held := p.held
	p.isPaused, p.held = false, nil
	for _, call := range held {
		p.input(call)
	}
}

// suspend stops the process and its clock for some time.
func (p *process) suspend(d time.Duration) {
	p.pause()
	p.isSuspended = true
	p.w.after(d, func() {
		p.offset -= time.Duration(float64(d) * p.rate)
		p.isSuspended = false
		p.held = slices.Insert(p.held, 0, func(now view.Time) { p.node.Suspended(now, d) })
		p.resume()
	})
}

func (p *process) sees(q *process) bool {
	return q.index < len(p.misses) && p.misses[q.index] > 0 && p.misses[q.index] <= gossipMisses
}

// hearGossip ends an interval in which gossip has reached some processes.
func (p *process) hearGossip(reached []*process) {
	p.misses = append(p.misses, make([]int, len(p.w.all)-len(p.misses))...)
	hasChanged := false
	for _, q := range reached {
		hasChanged = hasChanged || !p.sees(q)
		p.misses[q.index] = -1
	}
	for i, misses := range p.misses {
		if misses != 0 {
			p.misses[i] = max(misses, 0) + 1
		}
		hasChanged = hasChanged || misses == gossipMisses
	}
	if !hasChanged {
		return
	}
	var contacts []string
	failed := make(map[uint64]bool)
	for _, q := range p.w.all {
		if p.misses[q.index] > gossipMisses {
			failed[uint64(q.index+1)] = true
		} else if p.sees(q) && q.addr != p.addr && !slices.Contains(contacts, q.addr) {
			contacts = append(contacts, q.addr)
		}
	}
	p.input(func(now view.Time) {
		p.node.SetContacts(now, p.seeds, contacts)
		p.node.SetFailed(now, failed)
	})
}
