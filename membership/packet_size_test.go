package membership_test

import (
	"net"
	"net/netip"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/membership"
)

// largestPacket is the size of the largest packet that some members have sent.
type largestPacket struct {
	mu    sync.Mutex // guards bytes
	bytes int
}

type measuredNetwork struct {
	membership.Network
	largest *largestPacket
}

func (n measuredNetwork) Listen(addr netip.AddrPort) (membership.PacketConn, net.Listener, error) {
	packets, streams, err := n.Network.Listen(addr)
	return measuredConn{packets, n.largest}, streams, err
}

type measuredConn struct {
	membership.PacketConn
	largest *largestPacket
}

func (c measuredConn) WriteToUDPAddrPort(b []byte, to netip.AddrPort) (int, error) {
	c.largest.mu.Lock()
	c.largest.bytes = max(c.largest.bytes, len(b))
	c.largest.mu.Unlock()
	return c.PacketConn.WriteToUDPAddrPort(b, to)
}

func TestPacketsFitTheMinimumMTUOfIPv6(t *testing.T) {
	const limit, members = 1280 - 40 - 8, 16
	key := []byte("0123456789abcdef")
	for name, edit := range map[string]func(int, *membership.Config){
		"plain":         func(int, *membership.Config) {},
		"encrypted":     func(_ int, c *membership.Config) { c.Key = key },
		"longest label": func(_ int, c *membership.Config) { c.Key, c.Label = key, strings.Repeat("l", 255) },
		// Only to these does memberlist send probes with a checksum.
		"named by IP": func(i int, c *membership.Config) { c.Key, c.Name = key, ipOf(i).String() },
	} {
		t.Run(name, func(t *testing.T) {
			var largest largestPacket
			simulate(t, 0, func(s *simulation) {
				for i := 1; i <= members; i++ {
					cfg := s.config(i, i)
					cfg.Zone = strings.Repeat("z", 4*i) // so that packets are filled to the last byte
					cfg.Network = measuredNetwork{cfg.Network, &largest}
					edit(i, &cfg)
					s.startAs(i, cfg)
				}
				for i := 2; i <= members; i++ {
					go s.join(i, 1)
				}
				time.Sleep(5 * time.Second)
			})
			if largest.bytes > limit || largest.bytes < limit*3/4 {
				t.Errorf("the largest packet has %d bytes, want nearly %d", largest.bytes, limit)
			}
		})
	}
}
