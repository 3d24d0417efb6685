package stranger

import (
	"context"
	"encoding/binary"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/time/rate"
	"google.golang.org/protobuf/encoding/protowire"
)

// Sizes that nodes do not refuse by themselves.
const (
	uploadBytes      = 60 << 20  // below the default max-value
	headerBytes      = 50 << 10  // below the limit for keys of the default length
	longHeaderBytes  = 900 << 10 // below a member's limit
	gossipBytes      = 16 << 20  // a message between members may have this size by default
	maxKeysInRequest = 1024
)

// maxBytesPerSecond limits what SendAll writes and reads, so that clients still get replies.
const maxBytesPerSecond = 20 << 20

// First bytes of a gossip stream with a label, and of an encrypted message.
const (
	labelMark     = 244
	encryptedMark = 10
)

// MemoryTraffic returns all kinds of traffic that use a node's memory.
func MemoryTraffic() []*Traffic {
	return []*Traffic{
		{Name: "unsigned uploads", Conns: 32, do: upload},
		{Name: "slow headers", Conns: 512, do: slowHeader},
		{Name: "long gossip messages", Conns: 64, gossip: true, do: longGossip},
		{Name: "requests for many values", Conns: 16, do: func(c *conn) { c.requestMany(); c.drain() }},
		{Name: "slow readers", Conns: 256, do: readSlowly},
		{Name: "handshakes", Conns: 512, do: handshake},
	}
}

// SendAll sends all kinds of MemoryTraffic to a node until ctx ends. It calls ready as soon as each
// kind has begun.
func SendAll(ctx context.Context, to Target, ready func()) {
	all, limiter := MemoryTraffic(), rate.NewLimiter(maxBytesPerSecond, 1<<20)
	var running sync.WaitGroup
	for _, t := range all {
		running.Go(func() { t.Run(ctx, to, limiter) })
	}
	for slices.ContainsFunc(all, func(t *Traffic) bool { return t.moved.Load() == 0 }) && ctx.Err() == nil {
		pause(ctx, 10*time.Millisecond)
	}
	if ctx.Err() == nil {
		ready()
	}
	running.Wait()
}

// GossipConns returns connections to the gossip address. A message begins on each and never ends.
func GossipConns(count int) *Traffic {
	return &Traffic{Name: "gossip connections", Conns: count, gossip: true, do: func(c *conn) {
		if _, err := c.Write([]byte{labelMark}); err == nil {
			c.drain()
		}
	}}
}

// HTTPConns returns connections to the HTTP address. A request begins on each and never ends.
func HTTPConns(count int) *Traffic {
	return &Traffic{Name: "HTTP connections", Conns: count, do: func(c *conn) {
		fmt.Fprint(c, "GET / HTTP/1.1\r\nHost: x\r\nX-Slow: ")
		c.drain()
	}}
}

// Unread returns connections that request large values and never read the reply.
func Unread(count int) *Traffic {
	return &Traffic{Name: "clients that do not read", Conns: count, do: func(c *conn) {
		if c.number%10 == 0 {
			c.requestMany()
		} else {
			c.requestLarge()
		}
		<-c.ctx.Done()
	}}
}

// upload sends a value with an invalid signature, except for the last byte.
func upload(c *conn) {
	fmt.Fprintf(c, "PUT /_gocache/%s/upload%d HTTP/1.1\r\nHost: x\r\nGocache-Hop: 1\r\nGocache-Auth: %d stranger 1 %s\r\nContent-Length: %d\r\n\r\n",
		c.target.Group, c.number, time.Now().UnixMilli(), strings.Repeat("0", 64), uploadBytes)
	c.fill(uploadBytes - 1)
	c.drain()
}

// slowHeader sends most of a header at once, and then one byte a second.
func slowHeader(c *conn) {
	length := headerBytes
	if c.number%8 == 0 {
		length = longHeaderBytes
	}
	fmt.Fprint(c, "GET / HTTP/1.1\r\nHost: x\r\nX-Slow: ")
	for ok := c.fill(length); ok && c.ctx.Err() == nil; ok = c.fill(1) {
		pause(c.ctx, time.Second)
	}
}

// longGossip sends an encrypted message without its last byte, so the node cannot decrypt it yet.
func longGossip(c *conn) {
	head := append([]byte{labelMark, byte(len(c.target.Label))}, c.target.Label...)
	head = binary.BigEndian.AppendUint32(append(head, encryptedMark), gossipBytes)
	if _, err := c.Write(head); err == nil {
		c.fill(gossipBytes - 1)
		c.drain()
	}
}

// readSlowly requests a large value and reads 1 KiB of it a second.
func readSlowly(c *conn) {
	c.requestLarge()
	for b := make([]byte, 1<<10); c.ctx.Err() == nil; pause(c.ctx, time.Second) {
		if _, err := c.Read(b); err != nil {
			return
		}
	}
}

// handshake asks for an upgrade to frames, but never proves that it knows the secret.
func handshake(c *conn) {
	fmt.Fprint(c, "GET /_gocache/ HTTP/1.1\r\nHost: x\r\nConnection: Upgrade\r\nUpgrade: gocache\r\nGocache-Frames: 1\r\nGocache-Nonce: stranger\r\n\r\n")
	c.drain()
}

// requestMany requests as many large values as one request may.
func (c *conn) requestMany() {
	body := Keys(maxKeysInRequest, func(i int) string { return LargeKey((c.number + i) % max(1, c.target.Values)) })
	fmt.Fprintf(c, "POST /_gocache/%s HTTP/1.1\r\nHost: x\r\nConnection: close\r\nContent-Length: %d\r\n\r\n%s", c.target.Group, len(body), body)
}

// requestLarge requests a large value. The small receive buffer leaves most of it with the node.
func (c *conn) requestLarge() {
	if tcp, ok := c.Conn.(*net.TCPConn); ok {
		_ = tcp.SetReadBuffer(maxWrite)
	}
	fmt.Fprintf(c, "GET /_gocache/%s/%s HTTP/1.1\r\nHost: x\r\n\r\n", c.target.Group, LargeKey(c.number%max(1, c.target.Values)))
}

// Keys encodes the message Keys of docs/protocol.md.
func Keys(count int, key func(i int) string) (body []byte) {
	for i := range count {
		body = protowire.AppendString(protowire.AppendTag(body, 1, protowire.BytesType), key(i))
	}
	return body
}

const (
	// packetSenders is the number of addresses that packets come from.
	packetSenders = 256
	packetBytes   = 200
	// packetTick is how often the packets that are due are sent.
	packetTick = 5 * time.Millisecond
)

// SendPackets sends UDP packets to the node's gossip address until ctx ends, and returns their
// number. They come from many loopback addresses. Half of them have the cluster's label, but none
// is encrypted with its secret.
func SendPackets(ctx context.Context, t Target, perSecond int) (sent int, err error) {
	if err := checkLoopback(t.Gossip); err != nil {
		return 0, err
	}
	var conns []net.Conn
	for i := range packetSenders {
		from := netip.AddrFrom4([4]byte{127, 200, byte(i / 128), byte(1 + i%128)}) // no node
		conn, err := (&net.Dialer{LocalAddr: net.UDPAddrFromAddrPort(netip.AddrPortFrom(from, 0))}).DialContext(ctx, "udp", t.Gossip)
		if err != nil {
			return 0, fmt.Errorf("packets: %w", err)
		}
		defer conn.Close()
		conns = append(conns, conn)
	}
	packet := make([]byte, packetBytes)
	labelled := append(append([]byte{labelMark, byte(len(t.Label))}, t.Label...), packet...)
	for began := time.Now(); ctx.Err() == nil; pause(ctx, packetTick) {
		for due := int(time.Since(began).Seconds() * float64(perSecond)); sent < due; sent++ {
			text := packet
			if sent/packetSenders%2 == 0 {
				text = labelled
			}
			_, _ = conns[sent%packetSenders].Write(text) // fails if the node is down
		}
	}
	return sent, nil
}
