package simulation_test

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"net"
	"net/netip"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/rs/zerolog"

	"github.com/p2pcache/p2pcache/node"
	"github.com/p2pcache/p2pcache/node/internal/authority"
	"github.com/p2pcache/p2pcache/node/internal/inspect"
)

// member is one process of the cluster, from its start to its end.
type member struct {
	*node.Node
	name    string
	process *process
	groups  []atomic.Pointer[node.Group]             // nil while the member has closed the group
	last    []atomic.Pointer[node.Group]             // the same, but callers keep a group that is closed
	shared  [sharedGroups]atomic.Pointer[node.Group] // nil while the member does not have the group
	from    time.Duration
	until   atomic.Int64 // when it began to leave, or was killed, as a Duration; 0: it runs
	wrong   string       // why others cannot reach it; empty: they can
	used    atomic.Bool  // it has users: mostly from when it has joined
	met     atomic.Int64 // when it had joined, as a Duration; 0: it has not
	pausing atomic.Bool  // it is paused
	ending  atomic.Bool  // it leaves, or was killed

	originMood atomic.Int32 // what an origin that is refusing does with its loads

	inWave bool // see launch

	dir    string        // the name of its directory for snapshots
	closed chan struct{} // is closed when its node is, which unlocks the directory

	authority *authority.Node
	observed  observed
	closeOnce sync.Once
}

// memberLog has what a member logs in the timeline.
type memberLog struct {
	s    *simulation
	name string
}

func (l memberLog) Write(line []byte) (int, error) {
	l.s.timeline.add(l.s, "    %s logs %s", l.name, bytes.TrimSpace(line))
	if bytes.Contains(line, []byte("ran out of time to save")) { // only that excuses a loss in an orderly stop
		l.s.noteLossOfAll()
	}
	return len(line), nil
}

// ipOf is the address of the i-th machine.
func ipOf(i int) netip.Addr { return netip.AddrFrom4([4]byte{10, 0, 0, byte(1 + i)}) }

// The addresses at which there is no member. A network of its own tells what happens there.
var (
	silentHost  = netip.MustParseAddr("10.1.0.1") // packets vanish
	refusesHost = netip.MustParseAddr("10.2.0.1") // connections are refused
	muteHost    = netip.MustParseAddr("10.3.0.1") // connections are accepted, and nothing is answered
)

func isSilent(ip netip.Addr) bool { return ip == silentHost }

// openMuteHost has a machine accept connections on every member's ports and never answer.
func (s *simulation) openMuteHost() (stop func()) {
	var listeners []net.Listener
	for _, port := range []uint16{httpPort, gossipPort} {
		_, l, err := s.net.Host(muteHost).Listen(netip.AddrPortFrom(muteHost, port))
		if err != nil {
			s.t.Fatal(err)
		}
		listeners = append(listeners, l)
		s.closing.Go(func() {
			var open []net.Conn
			for {
				conn, err := l.Accept()
				if err != nil {
					break
				}
				open = append(open, conn)
			}
			for _, conn := range open {
				_ = conn.Close()
			}
		})
	}
	return func() {
		for _, l := range listeners {
			_ = l.Close()
		}
	}
}

// wrongAddress draws an address to advertise at which nobody can reach the member.
func wrongAddress(random *rand.Rand, ip netip.Addr, other *member) (addr, what string) {
	switch random.IntN(5) {
	case 0:
		return netip.AddrPortFrom(silentHost, httpPort).String(), "and advertises an address at which nothing answers"
	case 1:
		return netip.AddrPortFrom(refusesHost, httpPort).String(), "and advertises an address that refuses connections"
	case 2:
		return netip.AddrPortFrom(muteHost, httpPort).String(), "and advertises an address that is mute"
	case 3:
		return netip.AddrPortFrom(other.process.ip, httpPort).String(), "and advertises an address that is " + other.name + "'s"
	default:
		return netip.AddrPortFrom(ip, httpPort+1).String(), "and advertises a wrong port"
	}
}

// launch is how a member is started.
type launch struct {
	name        string
	dir         string // its directory for snapshots; if empty, that of its name
	ip          netip.Addr
	clockError  time.Duration
	alone       time.Duration  // for how long it is used before it joins the others
	advertise   string         // the address that it advertises, if others cannot reach it there
	taken       string         // the name that it has been given, if that is another member's
	wrong       string         // what is wrong with it, if it must stay off the ring
	without     []*sharedGroup // the groups that it does not make
	lacksProbes bool           // it does not make the probes' groups that only some members have
	inWave      bool           // others start with it, so it is no seed until it has joined
	weight      int            // if not 0, it replaces the drawn one
}

func (l launch) String() string {
	what := fmt.Sprintf("%s starts at %v", l.name, l.ip)
	if l.dir != "" && l.dir != l.name {
		what += " with the directory of " + l.dir
	}
	if l.clockError != 0 {
		what += fmt.Sprintf(", its clock %v ahead", l.clockError)
	}
	if l.wrong != "" {
		what += ", " + l.wrong
	}
	return what
}

// start starts a member and has it join the others.
func (s *simulation) start(how launch) *member {
	name, ip, dir := how.name, how.ip, cmp.Or(how.dir, how.name)
	s.awaitDirectory(dir)
	end := s.begin(&trouble{what: how.String(), members: []netip.Addr{ip}})
	defer end()
	m := &member{
		name: name, process: newProcess(s.net, ip, how.clockError), from: s.now(), wrong: how.wrong,
		dir: dir, inWave: how.inWave, closed: make(chan struct{}),
	}
	m.process.refusing = &s.refusing
	_, l, err := m.process.Listen(netip.AddrPortFrom(ip, httpPort))
	if err != nil {
		s.broken("%s listens: %v", name, err)
		return nil
	}
	cfg := node.Config{
		Name: cmp.Or(how.taken, name), Listener: l, Gossip: netip.AddrPortFrom(ip, gossipPort).String(), Advertise: how.advertise,
		Secret: s.secret, Insecure: true, DrainTimeout: 10 * time.Second,
		Logger: zerolog.New(memberLog{s, name}).Level(zerolog.WarnLevel),
	}
	s.drawConfig(&cfg)
	cfg.Weight = cmp.Or(how.weight, cfg.Weight)
	if how.alone == 0 {
		cfg.Seeds = s.seedsOf(m)
	}
	if s.snapshots != "" {
		cfg.SnapshotDir = filepath.Join(s.snapshots, dir)
	}
	useMachine(&cfg, m.process.machine())
	if m.Node, err = node.New(cfg); err != nil {
		s.broken("%s starts: %v", name, err)
		return nil
	}
	anchor, err := m.NewGroup("anchor", node.GroupConfig{MaxBytes: 1 << 20})
	if err != nil {
		s.broken("%s makes a group: %v", name, err)
		return nil
	}
	m.authority = inspect.Of(anchor).Claim.Node
	process := m.authority.View().Agreed.Last().Members[0].ID.Process
	m.observed = observed{process: process, isLone: how.alone > 0, aloneUntil: ongoing, mergedAt: ongoing}
	m.groups = make([]atomic.Pointer[node.Group], len(s.groups))
	m.last = make([]atomic.Pointer[node.Group], len(s.groups))
	for _, g := range s.groups {
		if !s.makeGroup(m, g) {
			return nil
		}
	}
	for _, g := range s.shared {
		if !slices.Contains(how.without, g) {
			s.makeShared(m, g)
		}
	}
	s.makeFilled(m)
	s.makeProbeGroups(m, !how.lacksProbes)
	s.mu.Lock()
	s.members = append(s.members, m)
	s.mu.Unlock()
	if how.alone == 0 {
		s.join(m)
		return m
	}
	s.useAlone(m, how.alone)
	joined := make(chan struct{})
	go func() {
		defer close(joined)
		s.join(m)
		end()
	}()
	for range 20 { // at once, before it has dropped what is outdated
		s.getAllAt(m)
		time.Sleep(25 * time.Millisecond)
	}
	<-joined
	return m
}

// useAlone has a member used for a while before it joins the others. It misses what they write.
func (s *simulation) useAlone(m *member, d time.Duration) {
	defer s.begin(&trouble{what: m.name + " is used before it joins", members: []netip.Addr{m.process.ip}})()
	m.used.Store(true)
	time.Sleep(d)
}

// makeGroup makes a group on a member. It returns false if that fails.
func (s *simulation) makeGroup(m *member, g *group) bool {
	made, err := g.open(m)
	if err != nil {
		if !m.ending.Load() {
			s.broken("%s makes a group: %v", m.name, err)
		}
		return false
	}
	m.groups[g.index].Store(made)
	m.last[g.index].Store(made)
	return true
}

// closeGroups has members close a group now and then, and make it again.
func (s *simulation) closeGroups(ctx context.Context, random *rand.Rand) {
	if random.IntN(3) > 0 {
		return
	}
	for {
		select {
		case <-time.After(time.Duration(random.ExpFloat64() * float64(30*time.Second))):
		case <-ctx.Done():
			return
		}
		healthy := s.healthy()
		if len(healthy) == 0 {
			continue
		}
		m, g := healthy[random.IntN(len(healthy))], s.groups[random.IntN(len(s.groups))]
		s.closeGroup(m, g, time.Duration(random.IntN(10000))*time.Millisecond)
	}
}

// closeGroup has a member do without a group for a while, unless it does so already. What it held
// is gone.
func (s *simulation) closeGroup(m *member, g *group, lasts time.Duration) {
	made := m.groups[g.index].Swap(nil)
	if made == nil {
		return
	}
	defer s.begin(&trouble{what: m.name + " closes " + g.name, members: []netip.Addr{m.process.ip}})()
	s.noteLoss(m, g.name)
	if g.layer != nil {
		g.layer.close(made)
	}
	if err := made.Close(); err != nil && !m.ending.Load() {
		s.broken("%s closes a group: %v", m.name, err)
	}
	time.Sleep(lasts)
	s.makeGroup(m, g)
}

// seedsOf returns the seeds of a member as a DNS name would: all members, and itself. A member that
// starts while no other one runs has none.
func (s *simulation) seedsOf(m *member) (seeds []string) {
	for _, other := range s.healthy() {
		isListed := other.met.Load() != 0 || (!other.inWave && !other.observed.isLone)
		if other != m && isListed && len(seeds) < mostMembers {
			seeds = append(seeds, other.gossipAddr())
		}
	}
	if len(seeds) > 0 && m.wrong == "" {
		seeds = append(seeds, m.gossipAddr())
	}
	return seeds
}

func (m *member) gossipAddr() string { return netip.AddrPortFrom(m.process.ip, gossipPort).String() }

// join has a member join the others, and try again until it has.
func (s *simulation) join(m *member) {
	seeds := s.seedsOf(m)
	if len(seeds) == 0 && m.observed.seeds.Load() == nil {
		m.hasJoined(s.now())
		return
	}
	if len(seeds) == 0 {
		seeds = []string{m.gossipAddr()}
	}
	m.observed.seeds.Store(&seeds)
	s.observe() // with these, it may found a cluster at once
	ctx, cancel := context.WithTimeout(s.t.Context(), 5*time.Second)
	defer cancel()
	var taken *node.NameTakenError
	switch err := m.Join(ctx, seeds...); {
	case err == nil, m.wrong != "" && errors.As(err, &taken): // it is used all the same
		m.hasJoined(s.now())
	case !m.ending.Load():
		s.timeline.add(s, "%s does not join yet: %v", m.name, err)
		time.AfterFunc(time.Second, func() { s.join(m) })
	}
}

// startTwice has a member started a second time, on another machine, until somebody notices.
func (s *simulation) startTwice(m *member, ip netip.Addr, lasts time.Duration) {
	defer s.begin(&trouble{what: m.name + " runs twice", members: []netip.Addr{m.process.ip, ip}})()
	second := s.start(launch{
		name: m.name + "'", ip: ip, taken: m.name, alone: lasts, wrong: "with the name of " + m.name,
	})
	time.Sleep(lasts)
	s.kill(second)
}

func (m *member) hasJoined(now time.Duration) {
	m.met.Store(max(int64(now), 1))
	m.used.Store(true)
}

// everyone lists all members that ever were, in the order of their starts.
func (s *simulation) everyone() []*member {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Clone(s.members)
}

// running lists the members that run and do not leave.
func (s *simulation) running() []*member {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.runningLocked()
}

func (s *simulation) runningLocked() []*member {
	var running []*member
	for _, m := range s.members {
		if !m.ending.Load() {
			running = append(running, m)
		}
	}
	return running
}

// healthy lists the running members that others can reach at the address that they advertise.
func (s *simulation) healthy() []*member {
	var healthy []*member
	for _, m := range s.running() {
		if m.wrong == "" {
			healthy = append(healthy, m)
		}
	}
	return healthy
}

// end notes that a member leaves, or is killed.
func (s *simulation) end(m *member) {
	if m.ending.Swap(true) {
		return
	}
	m.until.Store(int64(s.now()))
	s.observe()
	s.mu.Lock()
	defer s.mu.Unlock()
	s.noteLastStopLocked()
	running := len(s.runningLocked())
	for _, t := range s.troubles {
		if t.until == ongoing {
			t.running = min(t.running, running)
		}
	}
}

// kill ends a member without a word.
func (s *simulation) kill(m *member) {
	s.end(m)
	s.noteLoss(m, allGroups)
	s.begin(&trouble{what: m.name + " is killed", members: []netip.Addr{m.process.ip}, ends: true})()
	m.process.kill()
	s.closing.Go(m.close)
}

// leave has a member leave the cluster.
func (s *simulation) leave(m *member) {
	s.end(m)
	end := s.begin(&trouble{what: m.name + " leaves", members: []netip.Addr{m.process.ip}, ends: true})
	defer end()
	began := s.now()
	ctx, cancel := context.WithTimeout(s.t.Context(), 15*time.Second)
	defer cancel()
	err := m.Leave(ctx)
	if err != nil {
		s.timeline.add(s, "%s has left: %v", m.name, err)
	}
	if err != nil && s.graceful {
		s.broken("%s has left, and nothing was wrong: %v", m.name, err)
	}
	if err != nil || s.any(began-s.settling, s.now(), (*trouble).delays) {
		s.noteLoss(m, allGroups) // it may not have handed over all that it held
	}
	s.stop(m)
}

// stop closes a member, and checks that it leaves no connection behind.
func (s *simulation) stop(m *member) {
	s.end(m)
	m.close()
	time.Sleep(time.Millisecond) // connections end with their client, and Close does not wait for that
	if left := m.process.leftOpen(); len(left) > 0 {
		s.broken("%s was closed and still has %s", m.name, strings.Join(left, ", "))
	}
	m.process.kill()
}

func (m *member) close() {
	m.Close()
	m.closeOnce.Do(func() { close(m.closed) })
}

// endedAt is when a member began to leave, or was killed. It is ongoing if the member runs.
func (m *member) endedAt() time.Duration {
	if !m.ending.Load() {
		return ongoing
	}
	return time.Duration(m.until.Load())
}
