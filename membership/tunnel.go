package membership

import (
	"net"
	"net/netip"

	"github.com/rs/zerolog"
)

// tunnelTo opens a tunnel to a member that does not answer over UDP.
func (c *Cluster) tunnelTo(m Member) {
	if addr, err := netip.ParseAddrPort(m.GossipAddr); err == nil && m.Reach != ReachUnchecked {
		c.transport.NoUDPFrom(addr)
	}
}

// canTunnel reports whether a member that accepts tunnels gossips at addr.
func (t *table) canTunnel(addr netip.AddrPort) bool {
	_, ok := t.tunnelMember(addr)
	return ok
}

// tunnelMember returns the member that gossips at addr, if it accepts tunnels.
func (t *table) tunnelMember(addr netip.AddrPort) (Member, bool) {
	text := addr.String()
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.addrs[text].members == 0 {
		return Member{}, false
	}
	for _, m := range t.others {
		if m.GossipAddr == text && m.Reach != ReachUnchecked && !t.isSupersededLocked(m) {
			return m, true
		}
	}
	return Member{}, false
}

// noteTunnelDial records whether a tunnel could be opened. If not, the member may advertise a wrong
// address.
func (c *Cluster) noteTunnelDial(to netip.AddrPort, err error) {
	if m, ok := c.table.tunnelMember(to); ok {
		c.noteConnect(m, m.GossipAddr, err)
	}
}

// logUDPChange logs that UDP to other members has stopped or begun to work.
func (c *Cluster) logUDPChange(to netip.AddrPort, blocked bool) {
	if !blocked {
		const text = "gossip over UDP works again"
		c.log.line(zerolog.InfoLevel, text, fewLines, func(e *zerolog.Event) { e.Stringer("to", to).Msg(text) })
		return
	}
	const text = "gossip over UDP gets no response; falling back to TCP; check that firewalls and port mappings allow UDP on the gossip port"
	own := c.Self().GossipAddr
	c.log.line(zerolog.WarnLevel, text, fewLines, func(e *zerolog.Event) { e.Stringer("to", to).Str("gossip", own).Msg(text) })
}

// logDroppedStream implements gossipnet.Config.OnDrop.
func (c *Cluster) logDroppedStream(peer net.Addr, needsFiles bool) {
	text := "too many gossip connections; closed one; restrict the gossip port to members, or start fewer members at once"
	if needsFiles {
		text = "too many gossip connections; closed one; raise the open file limit (ulimit -n)"
	}
	c.log.line(zerolog.WarnLevel, text, fewLines, func(e *zerolog.Event) { e.Stringer("peer", peer).Msg(text) })
}
