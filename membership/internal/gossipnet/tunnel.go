package gossipnet

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"net/netip"
	"sync"
	"sync/atomic"
	"time"

	"github.com/p2pcache/p2pcache/membership/internal/filter"
)

// If UDP does not work between two members, they also send their packets over TCP, through tunnels.
// A member opens a tunnel to another one that does not answer. That one answers through a tunnel of
// its own. The tunnels remain until packets arrive over UDP again.
//
// A tunnel is a stream. It begins with a TunnelHead of package filter and the gossip address of the
// sender. Each packet has a header: a byte that is 1 if the sender receives nothing over UDP, the
// milliseconds since the stream was opened in four bytes, and the length of the packet in two. None
// is opened to a member that makes no reachability checks.
//
// If the network fails for a while, TCP keeps what was sent and delivers it later. Old gossip could
// then say that living members are dead. So packets older than maxPacketAge are dropped.

const (
	// tunnelLinger is how long a tunnel remains after it was last needed.
	tunnelLinger = 10 * time.Second

	// tunnelRetry is the first pause after a tunnel could not be opened, or has failed. The lag
	// extends it.
	tunnelRetry = 500 * time.Millisecond

	// If packets have arrived only over TCP for udpBlockedAfter, this member assumes that UDP is
	// blocked. If no other member's packets arrive over UDP either, it then opens a tunnel to each
	// member to which it sends a packet.
	udpBlockedAfter = 3 * time.Second

	// While packets of some members arrive over UDP, those that do not answer are more likely slow
	// than cut off. So only maxTrialTunnels may wait for a first answer at a time.
	maxTrialTunnels = 4

	// tunnelQueueLength limits the packets that wait for a tunnel. Further ones are dropped.
	tunnelQueueLength = 64
	maxPacketAge      = 2 * time.Second
	tunnelHeaderBytes = 7 // before each packet

	maxTunnels     = 256
	maxAddrPortLen = 64
)

// tunnels manages the tunnels to other members.
type tunnels struct {
	transport *Transport

	hasAny atomic.Bool               // allows a quick check without mu
	udpAt  atomic.Pointer[time.Time] // when a packet last arrived over UDP; nil if none has

	translated translatedPackets

	mu         sync.Mutex // guards the fields below, and those of the tunnels
	open       map[netip.AddrPort]*tunnel
	udpBlocked bool
}

// tunnel carries packets to one member.
type tunnel struct {
	packets        chan queuedPacket
	noUDPFromUntil time.Time // this member receives nothing from the other one over UDP
	noUDPToUntil   time.Time // the other member receives nothing from this one over UDP

	// tcpOnlySince is since when packets of the other member have arrived only over TCP. It is zero
	// if that is not so.
	tcpOnlySince time.Time
}

// queuedPacket is a packet that waits for a tunnel.
type queuedPacket struct {
	packet   []byte
	queuedAt time.Time
}

func (n *tunnel) isExpired(now time.Time) bool {
	return now.After(n.noUDPFromUntil) && now.After(n.noUDPToUntil)
}

// NoUDPFrom must be called if a member has not answered over UDP. It opens a tunnel to the member,
// or keeps it open. If too many others do not answer either, it does nothing.
func (t *Transport) NoUDPFrom(member netip.AddrPort) {
	s := &t.tunnels
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.open[member] != nil || s.isUDPSilent() || s.trialsLocked() < maxTrialTunnels {
		s.noUDPFromLocked(member)
	}
}

// isUDPSilent reports whether nothing at all has arrived over UDP for udpBlockedAfter. If the
// lag is high, packets may just not have been read yet.
func (s *tunnels) isUDPSilent() bool {
	at := s.udpAt.Load()
	return (at == nil || time.Since(*at) >= udpBlockedAfter) && !s.transport.cfg.Lag.IsHigh()
}

// trialsLocked returns the number of tunnels to members that have not answered in any way.
func (s *tunnels) trialsLocked() (trials int) {
	now := time.Now()
	for _, n := range s.open {
		if now.Before(n.noUDPFromUntil) && n.tcpOnlySince.IsZero() {
			trials++
		}
	}
	return trials
}

func (s *tunnels) noUDPFromLocked(member netip.AddrPort) *tunnel {
	n := s.getOrOpenLocked(member)
	if n != nil {
		n.noUDPFromUntil = time.Now().Add(tunnelLinger)
	}
	return n
}

// getOrOpenLocked returns the tunnel to a member, and opens one if needed. It returns nil if there
// are too many.
func (s *tunnels) getOrOpenLocked(member netip.AddrPort) *tunnel {
	n := s.open[member]
	if n != nil || len(s.open) == maxTunnels || s.transport.ctx.Err() != nil {
		return n
	}
	n = &tunnel{packets: make(chan queuedPacket, tunnelQueueLength)}
	s.open[member] = n
	s.hasAny.Store(true)
	s.transport.wg.Go(func() { s.keepOpen(member, n) })
	return n
}

// send sends a packet through the tunnel to a member. If there is none, it opens one if UDP seems
// to be blocked, and otherwise does nothing.
func (s *tunnels) send(to netip.AddrPort, packet []byte) {
	if !s.hasAny.Load() {
		return
	}
	s.mu.Lock()
	n, blocked := s.open[to], s.udpBlocked
	s.mu.Unlock()
	if n == nil && blocked && s.isUDPSilent() && s.transport.cfg.CanTunnel(to) {
		s.mu.Lock()
		n = s.noUDPFromLocked(to)
		s.mu.Unlock()
	}
	if n != nil {
		select {
		case n.packets <- queuedPacket{bytes.Clone(packet), time.Now()}:
		default:
		}
	}
}

// NeedsTunnels reports whether packets of some member arrive only over TCP.
func (t *Transport) NeedsTunnels() bool {
	s := &t.tunnels
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, n := range s.open {
		if !n.tcpOnlySince.IsZero() {
			return true
		}
	}
	return false
}

// receivedByUDP is called for each packet that has arrived over UDP.
func (s *tunnels) receivedByUDP(from netip.AddrPort, packet []byte) {
	s.udpAt.Store(new(time.Now()))
	if !s.hasAny.Load() {
		return
	}
	if !s.transport.cfg.IsMember(from) {
		s.translated.add(packet)
	}
	s.noteUDPFrom(from)
}

// noteUDPFrom records that a member's packets arrive over UDP.
func (s *tunnels) noteUDPFrom(from netip.AddrPort) {
	s.mu.Lock()
	n, was := s.open[from], s.udpBlocked
	if n != nil {
		n.noUDPFromUntil, n.tcpOnlySince = time.Time{}, time.Time{}
		s.udpBlocked = false
	}
	s.mu.Unlock()
	if n != nil && was {
		s.transport.cfg.OnUDPChange(from, false)
	}
}

// receivedByTunnel is called for each packet that has arrived through a tunnel. noUDP is set if its
// sender receives nothing over UDP. It reports whether UDP has just been found to be blocked.
func (s *tunnels) receivedByTunnel(from netip.AddrPort, noUDP bool, now time.Time) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	n := s.open[from]
	if n == nil && noUDP && s.transport.cfg.CanTunnel(from) {
		n = s.getOrOpenLocked(from)
	}
	if n != nil && noUDP {
		n.noUDPToUntil = now.Add(tunnelLinger)
	}
	if n == nil || now.After(n.noUDPFromUntil) {
		return false
	}
	n.noUDPFromUntil = now.Add(tunnelLinger) // unless a packet arrives over UDP
	if n.tcpOnlySince.IsZero() {
		n.tcpOnlySince = now
	}
	if s.udpBlocked || now.Sub(n.tcpOnlySince) < udpBlockedAfter {
		return false
	}
	s.udpBlocked = true
	return true
}

// keepOpen opens a tunnel, and again if it fails, until it has expired.
func (s *tunnels) keepOpen(to netip.AddrPort, n *tunnel) {
	pause := tunnelRetry
	for !s.closeIfExpired(to, n) {
		conn, err := s.dial(to)
		if s.transport.ctx.Err() != nil {
			return
		}
		if s.transport.cfg.OnDial(to, err); err == nil {
			s.sendPackets(conn, n)
			_ = conn.Close()
			pause = tunnelRetry
		}
		select {
		case <-time.After(s.transport.cfg.Lag.Stretch(pause*3/4 + rand.N(pause/2))):
			pause = min(2*pause, maxErrorPause)
		case <-s.transport.ctx.Done():
			return
		}
	}
}

// closeIfExpired removes a tunnel that is no longer needed, and reports whether it has done so. At
// Shutdown, all are removed.
func (s *tunnels) closeIfExpired(to netip.AddrPort, n *tunnel) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !n.isExpired(time.Now()) && s.transport.ctx.Err() == nil {
		return false
	}
	delete(s.open, to)
	s.hasAny.Store(len(s.open) > 0)
	return true
}

// dial opens the stream of a tunnel and writes its head.
func (s *tunnels) dial(to netip.AddrPort) (net.Conn, error) {
	t := s.transport
	conn, err := t.openStream(to, StreamTimeout)
	if err != nil {
		return nil, err
	}
	self := t.advertised.String()
	return withHead(conn, append(append(t.cfg.Filter.TunnelHead(), byte(len(self))), self...))
}

// sendPackets sends queued packets until the stream fails or the tunnel has expired.
func (s *tunnels) sendPackets(conn net.Conn, n *tunnel) {
	began := time.Now()
	check := time.Tick(time.Second)
	for {
		select {
		case <-s.transport.ctx.Done():
			return
		case <-check:
			if s.isExpired(n) {
				return
			}
		case next := <-n.packets:
			if time.Since(next.queuedAt) > maxPacketAge {
				continue
			}
			_ = conn.SetWriteDeadline(time.Now().Add(StreamTimeout))
			if _, err := conn.Write(s.frame(n, time.Since(began), next.packet)); err != nil {
				return
			}
		}
	}
}

func (s *tunnels) isExpired(n *tunnel) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return n.isExpired(time.Now())
}

// frame returns a packet with its header.
func (s *tunnels) frame(n *tunnel, sent time.Duration, packet []byte) []byte {
	s.mu.Lock()
	noUDP := time.Now().Before(n.noUDPFromUntil)
	s.mu.Unlock()
	framed := make([]byte, tunnelHeaderBytes, tunnelHeaderBytes+len(packet))
	if noUDP {
		framed[0] = 1
	}
	binary.BigEndian.PutUint32(framed[1:], uint32(sent.Milliseconds()))
	binary.BigEndian.PutUint16(framed[5:], uint16(len(packet)))
	return append(framed, packet...)
}

// receiveTunnelled receives the packets of a tunnel that another member has opened. The address
// that the sender claims is used only after a packet has passed the filter, and only if a member
// gossips there.
func (t *Transport) receiveTunnelled(st *stream) error {
	conn := st.Conn
	r := bufio.NewReader(conn)
	length, err := r.ReadByte()
	if err != nil {
		return err
	}
	if length > maxAddrPortLen {
		return filter.ErrMalformed
	}
	text := make([]byte, length)
	if _, err := io.ReadFull(r, text); err != nil {
		return err
	}
	from, err := netip.ParseAddrPort(string(text))
	if err != nil {
		return fmt.Errorf("gossip over TCP has an invalid sender address %.64q", text)
	}
	for began := time.Now(); ; {
		_ = conn.SetDeadline(time.Now().Add(2 * tunnelLinger))
		var head [tunnelHeaderBytes]byte
		if _, err := io.ReadFull(r, head[:]); err != nil {
			return err
		}
		sent := time.Duration(binary.BigEndian.Uint32(head[1:])) * time.Millisecond
		if time.Since(began)-sent > maxPacketAge {
			return io.EOF // the sender opens a new tunnel without old packets
		}
		size := int(binary.BigEndian.Uint16(head[5:]))
		if size == 0 || size > MaxPacketBytes {
			return fmt.Errorf("gossip over TCP has an invalid packet size of %d bytes", size)
		}
		packet := make([]byte, size)
		if _, err := io.ReadFull(r, packet); err != nil {
			return err
		}
		packet, err := t.checkPacket(ipOf(st.RemoteAddr()), packet)
		if errors.Is(err, ErrOtherCluster) {
			continue // a member that has restarted admits later ones
		}
		if err != nil {
			return err
		}
		if err := t.streams.advance(st, stageTrusted); err != nil {
			return err
		}
		if t.tunnels.translated.take(packet) {
			t.tunnels.noteUDPFrom(from)
		}
		if t.tunnels.receivedByTunnel(from, head[0] == 1, time.Now()) {
			t.cfg.OnUDPChange(from, true)
		}
		t.deliverPacket(from, packet) // Shutdown closes the stream, which ends this loop
	}
}
