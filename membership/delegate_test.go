package membership_test

import (
	"context"
	"io"
	"log"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/hashicorp/memberlist"
	"google.golang.org/protobuf/proto"

	"github.com/p2pcache/p2pcache/membership"
	"github.com/p2pcache/p2pcache/membership/internal/gossiptest"
	"github.com/p2pcache/p2pcache/membership/internal/pb"
)

func TestMembersOfAnotherKeyOrLabelStayApart(t *testing.T) {
	t.Parallel()
	key, other := []byte("0123456789abcdef"), []byte("fedcba9876543210")
	for name, change := range map[string]func(a, b *membership.Config){
		"another key":       func(a, b *membership.Config) { a.Key, b.Key = key, other },
		"no key":            func(a, b *membership.Config) { a.Key = key },
		"a key beside none": func(a, b *membership.Config) { b.Key = key },
		"another label":     func(a, b *membership.Config) { b.Label = "other" },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			cfgA, logA := logged(config("a"))
			cfgB := config("b")
			change(&cfgA, &cfgB)
			a, b := start(t, cfgA), start(t, cfgB)
			if err := b.Join(deadline(t), a.Self().GossipAddr); err == nil {
				t.Error("Join succeeded")
			}
			eventually(t, "a counts and logs a stranger", func() bool {
				return a.Stats().Strangers > 0 && logA.has(`"level":"warn"`, "rejected gossip", `"gossip":"127.0.0.1"`)
			})
			if has(a, "b") || has(b, "a") {
				t.Error("they merged")
			}
		})
	}
}

func TestMembersOfOneKeyAgree(t *testing.T) {
	t.Parallel()
	cfg := config("a")
	cfg.Key = []byte("0123456789abcdef0123456789abcdef")
	a := start(t, cfg)
	cfg.Name = "b"
	b := start(t, cfg)
	join(t, b, a)
	agree(t, a, b)
}

func TestForgedMembersAreRefusedCountedAndLogged(t *testing.T) {
	t.Parallel()
	good := membership.Member{HTTPAddr: "127.0.0.1:80", Weight: 1, Boot: 7}
	meta := func(change func(*membership.Member)) forger {
		m := good
		change(&m)
		b, err := membership.EncodeMeta(m)
		if err != nil {
			t.Fatal(err)
		}
		return forger{b}
	}
	for name, change := range map[string]func(*memberlist.Config){
		"no metadata": func(c *memberlist.Config) {},
		"garbage":     func(c *memberlist.Config) { c.Delegate = forger{[]byte("\xff\xff\xff")} },
		"HTTP on another host": func(c *memberlist.Config) {
			c.Delegate = meta(func(m *membership.Member) { m.HTTPAddr = "10.0.0.1:80" })
		},
		"HTTP on a name": func(c *memberlist.Config) { c.Delegate = meta(func(m *membership.Member) { m.HTTPAddr = "victim:80" }) },
		"weight 0":       func(c *memberlist.Config) { c.Delegate = meta(func(m *membership.Member) { m.Weight = 0 }) },
		"weight 101":     func(c *memberlist.Config) { c.Delegate = meta(func(m *membership.Member) { m.Weight = 101 }) },
		"control characters": func(c *memberlist.Config) {
			c.Name, c.Delegate = "forged\x1b", forger{meta(func(*membership.Member) {}).meta}
		},
		"a name too long": func(c *memberlist.Config) {
			c.Name, c.Delegate = "forged"+strings.Repeat("x", 250), meta(func(*membership.Member) {})
		},
		"another protocol":      func(c *memberlist.Config) { c.ProtocolVersion, c.Delegate = 5, meta(func(*membership.Member) {}) },
		"an address of no host": func(c *memberlist.Config) { c.AdvertiseAddr, c.Delegate = "0.0.0.0", meta(func(*membership.Member) {}) },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			cfg, log := logged(config("a"))
			a, b := start(t, cfg), start(t, config("b"))
			join(t, b, a)
			forge(t, a, change)
			eventually(t, "a counts and logs it", func() bool {
				return a.Stats().Refused > 0 && log.has("rejected a member", "forged")
			})
			agree(t, a, b)
			c := start(t, config("c"))
			join(t, c, a)
			agree(t, a, b, c)
		})
	}
}

func TestAMemberOfALaterVersionIsAccepted(t *testing.T) {
	t.Parallel()
	meta, err := membership.EncodeMeta(membership.Member{HTTPAddr: "127.0.0.1:80", Weight: 1, Boot: 7})
	if err != nil {
		t.Fatal(err)
	}
	a := start(t, config("a"))
	// The metadata have an unknown field 15.
	forge(t, a, func(c *memberlist.Config) { c.Delegate = forger{append(meta, "\x7a\x05later"...)} })
	eventually(t, "a sees it", func() bool { return has(a, "forged") })
}

// forge starts a plain memberlist that joins c.
func forge(t *testing.T, c *membership.Cluster, change func(*memberlist.Config)) {
	t.Helper()
	cfg := memberlist.DefaultLocalConfig()
	cfg.Name, cfg.Label = "forged", membership.DefaultLabel
	cfg.BindAddr, cfg.BindPort = "127.0.0.1", 0
	cfg.Logger = log.New(io.Discard, "", 0)
	cfg.EnableCompression = false
	change(cfg)
	list, err := memberlist.Create(cfg)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = list.Shutdown() })
	if _, err := list.Join([]string{c.Self().GossipAddr}); err != nil {
		t.Fatal(err)
	}
}

// forger is a delegate that announces any metadata.
type forger struct{ meta []byte }

func (f forger) NodeMeta(int) []byte { return f.meta }

func (forger) NotifyMsg([]byte) {}

func (forger) GetBroadcasts(int, int) [][]byte { return nil }

func (forger) LocalState(bool) []byte { return nil }

func (forger) MergeRemoteState(_ []byte, _ bool) {}

func TestForeignHTTPAddressesAreAcceptedWhereAllowed(t *testing.T) {
	t.Parallel()
	cfg := config("a")
	cfg.AllowForeignHTTP = true
	a := start(t, cfg)
	cfg.Name, cfg.HTTPAddr = "b", "cache.example.com:80"
	b := start(t, cfg)
	join(t, b, a)
	agree(t, a, b)
}

func TestInvalidPacketsAreDropped(t *testing.T) {
	t.Parallel()
	all := startJoined(t, "a", "b")
	conn, err := net.Dial("udp", all[0].Self().GossipAddr)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = conn.Close() }()
	for _, packet := range [][]byte{
		make([]byte, membership.MaxPacket+1), {}, {0}, {244}, {244, 8}, []byte("\xf4\x08p2pcache"),
		[]byte("\xf4\x08p2pcache\x07\xff"), []byte("\xf4\x08p2pcache\x09\xff\xff"), []byte("\xf4\x08p2pcache\x04garbage"),
	} {
		if _, err := conn.Write(packet); err != nil {
			t.Fatal(err)
		}
	}
	eventually(t, "a counts them", func() bool { return all[0].Stats().Dropped > 0 && all[0].Stats().Strangers > 0 })
	agree(t, all...)
}

// The filter leaves this check to memberlist, which panics in releases before 0.7.
func TestExchangeWithTooFewVersionsIsIgnored(t *testing.T) {
	t.Parallel()
	all := startJoined(t, "a", "b")
	conn, err := net.Dial("tcp", all[0].Self().GossipAddr)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	member := gossiptest.Message(t, 0, map[string]any{"Name": "c", "Vsn": []byte{1, 5}})[1:]
	if _, err := conn.Write(slices.Concat([]byte(gossiptest.Label), gossiptest.PushPull(t, 1, 0), member)); err != nil {
		t.Fatal(err)
	}
	_, _ = io.Copy(io.Discard, conn) // a closes the stream when it has handled the exchange
	agree(t, all...)
}

// Strangers that hold as many streams as are allowed must not keep members out.
func TestAStreamBeyondTheLimitClosesTheOldest(t *testing.T) {
	t.Parallel()
	cfg, log := logged(config("a"))
	all := []*membership.Cluster{start(t, cfg), start(t, config("b"))}
	join(t, all[1], all[0])
	agree(t, all...)
	var open []net.Conn
	dial := func() {
		conn, err := net.Dial("tcp", all[0].Self().GossipAddr)
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = conn.Close() })
		open = append(open, conn)
	}
	// On a slow machine, streams time out instead. Single further ones would never reach the limit.
	eventually(t, "a drops streams", func() bool {
		for _, conn := range open {
			_ = conn.Close()
		}
		open = nil
		for range membership.MaxIncoming + 20 {
			dial()
		}
		_, _ = open[19].Read(make([]byte, 1)) // until it is dropped, or times out
		return all[0].Stats().Dropped >= 20
	})
	eventually(t, "a logs that", func() bool { return log.has("too many gossip connections") })
	c := start(t, config("c"))
	if err := c.Join(deadline(t), all[0].Self().GossipAddr); err != nil {
		t.Errorf("a member cannot join while strangers hold streams: %v", err)
	}
	if _, err := open[0].Read(make([]byte, 1)); err == nil {
		t.Error("the oldest stream is answered")
	}
	agree(t, slices.Concat(all, []*membership.Cluster{c})...)
}

func TestMembersAreLimited(t *testing.T) {
	t.Parallel()
	cfg, log := logged(config("a"))
	cfg.MaxMembers = 3
	a, b, c := start(t, cfg), start(t, config("b")), start(t, config("c"))
	join(t, b, a)
	join(t, c, a)
	agree(t, a, b, c)
	join(t, start(t, config("d")), b)
	eventually(t, "a refuses the fourth member", func() bool { return log.has("rejected a member", "maximum number of members") })
}

// Without a key, anybody can ask a member to send packets to any address. That must not be of use
// to flood the address.
func TestOutsiderCannotTriggerPacketFlood(t *testing.T) {
	t.Parallel()
	victim := netip.MustParseAddrPort("10.9.0.2:53")
	addr := victim.Addr().As4()
	ping := gossiptest.Message(t, 0, map[string]any{"SeqNo": 1, "SourceAddr": addr[:], "SourcePort": victim.Port()})
	request := gossiptest.Message(t, 1, map[string]any{"SeqNo": 1, "Target": addr[:], "Port": victim.Port(), "Nack": true})
	for name, message := range map[string][]byte{"answers to pings": ping, "pings on request": request} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			simulate(t, 0, func(s *simulation) {
				s.start(0)
				from := netip.MustParseAddrPort("10.9.0.1:7946")
				stranger, _, err := s.net.Host(from.Addr()).Listen(from)
				if err != nil {
					s.t.Fatal(err)
				}
				defer stranger.Close()
				before := s.net.Traffic().Packets
				const packets, parts = 100, 10
				for range packets {
					packet := append([]byte(gossiptest.Label), gossiptest.Compound(repeated(message, parts)...)...)
					if _, err := stranger.WriteToUDPAddrPort(packet, netip.MustParseAddrPort(addrOf(0))); err != nil {
						s.t.Fatal(err)
					}
					time.Sleep(5 * time.Millisecond)
				}
				time.Sleep(time.Second)
				if sent := s.net.Traffic().Packets - before - packets; sent == 0 || sent > 3*256 {
					s.t.Errorf("the member sends %d packets for %d messages", sent, packets*parts)
				}
			})
		})
	}
}

func repeated(message []byte, times int) (all [][]byte) {
	for range times {
		all = append(all, message)
	}
	return all
}

// Nor may a stranger use a member to keep other members busy.
func TestOutsiderCannotTriggerRepeatedConnections(t *testing.T) {
	t.Parallel()
	simulate(t, 0, func(s *simulation) {
		var connected atomic.Int64
		cfg := s.config(0, 0)
		cfg.Connect = func(_ context.Context, m membership.Member) error {
			if m.Name == "m1" {
				connected.Add(1)
			}
			return nil
		}
		s.startAs(0, cfg)
		s.start(1, 0)
		s.agree(10*time.Second, 0, 1)
		from := netip.MustParseAddrPort("10.9.0.1:7946")
		stranger, _, err := s.net.Host(from.Addr()).Listen(from)
		if err != nil {
			s.t.Fatal(err)
		}
		defer stranger.Close()
		before := connected.Load()
		for i := range 1000 {
			news, err := proto.Marshal(&pb.News{ReachRequests: []*pb.ReachRequest{
				{Name: []byte("m1"), Boot: s.members[1].Self().Boot, Number: uint64(i + 1)},
			}})
			if err != nil {
				s.t.Fatal(err)
			}
			packet := append([]byte(gossiptest.Label+"\x08"), news...)
			if _, err := stranger.WriteToUDPAddrPort(packet, netip.MustParseAddrPort(addrOf(0))); err != nil {
				s.t.Fatal(err)
			}
			time.Sleep(time.Millisecond)
		}
		if n := connected.Load() - before; n == 0 || n > 2*256 {
			s.t.Errorf("the member connects %d times for 1000 requests", n)
		}
	})
}
