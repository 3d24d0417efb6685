package membership_test

import (
	"encoding/json"
	"fmt"
	"net/netip"
	"strings"
	"sync/atomic"
	"testing"
	"time"
	"unicode"

	"github.com/rs/zerolog"

	"github.com/p2pcache/p2pcache/internal/testenv"
	"github.com/p2pcache/p2pcache/membership"
	"github.com/p2pcache/p2pcache/membership/internal/gossiptest"
)

// announcement returns a packet that announces a member with a valid address.
func announcement(t testing.TB, name string, meta []byte) []byte {
	return append([]byte(gossiptest.Label), gossiptest.Message(t, 4, map[string]any{
		"Incarnation": 1, "Node": name, "Addr": []byte{10, 0, 0, 9}, "Port": 7946, "Meta": meta, "Vsn": []byte{1, 5, 2, 0, 0, 0},
	})...)
}

func validMeta(t testing.TB) []byte {
	t.Helper()
	meta, err := membership.EncodeMeta(membership.Member{HTTPAddr: "10.0.0.9:80", Weight: 1, Boot: 7})
	if err != nil {
		t.Fatal(err)
	}
	return meta
}

// logsUnder returns what a member without a key logs while a stranger sends it ten packets a
// second, and its final Stats.
func logsUnder(t *testing.T, minutes int, packet func(i int) []byte) (lines []string, counted membership.Stats) {
	simulate(t, 0, func(s *simulation) {
		cfg, log := logged(s.config(0, 0))
		s.startAs(0, cfg)
		from := netip.MustParseAddrPort("10.9.0.1:7946")
		stranger, _, err := s.net.Host(from.Addr()).Listen(from)
		if err != nil {
			s.t.Fatal(err)
		}
		defer stranger.Close()
		for i := range minutes * 600 {
			if _, err := stranger.WriteToUDPAddrPort(packet(i), netip.MustParseAddrPort(addrOf(0))); err != nil {
				s.t.Fatal(err)
			}
			time.Sleep(100 * time.Millisecond)
		}
		closeCluster(s.t, s.members[0])
		counted = s.members[0].Stats()
		lines = log.lines()
	})
	return lines, counted
}

// blockedWriter accepts nothing until it is closed.
type blockedWriter chan struct{}

func (w blockedWriter) Write(p []byte) (int, error) {
	<-w
	return len(p), nil
}

// This test uses real time, because simulated time would stand still if a lock were held.
func TestBlockedLogStopsNeitherGossipNorClose(t *testing.T) {
	t.Parallel()
	cfg, blocked := steady("a"), make(blockedWriter)
	cfg.Logger = zerolog.New(blocked) // with the debug lines of memberlist
	a, b, c := start(t, cfg), start(t, steady("b")), start(t, steady("c"))
	defer close(blocked)
	join(t, b, a)
	join(t, c, a)
	agree(t, a, b, c)

	var closed atomic.Bool
	go func() { closed.Store(a.Close() == nil) }()
	eventually(t, "Close returns", closed.Load)
}

// Whatever strangers send, and however long, it must not fill a disk with log lines.
func TestAFloodOfPacketsCausesFewLogLines(t *testing.T) {
	t.Parallel()
	meta := validMeta(t)
	minutes := testenv.Size(1, 3)
	for name, test := range map[string]struct {
		packet func(i int) []byte
		// most is the limit of lines a minute, including the debug lines of memberlist.
		most int
	}{
		"another label each time": {func(i int) []byte { return fmt.Appendf([]byte("\xf4\x08"), "%08d\x00", i) }, 25},
		"invalid members":         {func(i int) []byte { return announcement(t, fmt.Sprint("m", i), nil) }, 325},
		"members that come":       {func(i int) []byte { return announcement(t, fmt.Sprint("m", i), meta) }, 3 * 300},
		"members of one name":     {func(i int) []byte { return announcement(t, "m0", meta[:len(meta)-i%2]) }, 300},
		"news of no sense":        {func(i int) []byte { return fmt.Appendf([]byte(gossiptest.Label), "\x08\xff%d", i) }, 25},
		"a message of no sense":   {func(i int) []byte { return fmt.Appendf([]byte(gossiptest.Label), "\x00\x81%d", i) }, 300},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			lines, _ := logsUnder(t, minutes, test.packet)
			if len(lines) > minutes*test.most {
				t.Errorf("%d lines in %d minutes, want %d a minute at most, such as\n%s",
					len(lines), minutes, test.most, strings.Join(lines[len(lines)-10:], "\n"))
			}
		})
	}
}

func TestSuppressedLogLinesAreCounted(t *testing.T) {
	t.Parallel()
	lines, counted := logsUnder(t, 2, func(i int) []byte { return fmt.Appendf([]byte("\xf4\x08"), "%08d\x00", i%50) })
	var written, left uint64
	for _, line := range lines {
		var said struct {
			Message string
			Times   uint64
		}
		if json.Unmarshal([]byte(line), &said) == nil && strings.HasPrefix(said.Message, "rejected gossip") {
			left += said.Times
			if said.Times == 0 {
				written++
			}
		}
	}
	if written == 0 || left == 0 || written+left != counted.Strangers {
		t.Errorf("%d lines and %d left out, want %d strangers together", written, left, counted.Strangers)
	}
}

// A log may be read on a terminal, which interprets control characters.
func TestForeignInputIsLoggedAsShortText(t *testing.T) {
	t.Parallel()
	nasty := strings.Repeat("\x1b[2J\n\u202e\x00\xff", 25)
	for name, packet := range map[string][]byte{
		"a label":         append([]byte("\xf4\xfa"), (nasty + nasty)[:250]...),
		"a name":          announcement(t, nasty, nil),
		"a ping's name":   append([]byte(gossiptest.Label), gossiptest.Message(t, 0, map[string]any{"SeqNo": 1, "Node": nasty + nasty})...),
		"a valid name":    announcement(t, "\u202egnp.exe", validMeta(t)),
		"an HTTP address": announcement(t, "m", []byte("\x08\x01\x12\x05\x1b[2J\n\x20\x01")),
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			lines, _ := logsUnder(t, 1, func(int) []byte { return packet })
			if len(lines) < 2 {
				t.Error("nothing is logged")
			}
			for _, line := range lines {
				var fields map[string]any
				_ = json.Unmarshal([]byte(line), &fields) // the last line is empty
				for field, value := range fields {
					text := fmt.Sprint(value)
					if len(text) > 400 || strings.ContainsFunc(text, func(r rune) bool { return !unicode.IsPrint(r) }) {
						t.Errorf("%s is %q", field, text)
					}
				}
			}
		})
	}
}
