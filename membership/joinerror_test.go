package membership_test

import (
	"bytes"
	"io"
	"net/netip"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/p2pcache/p2pcache/membership"
)

// causesOfRejections returns the lines about rejected gossip.
func causesOfRejections(log *logBuffer) []string {
	return slices.DeleteFunc(log.lines(), func(line string) bool { return !strings.Contains(line, "rejected gossip") })
}

func TestASeedLogsOnlyTheTrueCauseOfARejection(t *testing.T) {
	t.Parallel()
	for want, edit := range map[string]func(*membership.Config){
		"same secret":       func(cfg *membership.Config) { cfg.Key = bytes.Repeat([]byte{2}, 16) },
		"same cluster name": func(cfg *membership.Config) { cfg.Label = "another" },
	} {
		simulate(t, 0, func(s *simulation) {
			seed, log := logged(s.config(0, 0))
			joiner := s.config(1, 1)
			seed.Key, joiner.Key = bytes.Repeat([]byte{1}, 16), bytes.Repeat([]byte{1}, 16)
			edit(&joiner)
			s.startAs(0, seed)
			s.startAs(1, joiner)
			s.join(1, 0)
			time.Sleep(10 * time.Second)
			if got := causesOfRejections(log); len(got) != 1 || !strings.Contains(got[0], want) {
				s.t.Errorf("the seed logs %q, want one line with %q", got, want)
			}
		})
	}
}

// They arrive at the gossip port.
func TestForeignProtocolsAreNotBlamedOnSettings(t *testing.T) {
	t.Parallel()
	for sent, want := range map[string]string{
		"GET / HTTP/1.1\r\n\r\n":        "must use the HTTP port",
		"HEAD /health HTTP/1.1\r\n\r\n": "must use the HTTP port",
		"\x16\x03\x01\x00\x01":          "must use the HTTP port",
		"*1\r\n$4\r\nPING\r\n":          "not the p2pcache gossip protocol",
		"\xf4\x08p2p":                   "", // a member that is shutting down
	} {
		simulate(t, 0, func(s *simulation) {
			cfg, log := logged(s.config(0, 0))
			s.startAs(0, cfg)
			conn, err := s.net.Host(ipOf(1)).Dial(s.t.Context(), netip.MustParseAddrPort(addrOf(0)))
			if err != nil {
				s.t.Fatal(err)
			}
			io.WriteString(conn, sent)
			time.Sleep(time.Second)
			conn.Close()
			time.Sleep(time.Second)
			if got := strings.Join(causesOfRejections(log), "\n"); !strings.Contains(got, want) || (got == "") != (want == "") {
				s.t.Errorf("after %q, the member logs %q, want %q", sent, got, want)
			}
		})
	}
}
